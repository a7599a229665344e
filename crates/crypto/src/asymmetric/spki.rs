//! Encodes the numbers of a public key, as a PKCS#11 token reports them, as a SubjectPublicKeyInfo.
//! The `from_spki` of the key's type then checks them.

use super::der::{self, AlgorithmId, INTEGER, SEQUENCE, encode_element, trim_zeros};
use super::ec::Curve;

/// Far above every supported key, and below the limit of the encoder.
const NUMBER_BYTES_MAX: usize = 2048;
const RSA: AlgorithmId =
    AlgorithmId { name: "RSA", der: b"\x06\x09\x2a\x86\x48\x86\xf7\x0d\x01\x01\x01\x05\x00" };
/// The length of the DER of `id-ecPublicKey`.
const EC_PUBLIC_KEY_LEN: usize = 9;

/// Takes big-endian numbers. `None` if one is absurdly long.
pub fn of_rsa(modulus: &[u8], exponent: &[u8]) -> Option<Vec<u8>> {
    let numbers = [integer(modulus)?, integer(exponent)?].concat();
    Some(der::spki(&RSA, &encode_element(SEQUENCE, &numbers)))
}

/// Takes an uncompressed point. `None` if it has the wrong length.
pub fn of_ec(curve: Curve, point: &[u8]) -> Option<Vec<u8>> {
    (point.len() == 1 + 2 * curve.field_len()).then(|| der::spki(curve.id(), point))
}

/// The DER of the curve's object identifier, as in `CKA_EC_PARAMS`.
pub fn curve_oid(curve: Curve) -> &'static [u8] {
    &curve.id().der[EC_PUBLIC_KEY_LEN..]
}

fn integer(number: &[u8]) -> Option<Vec<u8>> {
    let digits = trim_zeros(number);
    let sign: &[u8] = if digits.first().is_none_or(|first| *first >= 0x80) { &[0] } else { &[] };
    (digits.len() <= NUMBER_BYTES_MAX).then(|| encode_element(INTEGER, &[sign, digits].concat()))
}
