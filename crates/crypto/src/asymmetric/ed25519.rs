//! Ed25519 signatures (RFC 8032), pure and prehashed, by aws-lc.
//!
//! A signing key is a 32-byte seed, which the caller stores or derives. This module adds no context
//! string, so every message must carry its own domain separation. A pure signature never verifies
//! as a prehashed signature, or vice versa.

#![expect(clippy::disallowed_methods, reason = "passes the seed to Ed25519")]

use std::fmt;

use aws_lc_rs::signature::{ED25519, Ed25519KeyPair, KeyPair, ParsedPublicKey};
use curve25519_dalek::edwards::CompressedEdwardsY;

use super::aws_lc;
use super::der::{self, AlgorithmId, OCTET_STRING, Reader};
use crate::digest::Hash;
use crate::entropy_trait::Entropy;
use crate::keys::{GenerateError, KeyError, PAIRWISE_TEST_MESSAGE};
use crate::secret::{Key, Secret};
use crate::signature::{DigestLengthError, SignError, SigningInput, VerifyError};

/// Length of a signature, in bytes.
pub const SIGNATURE_LEN: usize = 64;

/// `id-Ed25519` (RFC 8410).
const ED25519_ID: AlgorithmId = AlgorithmId { name: "Ed25519", der: b"\x06\x03\x2b\x65\x70" };

/// An Ed25519 private key. The expanded key is held and wiped by aws-lc.
pub struct SigningKey {
    seed: Key,
    pair: Ed25519KeyPair,
}

impl SigningKey {
    /// Expands `seed`, the "private key" of RFC 8032.
    pub fn from_seed(seed: &Key) -> Self {
        let pair = Ed25519KeyPair::from_seed_unchecked(seed.expose());
        let pair = pair.expect("any 32 bytes are a seed of Ed25519");
        Self { seed: seed.duplicate(), pair }
    }

    /// Generates and tests a key pair.
    ///
    /// # Errors
    /// [`GenerateError`] if the pairwise consistency test fails.
    pub fn generate(entropy: &mut dyn Entropy) -> Result<Self, GenerateError> {
        let key = Self::from_seed(&Key::generate(entropy));
        key.check_pair().map_err(|_| GenerateError { algorithm: ED25519_ID.name })?;
        Ok(key)
    }

    /// Parses a PKCS#8 in DER (RFC 8410). An embedded public key must match the seed.
    ///
    /// # Errors
    /// [`KeyError`] if the key is malformed or unsuitable.
    pub fn from_pkcs8(pkcs8: &[u8]) -> Result<Self, KeyError> {
        let mut key = Reader::new(der::private_key(pkcs8, &ED25519_ID)?);
        let seed = key.next(OCTET_STRING).filter(|_| key.is_empty());
        let seed = Key::from_slice(seed.ok_or(KeyError::Inconsistent)?);
        // aws-lc checks an embedded public key against the seed.
        Ed25519KeyPair::from_pkcs8(pkcs8).map_err(|_| KeyError::Inconsistent)?;
        Ok(Self::from_seed(&seed.map_err(|_| KeyError::Inconsistent)?))
    }

    /// Encodes the key as PKCS#8 (version 1) DER.
    pub fn to_pkcs8(&self) -> Secret {
        der::seed_pkcs8(&ED25519_ID, OCTET_STRING, self.seed.expose())
    }

    /// Signs `message`. The signature is deterministic.
    pub fn sign(&self, message: &[u8]) -> [u8; SIGNATURE_LEN] {
        let mut out = [0; SIGNATURE_LEN];
        out.copy_from_slice(self.pair.sign(message).as_ref());
        out
    }

    /// Signs a message or SHA-512 digest with Ed25519ph and an empty context.
    ///
    /// # Errors
    /// [`SignError::Digest`] if a digest is not 64 bytes long.
    pub fn sign_prehashed(
        &self,
        input: SigningInput<'_>,
    ) -> Result<[u8; SIGNATURE_LEN], SignError> {
        let public = self.verifying_key().0;
        let signature = aws_lc::ed25519ph_sign(self.seed.expose(), &public, &prehash(input)?);
        signature.ok_or(SignError::Failed)
    }

    /// Runs the pairwise consistency test. `generate` does so already; call it after an import too.
    ///
    /// # Errors
    /// [`KeyError::Inconsistent`] if a test signature does not verify.
    pub fn check_pair(&self) -> Result<(), KeyError> {
        let public = VerifyingKey::from_bytes(self.verifying_key().as_bytes());
        let public = public.map_err(|_| KeyError::Inconsistent)?;
        public
            .verify(PAIRWISE_TEST_MESSAGE, &self.sign(PAIRWISE_TEST_MESSAGE))
            .map_err(|_| KeyError::Inconsistent)
    }

    /// The matching public key.
    pub fn verifying_key(&self) -> VerifyingKey {
        let mut out = [0; 32];
        out.copy_from_slice(self.pair.public_key().as_ref());
        VerifyingKey(out)
    }
}

impl fmt::Debug for SigningKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("SigningKey")
            .field("verifying_key", &self.verifying_key())
            .finish_non_exhaustive()
    }
}

/// An Ed25519 public key. Points of small order are rejected, because a single signature can be
/// valid for many messages under such a key.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
pub struct VerifyingKey([u8; 32]);

impl VerifyingKey {
    /// Parses a raw public key from the wire or from a record.
    ///
    /// # Errors
    /// [`VerifyingKeyError`] if the bytes are not a curve point, or the point has small order.
    pub fn from_bytes(bytes: &[u8]) -> Result<Self, VerifyingKeyError> {
        let bytes: [u8; 32] =
            bytes.try_into().map_err(|_| VerifyingKeyError::Length { found: bytes.len() })?;
        let point = CompressedEdwardsY(bytes).decompress().ok_or(VerifyingKeyError::NotAPoint)?;
        if point.is_small_order() {
            return Err(VerifyingKeyError::SmallOrder);
        }
        Ok(Self(bytes))
    }

    /// Parses a SubjectPublicKeyInfo in DER (RFC 8410).
    ///
    /// # Errors
    /// [`KeyError`] if the key is malformed or unsuitable.
    pub fn from_spki(spki: &[u8]) -> Result<Self, KeyError> {
        let bytes = der::public_key(spki, &ED25519_ID)?;
        Self::from_bytes(bytes).map_err(|_| KeyError::Inconsistent)
    }

    /// The key as SubjectPublicKeyInfo DER.
    pub fn to_spki(&self) -> Vec<u8> {
        der::spki(&ED25519_ID, &self.0)
    }

    /// The raw public key.
    pub fn as_bytes(&self) -> &[u8; 32] {
        &self.0
    }

    /// Verifies `signature` over `message`.
    ///
    /// # Errors
    /// [`BadSignature`] if the signature does not match the key and the message.
    pub fn verify(&self, message: &[u8], signature: &[u8]) -> Result<(), BadSignature> {
        ParsedPublicKey::new(&ED25519, self.0)
            .map_err(|_| BadSignature)?
            .verify_sig(message, signature)
            .map_err(|_| BadSignature)
    }

    /// Verifies an Ed25519ph `signature` with an empty context over a message or SHA-512 digest.
    ///
    /// # Errors
    /// [`VerifyError::Digest`] if a digest is not 64 bytes long; [`VerifyError::BadSignature`] if
    /// the signature does not match the key and the input.
    pub fn verify_prehashed(
        &self,
        input: SigningInput<'_>,
        signature: &[u8],
    ) -> Result<(), VerifyError> {
        let digest = prehash(input)?;
        let signature = signature.try_into().map_err(|_| VerifyError::BadSignature)?;
        let is_valid = aws_lc::ed25519ph_verify(&self.0, &digest, signature);
        if is_valid { Ok(()) } else { Err(VerifyError::BadSignature) }
    }
}

impl fmt::Debug for VerifyingKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("VerifyingKey(")?;
        self.0.iter().try_for_each(|byte| write!(f, "{byte:02x}"))?;
        f.write_str(")")
    }
}

/// The SHA-512 digest that Ed25519ph signs in place of the message.
fn prehash(input: SigningInput<'_>) -> Result<[u8; 64], DigestLengthError> {
    let digest = match input {
        SigningInput::Message(message) => Hash::Sha512.digest(message),
        SigningInput::Digest(bytes) => bytes.to_vec(),
    };
    let found = digest.len();
    digest.try_into().map_err(|_| DigestLengthError { expected: 64, found })
}

/// Why a raw Ed25519 public key was rejected.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum VerifyingKeyError {
    /// The key is not 32 bytes long.
    #[error("an Ed25519 public key must have 32 bytes, not {found}")]
    Length {
        /// The actual length, in bytes.
        found: usize,
    },
    /// No point of the curve has this encoding.
    #[error("the Ed25519 public key is not a point on the curve")]
    NotAPoint,
    /// The key is among the eight points of small order. Honest key generation never yields these
    /// points.
    #[error("the public key is a point of small order; ask its owner for a valid key")]
    SmallOrder,
}

/// A signature does not match the key and the message.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("the signature is not valid for this key and message")]
pub struct BadSignature;
