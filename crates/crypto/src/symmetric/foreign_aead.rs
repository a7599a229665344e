//! Decryption with the ciphers of other systems, for data that has moved to Conclave. Nothing
//! encrypts with these ciphers, because their 96-bit nonces limit the messages under a key.
//!
//! A message is nonce (12 bytes) ‖ ciphertext ‖ tag (16 bytes). Specifications: NIST SP 800-38D,
//! and RFC 8439.

#![expect(clippy::disallowed_methods, reason = "decrypts Vault's ciphertexts in place")]

use aws_lc_rs::aead::{
    AES_128_GCM, AES_256_GCM, Aad, Algorithm, CHACHA20_POLY1305, LessSafeKey, NONCE_LEN, Nonce,
    UnboundKey,
};

use crate::secret::Secret;

/// A cipher with a 96-bit nonce.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[expect(missing_docs, reason = "the names are standard")]
pub enum ForeignCipher {
    Aes128Gcm,
    Aes256Gcm,
    ChaCha20Poly1305,
}

impl ForeignCipher {
    /// The length of a key, in bytes.
    pub fn key_len(self) -> usize {
        self.algorithm().key_len()
    }

    /// `None` for a wrong key, wrong associated data or a modified message.
    pub fn decrypt(self, key: &[u8], aad: &[u8], message: &[u8]) -> Option<Secret> {
        let (nonce, rest) = message.split_first_chunk::<NONCE_LEN>()?;
        let key = LessSafeKey::new(UnboundKey::new(self.algorithm(), key).ok()?);
        let mut buffer = Secret::copy_from(rest);
        let nonce = Nonce::assume_unique_for_key(*nonce);
        let plaintext = key.open_in_place(nonce, Aad::from(aad), buffer.expose_mut()).ok()?;
        Some(Secret::copy_from(plaintext))
    }

    fn algorithm(self) -> &'static Algorithm {
        match self {
            Self::Aes128Gcm => &AES_128_GCM,
            Self::Aes256Gcm => &AES_256_GCM,
            Self::ChaCha20Poly1305 => &CHACHA20_POLY1305,
        }
    }
}
