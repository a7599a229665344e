//! The cryptographic algorithms of Conclave, behind minimal interfaces.
//!
//! Start reading at [`secret`]: every key and every decrypted plaintext lives in a [`Key`] or a
//! [`Secret`].
//!
//! The crate handles bytes only. Callers define the key hierarchy, labels, associated data and
//! storage formats. Every module names its specification, and the test vectors are in `tests/`.
//!
//! # Randomness
//!
//! The crate has no I/O and no clock. Callers pass randomness as an [`Entropy`]; in production, the
//! source is [`SystemEntropy`]. Seed-based keys ([`ed25519`], [`ml_dsa`], [`ml_kem`], [`hmac`])
//! come from an [`Entropy`].
//!
//! The exception is aws-lc, which accepts no outside randomness. aws-lc asks the operating system
//! for new [`rsa`], [`ecdsa`] and [`ecdh`] keys, and for salts, padding, nonces and blinding. The
//! replicated state machine stays deterministic, because only the node that handles a request
//! generates the key. The Raft log carries the finished key, encrypted.
//!
//! # Key pairs
//!
//! All key types follow a common pattern:
//!
//! - `generate` returns a pair that has passed a pairwise consistency test.
//! - `from_pkcs8` and `from_spki` import a key, and explain why a key is rejected.
//! - `to_pkcs8` exports a private key as a [`Secret`].
//! - A failed operation does not reveal the cause.
//!
//! Parsing costs more than most operations, so keep parsed keys for reuse. Keys are `Send` and
//! `Sync` but not `Clone`, and `Debug` prints no secret.

mod asymmetric;
pub mod entropy;
mod entropy_trait;
pub mod secret;
pub mod self_test;
pub mod sharing;
mod symmetric;

pub use asymmetric::{
    ber, ec, ecdh, ecdsa, ecdsa_signature, ed25519, hpke, keys, ml_dsa, ml_kem, rsa, rsa_aes_wrap,
    signature, spki, x_wing,
};
pub use symmetric::{aead, digest, foreign_aead, gmac, hkdf, hmac, key_wrap, totp};

pub use aead::AeadError;
pub use conclave_memory::with_wiped_stack;
pub use digest::{Hash, blake3, sha256, sha256_secret};
pub use ed25519::{SigningKey, VerifyingKey};
pub use entropy::{Entropy, SeededEntropy, SystemEntropy};
pub use hmac::hmac_sha256;
pub use hpke::{HpkePrivateKey, HpkePublicKey, hpke_open, hpke_seal};
pub use keys::{GenerateError, KeyError};
pub use secret::{Key, Secret};
pub use sharing::Share;
pub use signature::{SignError, SigningInput, VerifyError};
