//! AES-256 key wrap with padding (RFC 5649, NIST SP 800-38F's KWP), by aws-lc-rs.

#![expect(clippy::disallowed_methods, reason = "passes keys to and from AES key wrap")]

use aws_lc_rs::key_wrap::{AES_256, AesKek, KeyWrapPadded};

use crate::secret::{Key, Secret};

/// The most bytes that wrapping adds: the integrity block and the padding to whole blocks.
const OVERHEAD_MAX: usize = 15;

/// Wraps `material` under `kek`. The output is deterministic.
///
/// # Errors
/// [`WrapError`] if `material` is empty.
pub fn wrap(kek: &Key, material: &[u8]) -> Result<Vec<u8>, WrapError> {
    let mut out = vec![0; material.len() + OVERHEAD_MAX];
    let len = aes(kek).wrap_with_padding(material, &mut out).map_err(|_| WrapError)?.len();
    out.truncate(len);
    Ok(out)
}

/// Unwraps the output of [`wrap`].
///
/// # Errors
/// [`UnwrapError`] if `kek` is wrong, or the input is modified or malformed.
pub fn unwrap(kek: &Key, wrapped: &[u8]) -> Result<Secret, UnwrapError> {
    let mut out = Secret::zeroed(wrapped.len());
    let decrypted = aes(kek).unwrap_with_padding(wrapped, out.expose_mut());
    Ok(Secret::copy_from(decrypted.map_err(|_| UnwrapError)?))
}

fn aes(kek: &Key) -> AesKek {
    AesKek::new(&AES_256, kek.expose()).expect("a key has 32 bytes")
}

/// The key material to wrap is empty.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("the key material to wrap is empty")]
pub struct WrapError;

/// Unwrapping failed. The error does not reveal the cause.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("cannot unwrap the key: wrong wrapping key, or damaged input")]
pub struct UnwrapError;
