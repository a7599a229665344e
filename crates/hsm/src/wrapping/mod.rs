//! The ways to wrap a secret with a key in the token.

mod aes_gcm;
mod keys;
mod mechanism;
mod rsa_oaep;

pub(crate) use aes_gcm::AesGcm;
pub(crate) use keys::Keys;
pub use mechanism::WrapMechanism;
pub(crate) use rsa_oaep::RsaOaep;
