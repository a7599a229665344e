//! An ECDSA signature as DER, and in the raw form `r ‖ s` of JWS (RFC 7518, 3.4) and PKCS#11.
//! `width` is the length of each number in bytes, at most 66.

const SEQUENCE: u8 = 0x30;
const INTEGER: u8 = 0x02;

/// `None` unless `der` is the one valid encoding of two numbers.
pub(crate) fn der_to_raw(der: &[u8], width: usize) -> Option<Vec<u8>> {
    let mut rest = der.get(if der.get(1) == Some(&0x81) { 3 } else { 2 }..)?;
    let mut raw = Vec::new();
    for _ in 0..2 {
        let (&[_, len], tail) = rest.split_first_chunk()?;
        let (number, tail) = tail.split_at_checked(len.into())?;
        let digits = trim_zeros(number);
        raw.resize(raw.len() + width.checked_sub(digits.len())?, 0);
        raw.extend_from_slice(digits);
        rest = tail;
    }
    (raw_to_der(&raw, width)? == der).then_some(raw)
}

/// `None` for a wrong length.
pub(crate) fn raw_to_der(raw: &[u8], width: usize) -> Option<Vec<u8>> {
    if raw.len() != 2 * width {
        return None;
    }
    let mut content = Vec::new();
    for digits in raw.chunks(width).map(trim_zeros) {
        let sign: &[u8] =
            if digits.first().is_none_or(|first| *first >= 0x80) { &[0] } else { &[] };
        content.extend([INTEGER, u8::try_from(sign.len() + digits.len()).ok()?]);
        content.extend(sign.iter().chain(digits));
    }
    let len = u8::try_from(content.len()).ok()?;
    let head: &[u8] = if len < 0x80 { &[SEQUENCE, len] } else { &[SEQUENCE, 0x81, len] };
    Some([head, &content].concat())
}

fn trim_zeros(number: &[u8]) -> &[u8] {
    &number[number.iter().take_while(|byte| **byte == 0).count()..]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn short_and_high_numbers_keep_their_value() {
        let der = [0x30, 8, 2, 1, 5, 2, 3, 0, 0x80, 1];
        assert_eq!(raw_to_der(&[0, 5, 0x80, 1], 2).unwrap(), der);
        assert_eq!(der_to_raw(&der, 2).unwrap(), [0, 5, 0x80, 1]);
        assert_eq!(der_to_raw(&der, 1), None);
        assert_eq!(der_to_raw(&[&der[..], &[0]].concat(), 2), None);
        assert_eq!(raw_to_der(&[1; 132], 66).unwrap()[..5], [0x30, 0x81, 136, 2, 66]);
    }
}
