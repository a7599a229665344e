//! HMAC (RFC 2104, FIPS 198-1) with SHA-2, by aws-lc-rs.
//!
//! Conclave uses [`hmac_sha256`] internally, and [`MacKey`] for the HMAC keys of users. Always
//! check a tag with the constant-time functions of this module, never with `==`.

#![expect(clippy::disallowed_methods, reason = "passes the key to HMAC")]

use std::fmt;

use aws_lc_rs::hmac::{self, HMAC_SHA224, HMAC_SHA256, HMAC_SHA384, HMAC_SHA512};
use conclave_memory::{SecretBox, with_wiped_stack};
use subtle::ConstantTimeEq;

use crate::digest::DIGEST_LEN;
use crate::entropy_trait::Entropy;
use crate::secret::{Key, Secret};

/// Computes the tag over the concatenation of `parts`.
///
/// There is no separator, so the caller must include the length of any variable-length part.
pub fn hmac_sha256(key: &Key, parts: &[&[u8]]) -> [u8; DIGEST_LEN] {
    sign_parts(&hmac::Key::new(HMAC_SHA256, key.expose()), parts)
}

/// A key for many calls of [`hmac_sha256`]. It saves two of the four hash blocks of a short message.
///
/// The precomputed hash states are as powerful as the key, so they live in secret memory.
#[derive(Debug)]
pub struct PreparedHmacKey(SecretBox<hmac::Key>);

impl PreparedHmacKey {
    /// Prepares `key`, which takes a few microseconds.
    pub fn new(key: &Key) -> Self {
        Self(with_wiped_stack(|| SecretBox::new(hmac::Key::new(HMAC_SHA256, key.expose()))))
    }

    /// Equal to [`hmac_sha256`] under the key.
    pub fn mac(&self, parts: &[&[u8]]) -> [u8; DIGEST_LEN] {
        sign_parts(&self.0, parts)
    }
}

fn sign_parts(key: &hmac::Key, parts: &[&[u8]]) -> [u8; DIGEST_LEN] {
    let mut context = hmac::Context::with_key(key);
    for part in parts {
        context.update(part);
    }
    let mut out = [0; DIGEST_LEN];
    out.copy_from_slice(context.sign().as_ref());
    out
}

/// Verifies the tag of `parts` in constant time. A truncated tag is invalid.
pub fn hmac_sha256_verify(key: &Key, parts: &[&[u8]], tag: &[u8]) -> bool {
    hmac_sha256(key, parts).as_slice().ct_eq(tag).into()
}

/// An HMAC variant, named after the hash function.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum MacAlgorithm {
    /// HMAC-SHA-224.
    HmacSha224,
    /// HMAC-SHA-256.
    HmacSha256,
    /// HMAC-SHA-384.
    HmacSha384,
    /// HMAC-SHA-512.
    HmacSha512,
}

impl MacAlgorithm {
    /// All supported variants.
    pub const ALL: [Self; 4] =
        [Self::HmacSha224, Self::HmacSha256, Self::HmacSha384, Self::HmacSha512];

    /// Length of a tag, in bytes.
    pub const fn tag_len(self) -> usize {
        match self {
            Self::HmacSha224 => 28,
            Self::HmacSha256 => 32,
            Self::HmacSha384 => 48,
            Self::HmacSha512 => 64,
        }
    }

    /// Length of a generated key, in bytes. Key and tag have equal length, and so equal strength.
    pub const fn key_len(self) -> usize {
        self.tag_len()
    }

    /// Generates [`Self::key_len`] bytes of key material.
    pub fn generate(self, entropy: &mut dyn Entropy) -> Secret {
        Secret::generate(self.key_len(), entropy)
    }

    fn algorithm(self) -> hmac::Algorithm {
        match self {
            Self::HmacSha224 => HMAC_SHA224,
            Self::HmacSha256 => HMAC_SHA256,
            Self::HmacSha384 => HMAC_SHA384,
            Self::HmacSha512 => HMAC_SHA512,
        }
    }
}

/// An HMAC key, ready for use. aws-lc holds and wipes the precomputed inner and outer hash states.
pub struct MacKey {
    algorithm: MacAlgorithm,
    key: hmac::Key,
}

impl MacKey {
    /// Prepares `key` for use. HMAC accepts keys of any length, so the caller must enforce limits.
    pub fn new(algorithm: MacAlgorithm, key: &Secret) -> Self {
        Self { algorithm, key: hmac::Key::new(algorithm.algorithm(), key.expose()) }
    }

    /// The HMAC variant of the key.
    pub fn algorithm(&self) -> MacAlgorithm {
        self.algorithm
    }

    /// Computes the tag of `message`, [`MacAlgorithm::tag_len`] bytes long.
    pub fn mac(&self, message: &[u8]) -> Vec<u8> {
        hmac::sign(&self.key, message).as_ref().to_vec()
    }

    /// Verifies the tag of `message` in constant time.
    ///
    /// # Errors
    /// [`BadMac`] if the tag is wrong or truncated.
    pub fn verify(&self, message: &[u8], tag: &[u8]) -> Result<(), BadMac> {
        hmac::verify(&self.key, message, tag).map_err(|_| BadMac)
    }
}

impl fmt::Debug for MacKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("MacKey").field("algorithm", &self.algorithm).finish_non_exhaustive()
    }
}

/// A tag does not match the key and the message.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("the MAC is not valid for this key and message")]
pub struct BadMac;
