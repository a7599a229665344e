//! RSA-AES key wrap (PKCS #11 3.0, `CKM_RSA_AES_KEY_WRAP`), which also carries key material longer
//! than an RSA modulus.
//!
//! The output has two parts: a fresh AES-256 key encrypted with RSA OAEP, then the material wrapped
//! under the AES key with [`key_wrap`].

use crate::entropy_trait::Entropy;
use crate::key_wrap;
use crate::rsa::{DecryptingKey, EncryptError, EncryptingKey, Oaep};
use crate::secret::{Key, Secret};

/// Wraps `material` for the owner of the private key.
///
/// # Errors
/// [`WrapError`] if `material` is empty or encryption fails.
pub fn wrap(
    recipient: &EncryptingKey,
    oaep: Oaep,
    material: &[u8],
    entropy: &mut dyn Entropy,
) -> Result<Vec<u8>, WrapError> {
    let kek = Key::generate(entropy);
    let mut wrapped = recipient.encrypt_secret(oaep, kek.as_secret())?;
    wrapped.extend_from_slice(&key_wrap::wrap(&kek, material)?);
    Ok(wrapped)
}

/// Unwraps the output of [`wrap`], given the same `oaep`. The AES step runs even if the RSA step
/// fails, so both failures take the same path.
///
/// # Errors
/// [`UnwrapError`] for every kind of failure.
pub fn unwrap(key: &DecryptingKey, oaep: Oaep, wrapped: &[u8]) -> Result<Secret, UnwrapError> {
    let modulus_len = key.public().size().modulus_len();
    let (kek, material) = wrapped.split_at_checked(modulus_len).ok_or(UnwrapError)?;
    let kek = key.decrypt(oaep, kek).ok().and_then(|kek| Key::from_secret(&kek).ok());
    let is_key = kek.is_some();
    let decrypted = key_wrap::unwrap(&kek.unwrap_or_else(Key::zeroed), material);
    decrypted.ok().filter(|_| is_key).ok_or(UnwrapError)
}

/// Why wrapping failed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum WrapError {
    /// The key material is empty.
    #[error(transparent)]
    Empty(#[from] key_wrap::WrapError),
    /// The wrapping key could not be encrypted.
    #[error(transparent)]
    Encrypt(#[from] EncryptError),
}

/// Unwrapping failed. The error does not reveal the cause.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("cannot unwrap the key: wrong RSA key or padding, or damaged input")]
pub struct UnwrapError;
