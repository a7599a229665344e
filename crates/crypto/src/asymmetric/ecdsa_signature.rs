//! An ECDSA signature as DER, and in the raw form `r ‖ s` of JWS (RFC 7518, 3.4) and PKCS#11.
//! `width` is the length of each number in bytes, from 1 to 66.

use super::der::{INTEGER, SEQUENCE, trim_zeros};

/// `None` unless `der` is the one valid encoding of two numbers.
pub fn der_to_raw(der: &[u8], width: usize) -> Option<Vec<u8>> {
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
pub fn raw_to_der(raw: &[u8], width: usize) -> Option<Vec<u8>> {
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

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use proptest::test_runner::RngSeed;

    use super::super::der::Reader;
    use super::*;

    fn assert_forms(der: &str, raw: &str, width: usize) {
        let der = hex::decode(der).unwrap();
        let raw = hex::decode(raw).unwrap();
        assert_eq!(der_to_raw(&der, width).unwrap(), raw);
        assert_eq!(raw_to_der(&raw, width).unwrap(), der);
    }

    /// RFC 7515, A.3 and A.4.
    #[test]
    fn the_signatures_of_rfc_7515_convert_both_ways() {
        let r = "0ed1215379636c483c2f7f155807d402a3b228033af97c7e17819ac3169ea665";
        let s = "c50a07d38c3c70e5d8f12daf084a5480a66590c5f293509a8f3f7f8a83a354d5";
        assert_forms(&format!("30450220{r}022100{s}"), &format!("{r}{s}"), 32);

        let r = "01dc0c81e7abc2d1e887e975f7697ad21a7dc001d915525b2df0ff531322ef4730\
                 9d93986912356ca3d644e73e99966ac2a4f6488f8a183281df85ced1ac3fed776d";
        let s = "6f06692c0529d0803d98285c3d980496423c45f7c4aa51c1c74e3bc2a9107c098f\
                 2a8e8330ceee22af53cbdc9f036b9b161b496f444415ee90e5e894bcde3bf267";
        assert_forms(&format!("3081870242{r}0241{s}"), &format!("{r}00{s}"), 66);
    }

    proptest! {
        #![proptest_config(ProptestConfig {
            rng_seed: RngSeed::Fixed(7),
            ..ProptestConfig::with_cases(2_000)
        })]

        #[test]
        fn leading_zeros_are_absent_in_der_and_return_in_the_raw_form(
            width in prop::sample::select(vec![32_usize, 48, 66]),
            bytes in prop::collection::vec(any::<u8>(), 132),
            r_zeros in prop_oneof![0..3_usize, 0..67_usize],
            s_zeros in prop_oneof![0..3_usize, 0..67_usize],
        ) {
            let mut raw = bytes[..2 * width].to_vec();
            raw[..r_zeros.min(width)].fill(0);
            raw[width..width + s_zeros.min(width)].fill(0);
            let der = raw_to_der(&raw, width).unwrap();
            let mut integers = Reader::new(Reader::new(&der).next(SEQUENCE).unwrap());
            for number in raw.chunks(width) {
                let integer = integers.next(INTEGER).unwrap();
                let is_minimal = !matches!(integer, [0, 0..=0x7f, ..]);
                prop_assert!(is_minimal && integer[0] < 0x80);
                prop_assert_eq!(trim_zeros(integer), trim_zeros(number));
            }
            prop_assert_eq!(der_to_raw(&der, width), Some(raw));
        }
    }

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
