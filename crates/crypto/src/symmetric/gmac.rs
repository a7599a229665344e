//! GMAC (NIST SP 800-38D): the tag of an empty XAES-256-GCM message, whose associated data is the
//! input.
//!
//! For long inputs, GMAC takes far fewer instructions than SHA-256. Unlike HMAC, it needs a nonce:
//! the tags of two inputs with the same key and nonce let their reader forge further tags.

#![expect(clippy::disallowed_methods, reason = "passes the key to GMAC")]

use subtle::ConstantTimeEq;
use xaes_256_gcm::aead::{AeadInOut, KeyInit};
use xaes_256_gcm::{Nonce, Xaes256Gcm};

use crate::aead::NONCE_LEN;
use crate::secret::Key;

/// The length of a tag, in bytes.
pub const TAG_LEN: usize = 16;

/// The tag of `message`. The caller must not use `nonce` for another message under `key`.
///
/// # Panics
/// If the message is longer than 64 GiB, far beyond every limit of the callers.
pub fn compute_tag(key: &Key, nonce: &[u8; NONCE_LEN], message: &[u8]) -> [u8; TAG_LEN] {
    let plaintext: &mut [u8] = &mut [];
    let computed = Xaes256Gcm::new(key.expose().into())
        .encrypt_inout_detached(&Nonce::from(*nonce), message, plaintext.into())
        .expect("the message is below 64 GiB");
    let mut tag = [0; TAG_LEN];
    tag.copy_from_slice(&computed);
    tag
}

/// Whether `tag` is the tag of `message`. Compares in constant time.
pub fn verify_tag(key: &Key, nonce: &[u8; NONCE_LEN], message: &[u8], tag: &[u8; TAG_LEN]) -> bool {
    compute_tag(key, nonce, message)[..].ct_eq(&tag[..]).into()
}
