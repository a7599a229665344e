//! HKDF-SHA256 (RFC 5869): extraction by HMAC, expansion by aws-lc-rs.
//!
//! Callers choose the labels. The parts of `info` are concatenated without a separator, so a caller
//! with several variable-length parts must include the lengths.

#![expect(clippy::disallowed_methods, reason = "passes keys to and from HKDF")]

use aws_lc_rs::hkdf::{HKDF_SHA256, KeyType, Prk};
use aws_lc_rs::hmac::{self, HMAC_SHA256};

use crate::secret::Key;

/// The maximum output of [`expand`], in bytes (RFC 5869: 255 digests).
pub const EXPAND_LEN_MAX: usize = 255 * 32;

/// HKDF-Extract: derives a uniform key from input of any length and structure. An empty salt stands
/// for 32 zeros, as in the RFC.
pub fn extract(salt: &[u8], ikm: &[u8]) -> Key {
    let salt = hmac::Key::new(HMAC_SHA256, salt);
    let mut prk = Key::zeroed();
    hmac::sign_to_buffer(&salt, ikm, prk.expose_mut())
        .expect("a SHA-256 tag fits into 32 bytes, and no other input is refused");
    prk
}

/// HKDF-Expand: fills all of `out` from `prk`.
///
/// # Errors
/// [`ExpandError`] if `out` is longer than [`EXPAND_LEN_MAX`].
pub fn expand(prk: &Key, info: &[&[u8]], out: &mut [u8]) -> Result<(), ExpandError> {
    let wanted = out.len();
    if wanted > EXPAND_LEN_MAX {
        return Err(ExpandError { wanted });
    }
    if wanted == 0 {
        return Ok(());
    }
    expand_bounded(prk, info, out);
    Ok(())
}

/// Derives a 256-bit key with HKDF-Expand.
pub fn derive(key: &Key, info: &[&[u8]]) -> Key {
    let mut derived = Key::zeroed();
    expand_bounded(key, info, derived.expose_mut());
    derived
}

/// Fills `out`. The length must be 1 to [`EXPAND_LEN_MAX`] bytes, so the library cannot fail.
fn expand_bounded(prk: &Key, info: &[&[u8]], out: &mut [u8]) {
    Prk::new_less_safe(HKDF_SHA256, prk.expose())
        .expand(info, OutputLen(out.len()))
        .and_then(|okm| okm.fill(out))
        .expect("the length is bounded and is the buffer's own");
}

struct OutputLen(usize);

impl KeyType for OutputLen {
    fn len(&self) -> usize {
        self.0
    }
}

/// The requested output is longer than [`EXPAND_LEN_MAX`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("HKDF-SHA256 gives at most 8160 bytes from one key, but {wanted} were requested")]
pub struct ExpandError {
    /// The requested length, in bytes.
    pub wanted: usize,
}
