//! Public-key algorithms and key encodings. The crate root re-exports the public modules.

mod aws_lc;
pub mod ber;
mod der;
pub mod ec;
pub mod ecdh;
pub mod ecdsa;
pub mod ecdsa_signature;
pub mod ed25519;
pub mod hpke;
pub mod keys;
pub mod ml_dsa;
pub mod ml_kem;
pub mod rsa;
pub mod rsa_aes_wrap;
pub mod signature;
pub mod spki;
pub mod x_wing;
