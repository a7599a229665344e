//! The output format of [`wrap`](crate::TokenSession::wrap).
//!
//! ```text
//! format = 1 [1] ‖ CKA_ID of the key [16] ‖ IV [12] ‖ ciphertext ‖ tag [16]
//! ```
//!
//! The key id distinguishes a lost key from altered bytes, and prevents a second key with the same
//! label from replacing the first. The id needs no authentication: a changed id selects a different
//! key, so the tag does not verify.

const FORMAT: u8 = 1;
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
/// The number of bytes that wrapping adds to a plaintext.
pub const OVERHEAD: usize = 1 + KEY_ID_LEN + IV_LEN + TAG_LEN;

/// The id of a key in the token (`CKA_ID`): random and never reused.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct KeyId(pub(crate) [u8; KEY_ID_LEN]);

/// The fields of a wrapped value.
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
