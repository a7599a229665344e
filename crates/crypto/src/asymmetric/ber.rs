//! Converts an imported PKCS#8 private key from BER to DER (X.690).
//!
//! HSMs and Java libraries export BER, but aws-lc reads only DER. In keys, BER differs in three
//! ways: indefinite lengths, lengths with more bytes than necessary, and strings in pieces.

use zeroize::Zeroizing;

use super::der::{BIT_STRING, INTEGER, OCTET_STRING, Reader, SEED, SEQUENCE, encode_element};
use crate::keys::KeyError;
use crate::secret::Secret;

/// The bit of a tag that marks nested elements.
const CONSTRUCTED: u8 = 0x20;
/// The length byte of an element that ends with [`END_OF_CONTENTS`].
const INDEFINITE: u8 = 0x80;
const END_OF_CONTENTS: &[u8] = &[0, 0];
/// Limits the recursion. Keys have at most five levels.
const DEPTH_MAX: usize = 8;
/// Twice the size of the largest key.
const INPUT_BYTES_MAX: usize = 10 * 1024;

/// Converts the outer structure and the embedded private key.
///
/// # Errors
/// [`KeyError::NotPkcs8`] if the input is malformed or has trailing bytes.
pub fn pkcs8_to_der(ber: &[u8]) -> Result<Secret, KeyError> {
    convert_pkcs8(ber).map(|der| Secret::copy_from(&der)).ok_or(KeyError::NotPkcs8)
}

fn convert_pkcs8(ber: &[u8]) -> Option<Zeroizing<Vec<u8>>> {
    (ber.len() <= INPUT_BYTES_MAX).then_some(())?;
    let outer = convert_sole_element(ber)?;
    let mut parts = Reader::new(Reader::new(&outer).next(SEQUENCE)?);
    let version = encode_element(INTEGER, parts.next(INTEGER)?);
    let algorithm = encode_element(SEQUENCE, parts.next(SEQUENCE)?);
    let key = convert_sole_element(parts.next(OCTET_STRING)?)?;
    let key = Zeroizing::new(encode_element(OCTET_STRING, &key));
    let content = Zeroizing::new([&version[..], &algorithm, &key, parts.rest()].concat());
    Some(Zeroizing::new(encode_element(SEQUENCE, &content)))
}

fn convert_sole_element(mut ber: &[u8]) -> Option<Zeroizing<Vec<u8>>> {
    let (tag, content) = take_element(&mut ber, DEPTH_MAX)?;
    ber.is_empty().then(|| Zeroizing::new(encode_element(tag, &content)))
}

/// Removes the first element from `ber`, and returns its tag and content for DER.
fn take_element(ber: &mut &[u8], depth: usize) -> Option<(u8, Zeroizing<Vec<u8>>)> {
    let &[tag, first] = ber.split_off(..2)? else { return None };
    let is_constructed = tag & CONSTRUCTED != 0;
    if first == INDEFINITE && is_constructed {
        let element = take_children(tag, ber, depth)?;
        return (ber.split_off(..2)? == END_OF_CONTENTS).then_some(element);
    }
    let len = match first {
        0..INDEFINITE => usize::from(first),
        INDEFINITE => return None,
        _ => {
            let mut digits = ber.split_off(..usize::from(first - INDEFINITE))?.iter();
            digits
                .try_fold(0_usize, |len, digit| Some(len.checked_mul(256)? + usize::from(*digit)))?
        }
    };
    let mut content = ber.split_off(..len)?;
    if !is_constructed {
        return Some((tag, Zeroizing::new(content.to_vec())));
    }
    take_children(tag, &mut content, depth).filter(|_| content.is_empty())
}

/// Converts nested elements, up to the end of `ber` or an [`END_OF_CONTENTS`]. Joins the pieces of
/// a string.
fn take_children(tag: u8, ber: &mut &[u8], depth: usize) -> Option<(u8, Zeroizing<Vec<u8>>)> {
    let primitive = tag & !CONSTRUCTED;
    // `[0]` is a seed only as the outermost element of the embedded key.
    let is_string =
        matches!(primitive, OCTET_STRING | BIT_STRING) || primitive == SEED && depth == DEPTH_MAX;
    // A BIT STRING and each of its pieces begin with the number of unused bits: 0 in keys.
    let (piece_tag, prefix): (u8, &[u8]) =
        if primitive == BIT_STRING { (BIT_STRING, &[0]) } else { (OCTET_STRING, &[]) };
    let mut content = Zeroizing::new(prefix.to_vec());
    while !ber.is_empty() && !ber.starts_with(END_OF_CONTENTS) {
        let (child_tag, child) = take_element(ber, depth.checked_sub(1)?)?;
        if is_string {
            content
                .extend_from_slice(child.strip_prefix(prefix).filter(|_| child_tag == piece_tag)?);
        } else {
            content.extend_from_slice(&Zeroizing::new(encode_element(child_tag, &child)));
        }
    }
    Some((if is_string { primitive } else { tag }, content))
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn converted(ber: &str) -> Option<String> {
        convert_sole_element(&hex::decode(ber.replace(' ', "")).unwrap()).map(hex::encode)
    }

    #[test]
    fn every_freedom_of_ber_is_removed() {
        for (ber, der) in [
            ("30 80 020100 0000", "3003020100"),
            ("04 84 00000001 07", "040107"),
            ("24 80 040107 2403 040108 0000", "04020708"),
            ("23 08 03020007 03020008", "0303000708"),
            ("a0 06 040107 040108", "80020708"),
            ("30 80 a080 060107 0000 0000", "3005a003060107"),
        ] {
            assert_eq!(converted(ber).as_deref(), Some(der), "{ber}");
        }
    }

    #[test]
    fn malformed_elements_are_refused() {
        let deep = "3080".repeat(100) + &"0000".repeat(100);
        let huge = format!("04 89 {}", "ff".repeat(9));
        for ber in ["", "30 80 020100", "04 80 0000", "0400 00", "24 03 020100", &deep, &huge] {
            assert_eq!(converted(ber), None, "{ber}");
        }
    }

    proptest! {
        #[test]
        fn converting_twice_changes_nothing(
            ber in prop::collection::vec(prop::sample::select(&[0, 1, 2, 3, 4, 0x23, 0x24, 0x30, 0x80, 0x81, 0xa0][..]), 0..12),
        ) {
            if let Some(der) = convert_sole_element(&ber) {
                prop_assert_eq!(convert_sole_element(&der), Some(der));
            }
        }
    }
}
