//! ML-DSA (FIPS 204), hedged and with an empty context, by aws-lc-rs.
//!
//! A private key is a 32-byte seed. Memory also holds the expanded key, but PKCS#8 holds only the
//! seed (the seed form of RFC 9881). aws-lc supplies the randomness for hedging.
//!
//! µ is the 64-byte hash of the public key and the message that ML-DSA signs internally. A caller
//! may compute µ and pass µ in place of the message (*external µ*).

#![expect(clippy::disallowed_methods, reason = "passes the seed to ML-DSA")]

use std::fmt;
use std::sync::OnceLock;

use aws_lc_rs::signature::{
    KeyPair, ML_DSA_44, ML_DSA_44_SIGNING, ML_DSA_65, ML_DSA_65_SIGNING, ML_DSA_87,
    ML_DSA_87_SIGNING, ParsedPublicKey, PqdsaKeyPair, PqdsaSigningAlgorithm,
    PqdsaVerificationAlgorithm,
};

pub use super::aws_lc::MU_LEN;
use super::aws_lc::{MuKey, Nid};
use super::der::{self, AlgorithmId, SEED};
use crate::entropy_trait::Entropy;
use crate::keys::{GenerateError, KeyError, PAIRWISE_TEST_MESSAGE};
use crate::secret::{Key, Secret};
use crate::signature::{DigestLengthError, SignError, SigningInput, VerifyError};

/// A parameter set.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Parameters {
    /// ML-DSA-44.
    MlDsa44,
    /// ML-DSA-65.
    MlDsa65,
    /// ML-DSA-87.
    MlDsa87,
}

impl Parameters {
    /// All parameter sets.
    pub const ALL: [Self; 3] = [Self::MlDsa44, Self::MlDsa65, Self::MlDsa87];

    /// The name for error messages.
    pub const fn name(self) -> &'static str {
        self.id().name
    }

    /// Length of a signature, in bytes.
    pub fn signature_len(self) -> usize {
        self.signing().signature_len()
    }

    const fn id(self) -> &'static AlgorithmId {
        match self {
            Self::MlDsa44 => &AlgorithmId {
                name: "ML-DSA-44",
                der: b"\x06\x09\x60\x86\x48\x01\x65\x03\x04\x03\x11",
            },
            Self::MlDsa65 => &AlgorithmId {
                name: "ML-DSA-65",
                der: b"\x06\x09\x60\x86\x48\x01\x65\x03\x04\x03\x12",
            },
            Self::MlDsa87 => &AlgorithmId {
                name: "ML-DSA-87",
                der: b"\x06\x09\x60\x86\x48\x01\x65\x03\x04\x03\x13",
            },
        }
    }

    fn signing(self) -> &'static PqdsaSigningAlgorithm {
        match self {
            Self::MlDsa44 => &ML_DSA_44_SIGNING,
            Self::MlDsa65 => &ML_DSA_65_SIGNING,
            Self::MlDsa87 => &ML_DSA_87_SIGNING,
        }
    }

    fn verification(self) -> &'static PqdsaVerificationAlgorithm {
        match self {
            Self::MlDsa44 => &ML_DSA_44,
            Self::MlDsa65 => &ML_DSA_65,
            Self::MlDsa87 => &ML_DSA_87,
        }
    }

    fn nid(self) -> Nid {
        match self {
            Self::MlDsa44 => Nid::ML_DSA_44,
            Self::MlDsa65 => Nid::ML_DSA_65,
            Self::MlDsa87 => Nid::ML_DSA_87,
        }
    }
}

/// An ML-DSA private key. The expanded key is held and wiped by aws-lc. Parsing is slow, so reuse
/// the key.
pub struct SigningKey {
    parameters: Parameters,
    seed: Key,
    pair: PqdsaKeyPair,
    /// The key object for an external µ, created on first use.
    mu: OnceLock<Option<MuKey>>,
    public: VerifyingKey,
}

impl SigningKey {
    /// Generates and tests a key pair.
    ///
    /// # Errors
    /// [`GenerateError`] if the pairwise consistency test fails.
    pub fn generate(
        parameters: Parameters,
        entropy: &mut dyn Entropy,
    ) -> Result<Self, GenerateError> {
        let failed = GenerateError { algorithm: parameters.name() };
        let key = Self::from_seed(parameters, Key::generate(entropy)).map_err(|_| failed)?;
        key.check_pair().map_err(|_| failed)?;
        Ok(key)
    }

    /// Expands `seed` (ξ in FIPS 204).
    ///
    /// # Errors
    /// [`KeyError::Inconsistent`] if aws-lc fails. The only known cause is lack of memory.
    pub fn from_seed(parameters: Parameters, seed: Key) -> Result<Self, KeyError> {
        let pair = PqdsaKeyPair::from_seed(parameters.signing(), seed.expose());
        let pair = pair.map_err(|_| KeyError::Inconsistent)?;
        let public = VerifyingKey::from_raw(parameters, pair.public_key().as_ref())?;
        Ok(Self { parameters, seed, pair, mu: OnceLock::new(), public })
    }

    /// Parses a PKCS#8 in DER, in the `seed` or `both` form of RFC 9881. An embedded expanded key
    /// must match the seed.
    ///
    /// # Errors
    /// [`KeyError`] if the key is malformed or unsuitable. An expanded key without a seed gives
    /// [`KeyError::NoSeed`].
    pub fn from_pkcs8(parameters: Parameters, pkcs8: &[u8]) -> Result<Self, KeyError> {
        let (seed, _) = der::seed_and_expanded(der::private_key(pkcs8, parameters.id())?)?;
        let seed = Key::from_slice(seed).map_err(|_| KeyError::Inconsistent)?;
        PqdsaKeyPair::from_pkcs8(parameters.signing(), pkcs8)
            .map_err(|_| KeyError::Inconsistent)?;
        Self::from_seed(parameters, seed)
    }

    /// Encodes the key as PKCS#8 (version 1) DER, in the seed form.
    pub fn to_pkcs8(&self) -> Secret {
        der::seed_pkcs8(self.parameters.id(), SEED, self.seed.expose())
    }

    /// Signs a message, or a µ computed by the caller.
    ///
    /// # Errors
    /// [`SignError::Digest`] if µ is not [`MU_LEN`] bytes long.
    pub fn sign(&self, input: SigningInput<'_>) -> Result<Vec<u8>, SignError> {
        let len = self.parameters.signature_len();
        match input {
            SigningInput::Message(message) => {
                let mut signature = vec![0; len];
                let signed = self.pair.sign(message, &mut signature);
                signed.map_err(|_| SignError::Failed)?;
                Ok(signature)
            }
            SigningInput::Digest(bytes) => {
                let mu = mu(bytes)?;
                let parse = || MuKey::private(self.parameters.nid(), self.seed.expose());
                let key = self.mu.get_or_init(parse).as_ref().ok_or(SignError::Failed)?;
                key.sign(mu, len).ok_or(SignError::Failed)
            }
        }
    }

    /// The matching public key.
    pub fn public(&self) -> &VerifyingKey {
        &self.public
    }

    /// Runs the pairwise consistency test. `generate` does so already; call it after an import too.
    ///
    /// # Errors
    /// [`KeyError::Inconsistent`] if a test signature does not verify.
    pub fn check_pair(&self) -> Result<(), KeyError> {
        let input = SigningInput::Message(PAIRWISE_TEST_MESSAGE);
        let signature = self.sign(input).map_err(|_| KeyError::Inconsistent)?;
        self.public.verify(input, &signature).map_err(|_| KeyError::Inconsistent)
    }
}

impl fmt::Debug for SigningKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ml_dsa::SigningKey")
            .field("parameters", &self.parameters)
            .finish_non_exhaustive()
    }
}

/// An ML-DSA public key. Parsing is slow, so reuse the key.
pub struct VerifyingKey {
    parameters: Parameters,
    raw: Vec<u8>,
    key: ParsedPublicKey,
    /// The key object for an external µ, created on first use.
    mu: OnceLock<Option<MuKey>>,
}

impl VerifyingKey {
    /// Parses a SubjectPublicKeyInfo in DER.
    ///
    /// # Errors
    /// [`KeyError`] if the key is malformed or unsuitable.
    pub fn from_spki(parameters: Parameters, spki: &[u8]) -> Result<Self, KeyError> {
        Self::from_raw(parameters, der::public_key(spki, parameters.id())?)
    }

    fn from_raw(parameters: Parameters, raw: &[u8]) -> Result<Self, KeyError> {
        if raw.len() != parameters.signing().public_key_len() {
            return Err(KeyError::Inconsistent);
        }
        let key = ParsedPublicKey::new(parameters.verification(), raw);
        let key = key.map_err(|_| KeyError::Inconsistent)?;
        Ok(Self { parameters, raw: raw.to_vec(), key, mu: OnceLock::new() })
    }

    /// The key as SubjectPublicKeyInfo DER.
    pub fn to_spki(&self) -> Vec<u8> {
        der::spki(self.parameters.id(), &self.raw)
    }

    /// The parameter set of the key.
    pub fn parameters(&self) -> Parameters {
        self.parameters
    }

    /// Verifies `signature` over a message or a µ.
    ///
    /// # Errors
    /// [`VerifyError::Digest`] if µ is not [`MU_LEN`] bytes long; [`VerifyError::BadSignature`] if
    /// the signature does not match the key and the input.
    pub fn verify(&self, input: SigningInput<'_>, signature: &[u8]) -> Result<(), VerifyError> {
        let is_valid = match input {
            SigningInput::Message(message) => self.key.verify_sig(message, signature).is_ok(),
            SigningInput::Digest(bytes) => {
                let mu = mu(bytes)?;
                let parse = || MuKey::public(self.parameters.nid(), &self.raw);
                let key = self.mu.get_or_init(parse).as_ref();
                key.is_some_and(|key| key.verify(mu, signature))
            }
        };
        if is_valid { Ok(()) } else { Err(VerifyError::BadSignature) }
    }
}

impl fmt::Debug for VerifyingKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ml_dsa::VerifyingKey")
            .field("parameters", &self.parameters)
            .finish_non_exhaustive()
    }
}

fn mu(bytes: &[u8]) -> Result<&[u8; MU_LEN], DigestLengthError> {
    bytes.try_into().map_err(|_| DigestLengthError { expected: MU_LEN, found: bytes.len() })
}
