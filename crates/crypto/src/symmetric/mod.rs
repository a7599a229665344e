//! Symmetric encryption, hashes, MACs and key derivation. The crate root re-exports the modules.

pub mod aead;
pub mod digest;
pub mod foreign_aead;
pub mod gmac;
pub mod hkdf;
pub mod hmac;
pub mod key_wrap;
pub mod totp;
