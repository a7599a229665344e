//! The output format of [`wrap`](crate::TokenSession::wrap).
//!
//! ```text
//! AES-GCM:  format = 1 [1] ‖ CKA_ID of the key [16] ‖ IV [12] ‖ ciphertext ‖ tag [16]
//! RSA-OAEP: format = 2 [1] ‖ hash of OAEP [1] ‖ CKA_ID of the key [16] ‖ ciphertext [256] ‖ tag [32]
//! ```
//!
//! The key id distinguishes a lost key from altered bytes, and prevents a second key with the same
//! label from replacing the first. The id needs no authentication: a changed id selects a different
//! key, so the tag does not verify.

use conclave_crypto::rsa::{Oaep, Size};

const FORMAT: u8 = 1;
const RSA_FORMAT: u8 = 2;
const OAEP_SHA1: u8 = 1;
const OAEP_SHA256: u8 = 2;
/// The length of an RSA modulus and of a ciphertext, in bytes.
pub(crate) const RSA_MODULUS_LEN: usize = 256;
/// The length of the tag of an RSA ciphertext, in bytes.
const RSA_TAG_LEN: usize = 32;
/// The maximum length of a plaintext with RSA-OAEP, in bytes.
pub(crate) const RSA_PLAINTEXT_LEN_MAX: usize = Oaep::Sha256.plaintext_len_max(Size::Rsa2048);
/// The length of a key id (`CKA_ID`), in bytes.
pub(crate) const KEY_ID_LEN: usize = 16;
/// The length of the IV, in bytes: the native length for GCM.
pub(crate) const IV_LEN: usize = 12;
/// The length of the tag, in bytes.
pub(crate) const TAG_LEN: usize = 16;
/// The maximum length of a plaintext, in bytes. A wrapped value is a share or a key, never bulk
/// data.
pub const PLAINTEXT_LEN_MAX: usize = 4096;
/// The maximum length of the associated data, in bytes.
pub const AAD_LEN_MAX: usize = 4096;
/// The number of bytes that AES-GCM adds to a plaintext.
pub const OVERHEAD: usize = 1 + KEY_ID_LEN + IV_LEN + TAG_LEN;

/// The id of a key in the token (`CKA_ID`): random and never reused.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct KeyId(pub(crate) [u8; KEY_ID_LEN]);

/// The fields of a value that AES-GCM has wrapped.
#[derive(Debug)]
pub(crate) struct WrappedParts<'a> {
    pub(crate) key_id: KeyId,
    pub(crate) iv: [u8; IV_LEN],
    /// Ciphertext ‖ tag.
    pub(crate) ciphertext: &'a [u8],
}

pub(crate) fn join(key_id: &KeyId, iv: &[u8; IV_LEN], ciphertext: &[u8]) -> Vec<u8> {
    [&[FORMAT], key_id.0.as_slice(), iv.as_slice(), ciphertext].concat()
}

/// Returns `None` if the length or the format is wrong.
pub(crate) fn split(bytes: &[u8]) -> Option<WrappedParts<'_>> {
    if !(OVERHEAD..=OVERHEAD + PLAINTEXT_LEN_MAX).contains(&bytes.len()) {
        return None;
    }
    let rest = bytes.strip_prefix(&[FORMAT])?;
    let (key_id, rest) = rest.split_first_chunk()?;
    let (iv, ciphertext) = rest.split_first_chunk()?;
    Some(WrappedParts { key_id: KeyId(*key_id), iv: *iv, ciphertext })
}

/// The fields of a value that RSA-OAEP has wrapped.
#[derive(Debug)]
pub(crate) struct RsaParts<'a> {
    /// All bytes before the tag.
    pub(crate) body: &'a [u8],
    pub(crate) oaep: Oaep,
    pub(crate) key_id: KeyId,
    pub(crate) ciphertext: &'a [u8],
    pub(crate) tag: &'a [u8; RSA_TAG_LEN],
}

/// Encodes all fields before the tag.
pub(crate) fn rsa_body(oaep: Oaep, key_id: &KeyId, ciphertext: &[u8]) -> Vec<u8> {
    let hash = match oaep {
        Oaep::Sha1 => OAEP_SHA1,
        Oaep::Sha256 => OAEP_SHA256,
    };
    [&[RSA_FORMAT, hash], key_id.0.as_slice(), ciphertext].concat()
}

/// Returns `None` if the length, the format or the hash is wrong.
pub(crate) fn split_rsa(bytes: &[u8]) -> Option<RsaParts<'_>> {
    let (body, tag) = bytes.split_last_chunk()?;
    let (oaep, rest) = match body {
        [RSA_FORMAT, OAEP_SHA1, rest @ ..] => (Oaep::Sha1, rest),
        [RSA_FORMAT, OAEP_SHA256, rest @ ..] => (Oaep::Sha256, rest),
        _ => return None,
    };
    let (key_id, ciphertext) = rest.split_first_chunk()?;
    let parts = RsaParts { body, oaep, key_id: KeyId(*key_id), ciphertext, tag };
    (ciphertext.len() == RSA_MODULUS_LEN).then_some(parts)
}

/// Parses a wrapped value of either format and encodes the fields again, for the fuzzer.
#[doc(hidden)]
pub fn reencode_wrapped(bytes: &[u8]) -> Option<Vec<u8>> {
    if let Some(RsaParts { oaep, key_id, ciphertext, tag, .. }) = split_rsa(bytes) {
        return Some([rsa_body(oaep, &key_id, ciphertext), tag.to_vec()].concat());
    }
    split(bytes).map(|parts| join(&parts.key_id, &parts.iv, parts.ciphertext))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parts_come_apart_as_they_were_joined() {
        let bytes = join(&KeyId([7; 16]), &[9; 12], &[1; 48]);
        assert_eq!(bytes.len(), 32 + OVERHEAD);
        assert_eq!((bytes[0], bytes[1], bytes[17], bytes[29]), (1, 7, 9, 1));
        let parts = split(&bytes).unwrap();
        assert_eq!(
            (parts.key_id, parts.iv, parts.ciphertext),
            (KeyId([7; 16]), [9; 12], &[1; 48][..])
        );
    }

    proptest::proptest! {
        #[test]
        fn join_reverses_split(bytes in proptest::collection::vec(0..3_u8, 0..200)) {
            if let Some(parts) = split(&bytes) {
                proptest::prop_assert_eq!(join(&parts.key_id, &parts.iv, parts.ciphertext), bytes);
            }
        }
    }

    #[test]
    fn other_bytes_are_refused() {
        let good = join(&KeyId([7; 16]), &[9; 12], &[1; 16]);
        split(&good).unwrap();
        assert!(split(&good[..good.len() - 1]).is_none());
        assert!(split(&[]).is_none());
        let other_format = [&[2], &good[1..]].concat();
        assert!(split(&other_format).is_none());
        assert!(split(&[1; OVERHEAD + PLAINTEXT_LEN_MAX + 1]).is_none());
    }
}
