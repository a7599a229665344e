//! ML-KEM (FIPS 203), by aws-lc-rs.
//!
//! A private key is a 64-byte seed (d ‖ z). Memory also holds the expanded key, but PKCS#8 holds
//! only the seed (the seed form of RFC 9935). aws-lc supplies the randomness for encapsulation.

#![expect(clippy::disallowed_methods, reason = "passes the seed to ML-KEM")]

use std::fmt;

use aws_lc_rs::kem::{self, Algorithm, AlgorithmId as KemId, ML_KEM_512, ML_KEM_768, ML_KEM_1024};

use super::aws_lc::{Nid, expand_ml_kem};
use super::der::{self, AlgorithmId, SEED};
use crate::entropy_trait::Entropy;
use crate::keys::{GenerateError, KeyError};
use crate::secret::Secret;

/// Length of a seed, in bytes.
pub const SEED_LEN: usize = 64;
/// Length of a shared secret, in bytes.
pub const SHARED_SECRET_LEN: usize = 32;

/// A parameter set.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Parameters {
    /// ML-KEM-512.
    MlKem512,
    /// ML-KEM-768.
    MlKem768,
    /// ML-KEM-1024.
    MlKem1024,
}

impl Parameters {
    /// All parameter sets.
    pub const ALL: [Self; 3] = [Self::MlKem512, Self::MlKem768, Self::MlKem1024];

    /// The name for error messages.
    pub const fn name(self) -> &'static str {
        self.id().name
    }

    /// Length of a ciphertext, in bytes.
    pub const fn ciphertext_len(self) -> usize {
        match self {
            Self::MlKem512 => 768,
            Self::MlKem768 => 1088,
            Self::MlKem1024 => 1568,
        }
    }

    const fn public_len(self) -> usize {
        match self {
            Self::MlKem512 => 800,
            Self::MlKem768 => 1184,
            Self::MlKem1024 => 1568,
        }
    }

    /// Length of the expanded private key, in bytes.
    const fn private_len(self) -> usize {
        match self {
            Self::MlKem512 => 1632,
            Self::MlKem768 => 2400,
            Self::MlKem1024 => 3168,
        }
    }

    const fn id(self) -> &'static AlgorithmId {
        match self {
            Self::MlKem512 => &AlgorithmId {
                name: "ML-KEM-512",
                der: b"\x06\x09\x60\x86\x48\x01\x65\x03\x04\x04\x01",
            },
            Self::MlKem768 => &AlgorithmId {
                name: "ML-KEM-768",
                der: b"\x06\x09\x60\x86\x48\x01\x65\x03\x04\x04\x02",
            },
            Self::MlKem1024 => &AlgorithmId {
                name: "ML-KEM-1024",
                der: b"\x06\x09\x60\x86\x48\x01\x65\x03\x04\x04\x03",
            },
        }
    }

    fn algorithm(self) -> &'static Algorithm<KemId> {
        match self {
            Self::MlKem512 => &ML_KEM_512,
            Self::MlKem768 => &ML_KEM_768,
            Self::MlKem1024 => &ML_KEM_1024,
        }
    }

    fn nid(self) -> Nid {
        match self {
            Self::MlKem512 => Nid::ML_KEM_512,
            Self::MlKem768 => Nid::ML_KEM_768,
            Self::MlKem1024 => Nid::ML_KEM_1024,
        }
    }
}

/// An ML-KEM private key. The expanded key is held and wiped by aws-lc. Parsing is slow, so reuse
/// the key.
pub struct DecapsulationKey {
    parameters: Parameters,
    seed: Secret,
    key: kem::DecapsulationKey,
    public: EncapsulationKey,
}

impl DecapsulationKey {
    /// Generates and tests a key pair.
    ///
    /// # Errors
    /// [`GenerateError`] if the pairwise consistency test fails.
    pub fn generate(
        parameters: Parameters,
        entropy: &mut dyn Entropy,
    ) -> Result<Self, GenerateError> {
        let failed = GenerateError { algorithm: parameters.name() };
        let mut seed = Secret::zeroed(SEED_LEN);
        entropy.fill(seed.expose_mut());
        let key = Self::from_seed(parameters, seed).map_err(|_| failed)?;
        key.check_pair().map_err(|_| failed)?;
        Ok(key)
    }

    /// Expands `seed` (d ‖ z).
    ///
    /// # Errors
    /// [`KeyError::Inconsistent`] if the seed is not [`SEED_LEN`] bytes long.
    pub fn from_seed(parameters: Parameters, seed: Secret) -> Result<Self, KeyError> {
        Self::expand(parameters, seed, None)
    }

    /// Expands `seed`, and compares the result with the `expected` expanded key.
    fn expand(
        parameters: Parameters,
        seed: Secret,
        expected: Option<&[u8]>,
    ) -> Result<Self, KeyError> {
        if seed.len() != SEED_LEN {
            return Err(KeyError::Inconsistent);
        }
        let pkcs8 = der::seed_pkcs8(parameters.id(), SEED, seed.expose());
        let (public_len, private_len) = (parameters.public_len(), parameters.private_len());
        let expanded = expand_ml_kem(parameters.nid(), pkcs8.expose(), public_len, private_len);
        let (public, private) = expanded.ok_or(KeyError::Inconsistent)?;
        if expected.is_some_and(|expected| !private.ct_eq(expected)) {
            return Err(KeyError::Inconsistent);
        }
        let key = kem::DecapsulationKey::new(parameters.algorithm(), private.expose());
        let key = key.map_err(|_| KeyError::Inconsistent)?;
        Ok(Self { parameters, seed, key, public: EncapsulationKey::from_raw(parameters, &public)? })
    }

    /// Parses a PKCS#8 in DER, in the `seed` or `both` form of RFC 9935. An embedded expanded key
    /// must match the seed.
    ///
    /// # Errors
    /// [`KeyError`] if the key is malformed or unsuitable. An expanded key without a seed gives
    /// [`KeyError::NoSeed`].
    pub fn from_pkcs8(parameters: Parameters, pkcs8: &[u8]) -> Result<Self, KeyError> {
        let (seed, expanded) = der::seed_and_expanded(der::private_key(pkcs8, parameters.id())?)?;
        Self::expand(parameters, Secret::copy_from(seed), expanded)
    }

    /// Encodes the key as PKCS#8 (version 1) DER, in the seed form.
    pub fn to_pkcs8(&self) -> Secret {
        der::seed_pkcs8(self.parameters.id(), SEED, self.seed.expose())
    }

    /// Recovers the shared secret, [`SHARED_SECRET_LEN`] bytes long.
    ///
    /// A modified ciphertext, or a ciphertext for a different key, yields an unrelated secret and
    /// no error (implicit rejection). The mismatch shows only when the secret is used.
    ///
    /// # Errors
    /// [`DecapsulateError`] if the ciphertext has the wrong length for the parameter set.
    pub fn decapsulate(&self, ciphertext: &[u8]) -> Result<Secret, DecapsulateError> {
        if ciphertext.len() != self.parameters.ciphertext_len() {
            return Err(DecapsulateError);
        }
        let shared = self.key.decapsulate(ciphertext.into()).map_err(|_| DecapsulateError)?;
        Ok(Secret::copy_from(shared.as_ref()))
    }

    /// The matching public key.
    pub fn public(&self) -> &EncapsulationKey {
        &self.public
    }

    /// Runs the pairwise consistency test. `generate` does so already; call it after an import too.
    ///
    /// # Errors
    /// [`KeyError::Inconsistent`] if encapsulation and decapsulation give different secrets.
    pub fn check_pair(&self) -> Result<(), KeyError> {
        let sent = self.public.encapsulate().map_err(|_| KeyError::Inconsistent)?;
        let received = self.decapsulate(&sent.ciphertext).map_err(|_| KeyError::Inconsistent)?;
        if received.ct_eq_secret(&sent.shared_secret) {
            Ok(())
        } else {
            Err(KeyError::Inconsistent)
        }
    }
}

impl fmt::Debug for DecapsulationKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ml_kem::DecapsulationKey")
            .field("parameters", &self.parameters)
            .finish_non_exhaustive()
    }
}

/// An ML-KEM public key. Parsing is slow, so reuse the key.
pub struct EncapsulationKey {
    parameters: Parameters,
    raw: Vec<u8>,
    key: kem::EncapsulationKey,
}

/// The result of [`EncapsulationKey::encapsulate`].
#[derive(Debug)]
pub struct Encapsulation {
    /// The ciphertext to send to the owner of the private key.
    pub ciphertext: Vec<u8>,
    /// The secret that the sender keeps, [`SHARED_SECRET_LEN`] bytes long.
    pub shared_secret: Secret,
}

impl EncapsulationKey {
    /// Parses a SubjectPublicKeyInfo in DER. Coefficients must be reduced (FIPS 203, 7.2).
    ///
    /// # Errors
    /// [`KeyError`] if the key is malformed or unsuitable.
    pub fn from_spki(parameters: Parameters, spki: &[u8]) -> Result<Self, KeyError> {
        Self::from_raw(parameters, der::public_key(spki, parameters.id())?)
    }

    fn from_raw(parameters: Parameters, raw: &[u8]) -> Result<Self, KeyError> {
        let key = kem::EncapsulationKey::new(parameters.algorithm(), raw);
        let key = key.map_err(|_| KeyError::Inconsistent)?;
        let key = Self { parameters, raw: raw.to_vec(), key };
        // aws-lc checks the coefficients only during encapsulation.
        key.encapsulate().map_err(|_| KeyError::Inconsistent)?;
        Ok(key)
    }

    /// The key as SubjectPublicKeyInfo DER.
    pub fn to_spki(&self) -> Vec<u8> {
        der::spki(self.parameters.id(), &self.raw)
    }

    /// The parameter set of the key.
    pub fn parameters(&self) -> Parameters {
        self.parameters
    }

    /// Generates a shared secret and the matching ciphertext.
    ///
    /// # Errors
    /// [`EncapsulateError`] if aws-lc fails. The only known cause is lack of memory.
    pub fn encapsulate(&self) -> Result<Encapsulation, EncapsulateError> {
        let (ciphertext, shared_secret) = self.key.encapsulate().map_err(|_| EncapsulateError)?;
        Ok(Encapsulation {
            ciphertext: ciphertext.as_ref().to_vec(),
            shared_secret: Secret::copy_from(shared_secret.as_ref()),
        })
    }
}

impl fmt::Debug for EncapsulationKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ml_kem::EncapsulationKey")
            .field("parameters", &self.parameters)
            .finish_non_exhaustive()
    }
}

/// Encapsulation failed inside aws-lc.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("ML-KEM encapsulation failed")]
pub struct EncapsulateError;

/// The ciphertext does not fit the parameter set of the key.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("the ciphertext does not fit the key's ML-KEM parameter set")]
pub struct DecapsulateError;
