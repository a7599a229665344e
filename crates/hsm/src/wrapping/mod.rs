//! The ways to wrap a secret with a key in the token.

mod aes_gcm;
mod keys;

pub(crate) use aes_gcm::AesGcm;
pub(crate) use keys::Keys;
