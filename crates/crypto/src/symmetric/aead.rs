//! XAES-256-GCM (C2SP), the only symmetric encryption in Conclave. The 192-bit nonces are random,
//! so callers need not count the messages under a key.
//!
//! An encrypted message is nonce (24 bytes) ‖ ciphertext ‖ tag (16 bytes). The key id and the
//! version belong to the enclosing format. Specification: <https://c2sp.org/XAES-256-GCM>.

#![expect(clippy::disallowed_methods, reason = "passes keys and plaintexts to XAES-256-GCM")]

use xaes_256_gcm::aead::{AeadInOut, KeyInit};
use xaes_256_gcm::{Nonce, Tag, Xaes256Gcm};

use crate::entropy_trait::Entropy;
use crate::secret::{Key, Secret};

/// The length of the nonce, with which an encrypted message begins.
pub const NONCE_LEN: usize = 24;
const TAG_LEN: usize = 16;

/// The number of bytes that encryption adds to a plaintext.
pub const OVERHEAD: usize = NONCE_LEN + TAG_LEN;

/// Encrypts `plaintext` and authenticates it together with `aad`.
///
/// Draws 24 bytes of entropy.
///
/// # Panics
/// If the plaintext is longer than 64 GiB, far beyond every limit of the callers.
pub fn encrypt(key: &Key, entropy: &mut dyn Entropy, aad: &[u8], plaintext: &[u8]) -> Vec<u8> {
    let mut nonce = [0; NONCE_LEN];
    entropy.fill(&mut nonce);

    let mut encrypted = Vec::with_capacity(plaintext.len() + OVERHEAD);
    encrypted.extend_from_slice(&nonce);
    encrypted.extend_from_slice(plaintext);
    let tag = cipher(key)
        .encrypt_inout_detached(&Nonce::from(nonce), aad, (&mut encrypted[NONCE_LEN..]).into())
        .expect("message and associated data are below 64 GiB");
    encrypted.extend_from_slice(&tag);
    encrypted
}

/// Like [`encrypt`], for a plaintext in secret memory.
pub fn encrypt_secret(
    key: &Key,
    entropy: &mut dyn Entropy,
    aad: &[u8],
    plaintext: &Secret,
) -> Vec<u8> {
    encrypt(key, entropy, aad, plaintext.expose())
}

/// Decrypts a message from [`encrypt`], given the same key and `aad`.
///
/// # Errors
/// [`AeadError`]. A wrong key, wrong associated data and a modified message are indistinguishable.
pub fn decrypt(key: &Key, aad: &[u8], encrypted: &[u8]) -> Result<Secret, AeadError> {
    let too_short = AeadError::TooShort { found: encrypted.len() };
    let (nonce, rest) = encrypted.split_first_chunk::<NONCE_LEN>().ok_or(too_short)?;
    let (ciphertext, tag) = rest.split_last_chunk::<TAG_LEN>().ok_or(too_short)?;

    // Decrypt in place, so the plaintext never exists outside secret memory.
    let mut secret = Secret::copy_from(ciphertext);
    cipher(key)
        .decrypt_inout_detached(
            &Nonce::from(*nonce),
            aad,
            secret.expose_mut().into(),
            &Tag::from(*tag),
        )
        .map_err(|_| AeadError::NotAuthentic)?;
    Ok(secret)
}

fn cipher(key: &Key) -> Xaes256Gcm {
    Xaes256Gcm::new(key.expose().into())
}

/// Why a message could not be decrypted.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum AeadError {
    /// The input is shorter than a nonce and a tag.
    #[error("the ciphertext is too short: {found} bytes, at least 40 are needed")]
    TooShort {
        /// The actual length, in bytes.
        found: usize,
    },
    /// The key or the associated data is wrong, or the message was modified.
    #[error("decryption failed: wrong key or context, or the ciphertext was changed")]
    NotAuthentic,
}
