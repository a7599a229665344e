//! Encrypts import tokens: the state that a caller holds between `GetParametersForImport` and
//! `ImportKeyMaterial`.
//!
//! The content is opaque here, and is bound to the target key. Tokens are encrypted under the
//! *domain key*, which also encrypts the replicated records. The server stores no tokens, so tokens
//! are never re-encrypted. A rotation of the domain key invalidates all tokens, because an attacker with
//! the old domain key could read key material that is imported with an old token.

use conclave_crypto::aead;
use conclave_crypto::entropy::Entropy;
use conclave_crypto::secret::Secret;

use super::Keyring;
use crate::labels;

impl Keyring {
    /// Encrypts an import token under the current domain key, bound to `key_id`.
    pub fn encrypt_import_token(
        &self,
        key_id: &[u8; 16],
        content: &Secret,
        entropy: &mut dyn Entropy,
    ) -> Vec<u8> {
        let key =
            self.domain_keys.get(&self.current).expect("checked when the keyring was created");
        let aad = labels::import_token_aad(self.domain, self.current, key_id);
        let mut encrypted = self.current.to_be_bytes().to_vec();
        encrypted.extend_from_slice(&aead::encrypt_secret(key, entropy, &aad, content));
        encrypted
    }

    /// Decrypts the output of [`Keyring::encrypt_import_token`].
    ///
    /// # Errors
    /// [`ImportTokenError`] if the token is not for `key_id` in this domain, or the domain key was
    /// rotated.
    pub fn decrypt_import_token(
        &self,
        key_id: &[u8; 16],
        encrypted: &[u8],
    ) -> Result<Secret, ImportTokenError> {
        let (epoch, encrypted) =
            encrypted.split_first_chunk::<4>().ok_or(ImportTokenError::NotAuthentic)?;
        let epoch = u32::from_be_bytes(*epoch);
        if (1..self.current).contains(&epoch) {
            return Err(ImportTokenError::Replaced { epoch });
        }
        let key = self.domain_keys.get(&epoch).ok_or(ImportTokenError::NotAuthentic)?;
        let aad = labels::import_token_aad(self.domain, epoch, key_id);
        aead::decrypt(key, &aad, encrypted).map_err(|_| ImportTokenError::NotAuthentic)
    }
}

/// An import token cannot be decrypted.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[expect(missing_docs, reason = "the error messages are the documentation")]
pub enum ImportTokenError {
    /// The token was altered, or belongs to a different key or domain.
    #[error("the import token was not issued for this key")]
    NotAuthentic,
    #[error("the import token is encrypted under domain key {epoch}, which was replaced")]
    Replaced { epoch: u32 },
}
