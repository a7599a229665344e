//! The key of the seal `file`, and its text form.
//!
//! The file has one line of base64, so that a Kubernetes Secret or a systemd credential can hold it.

#![expect(clippy::disallowed_methods, reason = "encodes the file seal's key and check value")]

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use conclave_crypto::entropy::Entropy;
use conclave_crypto::secret::{KEY_LEN, Key};
use zeroize::Zeroizing;

use crate::ids::{DomainId, EpochNumber};
use crate::labels;

/// The characters of a key in base64, with the padding.
const TEXT_LEN: usize = KEY_LEN.div_ceil(3) * 4;

/// A public value that identifies a [`FileKey`]. It tells a wrong key from a damaged share.
pub type FileKeyCheck = [u8; 16];

/// 32 random bytes that encrypt all shares of one node.
pub struct FileKey(Key);

impl FileKey {
    /// A new key.
    pub fn generate(entropy: &mut dyn Entropy) -> Self {
        Self(Key::generate(entropy))
    }

    /// Reads the content of a key file. White space around the key is ignored.
    ///
    /// # Errors
    /// [`FileKeyError`].
    pub fn parse(text: &str) -> Result<Self, FileKeyError> {
        let mut bytes = Zeroizing::new([0; TEXT_LEN]);
        let len = STANDARD.decode_slice(text.trim(), &mut bytes[..]).map_err(|_| FileKeyError)?;
        Key::from_slice(&bytes[..len]).map(Self).map_err(|_| FileKeyError)
    }

    /// The content of a key file, with its line end.
    pub fn to_text(&self) -> Zeroizing<String> {
        // A string that grows would leave a copy behind.
        let mut text = Zeroizing::new(String::with_capacity(TEXT_LEN + 1));
        STANDARD.encode_string(self.0.expose(), &mut text);
        text.push('\n');
        text
    }

    pub(crate) fn check(&self) -> FileKeyCheck {
        let derived = labels::file_key_check(&self.0);
        *derived.expose().first_chunk().expect("a key has 32 bytes")
    }

    pub(crate) fn wrap_key(&self, domain: DomainId, epoch: EpochNumber) -> Key {
        labels::file_wrap_key(&self.0, domain, epoch)
    }
}

/// A text is not the content of a key file.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("a seal key is one line with 32 bytes in base64")]
pub struct FileKeyError;

#[cfg(test)]
mod tests {
    use conclave_crypto::entropy::SeededEntropy;

    use super::*;

    #[test]
    fn only_32_bytes_in_base64_are_a_key() {
        let key = FileKey::generate(&mut SeededEntropy::from_number(1));
        let text = key.to_text();
        let line = text.trim_end();
        assert_eq!(text.len(), TEXT_LEN + 1);
        for saved in [line.to_owned(), format!(" {line}\r\n\n")] {
            assert_eq!(FileKey::parse(&saved).unwrap().check(), key.check());
        }
        let of_len = |len: usize| STANDARD.encode(vec![7_u8; len]);
        let hexadecimal = "ab".repeat(KEY_LEN);
        for wrong in [of_len(0), of_len(31), of_len(33), of_len(99), hexadecimal, text.repeat(2)] {
            assert!(FileKey::parse(&wrong).is_err(), "{wrong}");
        }
    }
}
