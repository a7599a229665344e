//! Tests of the public-key algorithms.

mod ecdh;
mod ecdsa;
mod ed25519;
mod hpke;
mod imports;
mod ml_dsa;
mod ml_kem;
mod rsa;
mod rsa_aes_wrap;
mod x_wing;
