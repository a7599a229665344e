//! The key of one message under a key of a store. It takes both the version's material and the
//! answer of the store's secret, and the store sees neither that key nor the plaintext.
//!
//! ```text
//! challenge    HMAC(material, "conclave/kms/hsm-challenge/v1" ‖ salt ‖ associated data)
//! answer       HMAC(secret, challenge), computed in the store
//! message key  HMAC(material, "conclave/kms/hsm-message-key/v1" ‖ answer)
//! ```

#![expect(clippy::disallowed_methods, reason = "derives a key from a key store's answer")]

use conclave_crypto::{Key, hmac_sha256, with_wiped_stack};

/// The length of a salt, in bytes.
pub const SALT_LEN: usize = 24;

/// Random for each message, so that an answer opens only that message.
pub type Salt = [u8; SALT_LEN];

/// Derives the key of a message. `ask` returns the store's answer to a challenge.
pub(super) fn derive<E>(
    material: &Key,
    salt: &Salt,
    associated_data: &[u8],
    ask: impl FnOnce([u8; 32]) -> Result<Key, E>,
) -> Result<Key, E> {
    let challenge =
        hmac_sha256(material, &[b"conclave/kms/hsm-challenge/v1", salt, associated_data]);
    let answer = ask(challenge)?;
    Ok(with_wiped_stack(|| {
        let key = hmac_sha256(material, &[b"conclave/kms/hsm-message-key/v1", answer.expose()]);
        Key::from_slice(&key).expect("a tag has a key's length")
    }))
}
