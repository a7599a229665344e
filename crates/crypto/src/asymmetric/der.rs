//! A minimal DER codec for the outer layers of PKCS#8 (RFC 5208, RFC 5958) and SubjectPublicKeyInfo
//! (RFC 5280). Parsing is strict. Encoding covers seed-based keys only.
//!
//! aws-lc parses the inner key. We also parse the outer layers for two reasons: aws-lc silently
//! accepts trailing bytes, and an import must distinguish a wrong algorithm from malformed input.

#![expect(clippy::disallowed_methods, reason = "encodes private keys in secret memory")]

use crate::keys::KeyError;
use crate::secret::Secret;

/// The DER tags that occur in keys.
pub(crate) const SEQUENCE: u8 = 0x30;
pub(crate) const INTEGER: u8 = 0x02;
pub(crate) const BIT_STRING: u8 = 0x03;
pub(crate) const OCTET_STRING: u8 = 0x04;
/// `[0]`, primitive: the seed of ML-DSA and ML-KEM (RFC 9881, RFC 9935).
pub(crate) const SEED: u8 = 0x80;

/// The content of an `AlgorithmIdentifier`, with the algorithm's name for error messages.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct AlgorithmId {
    pub(crate) name: &'static str,
    pub(crate) der: &'static [u8],
}

/// A cursor over consecutive DER elements.
pub(crate) struct Reader<'a>(&'a [u8]);

impl<'a> Reader<'a> {
    pub(crate) fn new(bytes: &'a [u8]) -> Self {
        Self(bytes)
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// The elements that are not read yet.
    pub(crate) fn rest(&self) -> &'a [u8] {
        self.0
    }

    /// The content of the next element, which must have `tag`.
    pub(crate) fn next(&mut self, tag: u8) -> Option<&'a [u8]> {
        let (found, content, rest) = split_element(self.0)?;
        (found == tag).then(|| self.0 = rest)?;
        Some(content)
    }
}

/// Splits off the first element and returns `(tag, content, rest)`. Lengths must be definite,
/// minimal and at most 64 KiB, far more than any key needs.
fn split_element(bytes: &[u8]) -> Option<(u8, &[u8], &[u8])> {
    let (&[tag, first], rest) = bytes.split_first_chunk()?;
    let (len, rest) = match first {
        0..=0x7f => (usize::from(first), rest),
        0x81 => {
            let (&len, rest) = rest.split_first()?;
            (len >= 0x80).then_some((usize::from(len), rest))?
        }
        0x82 => {
            let (&len, rest) = rest.split_first_chunk()?;
            let len = usize::from(u16::from_be_bytes(len));
            (len >= 0x100).then_some((len, rest))?
        }
        _ => return None,
    };
    let (content, rest) = rest.split_at_checked(len)?;
    Some((tag, content, rest))
}

/// The content of an element that spans all of `bytes`.
fn sole_element(bytes: &[u8], tag: u8) -> Option<&[u8]> {
    let mut reader = Reader::new(bytes);
    let content = reader.next(tag)?;
    reader.is_empty().then_some(content)
}

/// Extracts the private key (the OCTET STRING) from a PKCS#8 of `algorithm`.
///
/// Attributes and a public key may follow the private key (RFC 5958). Bytes after the outer
/// structure are an error.
pub(crate) fn private_key<'a>(
    pkcs8: &'a [u8],
    algorithm: &AlgorithmId,
) -> Result<&'a [u8], KeyError> {
    let (found, key) = pkcs8_parts(pkcs8).ok_or(KeyError::NotPkcs8)?;
    if found == algorithm.der { Ok(key) } else { Err(wrong_algorithm(algorithm)) }
}

/// Splits an ML-DSA or ML-KEM private key into the seed and, in the form `both`, the expanded key
/// (RFC 9881, RFC 9935). OpenSSL 3.5 writes the form `both`.
pub(crate) fn seed_and_expanded(key: &[u8]) -> Result<(&[u8], Option<&[u8]>), KeyError> {
    let both = || {
        let mut parts = Reader::new(sole_element(key, SEQUENCE)?);
        let (seed, expanded) = (parts.next(OCTET_STRING)?, parts.next(OCTET_STRING)?);
        parts.is_empty().then_some((seed, Some(expanded)))
    };
    let parts = match key.first() {
        Some(&OCTET_STRING) => return Err(KeyError::NoSeed),
        Some(&SEED) => sole_element(key, SEED).map(|seed| (seed, None)),
        _ => both(),
    };
    parts.ok_or(KeyError::Inconsistent)
}

fn pkcs8_parts(pkcs8: &[u8]) -> Option<(&[u8], &[u8])> {
    let mut parts = Reader::new(sole_element(pkcs8, SEQUENCE)?);
    matches!(parts.next(INTEGER)?, [0 | 1]).then_some(())?;
    Some((parts.next(SEQUENCE)?, parts.next(OCTET_STRING)?))
}

/// Extracts the public key (the BIT STRING) from a SubjectPublicKeyInfo of `algorithm`.
pub(crate) fn public_key<'a>(
    spki: &'a [u8],
    algorithm: &AlgorithmId,
) -> Result<&'a [u8], KeyError> {
    let (found, key) = spki_parts(spki).ok_or(KeyError::NotSpki)?;
    if found == algorithm.der { Ok(key) } else { Err(wrong_algorithm(algorithm)) }
}

fn spki_parts(spki: &[u8]) -> Option<(&[u8], &[u8])> {
    let mut parts = Reader::new(sole_element(spki, SEQUENCE)?);
    let (algorithm, bits) = (parts.next(SEQUENCE)?, parts.next(BIT_STRING)?);
    let (&unused_bits, key) = bits.split_first()?;
    (unused_bits == 0 && parts.is_empty()).then_some((algorithm, key))
}

fn wrong_algorithm(algorithm: &AlgorithmId) -> KeyError {
    KeyError::OtherAlgorithm { expected: algorithm.name }
}

/// A big-endian number without its leading zeros.
pub(crate) fn trim_zeros(number: &[u8]) -> &[u8] {
    &number[number.iter().take_while(|byte| **byte == 0).count()..]
}

/// Encodes a raw public key as SubjectPublicKeyInfo.
pub(crate) fn spki(algorithm: &AlgorithmId, key: &[u8]) -> Vec<u8> {
    let bits = [&[0], key].concat();
    let content =
        [encode_element(SEQUENCE, algorithm.der), encode_element(BIT_STRING, &bits)].concat();
    encode_element(SEQUENCE, &content)
}

/// Encodes an element whose content has less than 64 KiB.
pub(crate) fn encode_element(tag: u8, content: &[u8]) -> Vec<u8> {
    let len = u16::try_from(content.len()).expect("no key is 64 KiB long");
    let [high, low] = len.to_be_bytes();
    let head: &[u8] = match len {
        0..=0x7f => &[tag, low],
        0x80..=0xff => &[tag, 0x81, low],
        _ => &[tag, 0x82, high, low],
    };
    [head, content].concat()
}

/// Encodes `seed`, tagged with `tag`, as a PKCS#8 (version 1) private key.
///
/// The output is written directly into secret memory, so no copy of the seed remains elsewhere.
pub(crate) fn seed_pkcs8(algorithm: &AlgorithmId, tag: u8, seed: &[u8]) -> Secret {
    let short = |len: usize| u8::try_from(len).ok().filter(|len| *len < 0x80);
    let len = |len| short(len).expect("a seed has at most 64 bytes, plus 30 of DER");
    let inner = seed.len() + 2;
    let content = 3 + 2 + algorithm.der.len() + 2 + inner;
    let version = [SEQUENCE, len(content), INTEGER, 1, 0];
    let seed_head = [OCTET_STRING, len(inner), tag, len(seed.len())];
    let algorithm_head = [SEQUENCE, len(algorithm.der.len())];

    let mut out = Secret::zeroed(2 + content);
    let mut rest = out.expose_mut();
    for part in [&version[..], &algorithm_head, algorithm.der, &seed_head, seed] {
        let (target, remainder) = rest.split_at_mut(part.len());
        target.copy_from_slice(part);
        rest = remainder;
    }
    debug_assert!(rest.is_empty(), "every length was counted");
    out
}

#[cfg(test)]
mod tests {
    use super::*;

    const ED25519: AlgorithmId =
        AlgorithmId { name: "Ed25519", der: &[0x06, 0x03, 0x2b, 0x65, 0x70] };

    #[test]
    fn a_seed_comes_back_out_of_its_pkcs8() {
        for (tag, seed) in [(OCTET_STRING, &[7; 32][..]), (SEED, &[9; 64])] {
            let written = seed_pkcs8(&ED25519, tag, seed);
            let inner = private_key(written.expose(), &ED25519).unwrap();
            assert_eq!(Reader::new(inner).next(tag), Some(seed));
        }
    }

    #[test]
    fn a_public_key_comes_back_out_of_its_spki() {
        for len in [0, 1, 32, 116, 117, 118, 119, 240, 241, 250, 1568, 2592] {
            let key = vec![5; len];
            let written = spki(&ED25519, &key);
            assert_eq!(public_key(&written, &ED25519), Ok(&key[..]), "{len} bytes");
        }
    }

    #[test]
    fn no_byte_more_and_no_byte_less() {
        let written = spki(&ED25519, &[5; 32]);
        assert_eq!(public_key(&[&written[..], &[0]].concat(), &ED25519), Err(KeyError::NotSpki));
        for len in 0..written.len() {
            assert_eq!(public_key(&written[..len], &ED25519), Err(KeyError::NotSpki), "{len}");
        }
        let private = seed_pkcs8(&ED25519, OCTET_STRING, &[7; 32]);
        for len in 0..private.len() {
            let cut = private_key(&private.expose()[..len], &ED25519);
            assert_eq!(cut, Err(KeyError::NotPkcs8), "{len}");
        }
        let longer = [private.expose(), &[0]].concat();
        assert_eq!(private_key(&longer, &ED25519), Err(KeyError::NotPkcs8));
    }

    #[test]
    fn lengths_are_definite_and_minimal() {
        let long = [vec![4, 0x81, 0x80], vec![1; 0x80]].concat();
        assert_eq!(sole_element(&long, 4), Some(&[1; 0x80][..]));
        for wrong in [
            &[4, 0x80, 0, 0][..],
            &[4, 0x81, 1, 1],
            &[4, 0x82, 0, 1, 1],
            &[4, 0x84, 0, 0, 0, 1, 1],
            &[4, 2, 1],
            &[4],
        ] {
            assert_eq!(sole_element(wrong, 4), None, "{wrong:?}");
        }
    }
}
