//! ECDSA (FIPS 186-5) on the curves of [`ec`](crate::ec), by aws-lc-rs. Signatures are DER.
//!
//! aws-lc takes the randomness for keys and nonces directly from the operating system.

use std::fmt;

use aws_lc_rs::encoding::{AsBigEndian, AsDer};
use aws_lc_rs::rand::SystemRandom;
use aws_lc_rs::signature::{
    ECDSA_P256_SHA256_ASN1, ECDSA_P256_SHA256_ASN1_SIGNING, ECDSA_P256K1_SHA256_ASN1,
    ECDSA_P256K1_SHA256_ASN1_SIGNING, ECDSA_P384_SHA384_ASN1, ECDSA_P384_SHA384_ASN1_SIGNING,
    ECDSA_P521_SHA512_ASN1, ECDSA_P521_SHA512_ASN1_SIGNING, EcdsaKeyPair, EcdsaSigningAlgorithm,
    EcdsaVerificationAlgorithm, KeyPair, ParsedPublicKey,
};

use super::der;
use crate::ec::Curve;
use crate::keys::{GenerateError, KeyError, PAIRWISE_TEST_MESSAGE};
use crate::secret::Secret;
use crate::signature::{SignError, SigningInput, VerifyError, import_digest};

/// An ECDSA private key. The key material is held and wiped by aws-lc. Parsing is slow, so reuse
/// the key.
pub struct SigningKey {
    curve: Curve,
    pair: EcdsaKeyPair,
    public: VerifyingKey,
}

impl SigningKey {
    /// Generates and tests a key pair.
    ///
    /// # Errors
    /// [`GenerateError`] if the pairwise consistency test fails.
    pub fn generate(curve: Curve) -> Result<Self, GenerateError> {
        let failed = GenerateError { algorithm: curve.name() };
        let pair = EcdsaKeyPair::generate(signing(curve)).map_err(|_| failed)?;
        let key = Self::from_pair(curve, pair).map_err(|_| failed)?;
        key.check_pair().map_err(|_| failed)?;
        Ok(key)
    }

    /// Parses a PKCS#8 in DER. An embedded public point must match the private key.
    ///
    /// # Errors
    /// [`KeyError`] if the key is malformed or unsuitable.
    pub fn from_pkcs8(curve: Curve, pkcs8: &[u8]) -> Result<Self, KeyError> {
        der::private_key(pkcs8, curve.id())?;
        let pair = EcdsaKeyPair::from_pkcs8(signing(curve), pkcs8);
        Self::from_pair(curve, pair.map_err(|_| KeyError::Inconsistent)?)
    }

    fn from_pair(curve: Curve, pair: EcdsaKeyPair) -> Result<Self, KeyError> {
        let spki = pair.public_key().as_der().map_err(|_| KeyError::Inconsistent)?;
        let public = VerifyingKey::from_spki(curve, spki.as_ref())?;
        Ok(Self { curve, pair, public })
    }

    /// Encodes the key as PKCS#8 (version 1) DER. Both [`Self::from_pkcs8`] and
    /// [`ecdh::PrivateKey`](crate::ecdh::PrivateKey) accept the result.
    ///
    /// # Panics
    /// If memory runs out.
    pub fn to_pkcs8(&self) -> Secret {
        const ENCODABLE: &str = "a valid key can be encoded";
        // aws-lc writes a key in the form it was parsed from. Rebuild the key from scalar and
        // point, so the output always includes the public point.
        let private = self.pair.private_key().as_be_bytes().expect(ENCODABLE);
        let rebuilt = EcdsaKeyPair::from_private_key_and_public_key(
            signing(self.curve),
            private.as_ref(),
            self.pair.public_key().as_ref(),
        );
        let document = rebuilt.expect(ENCODABLE).to_pkcs8v1().expect(ENCODABLE);
        Secret::copy_from(document.as_ref())
    }

    /// Signs a message or digest. The nonce is random, so two signatures of a message differ.
    ///
    /// # Errors
    /// [`SignError::Digest`] if a digest has the wrong length for the curve's hash function.
    pub fn sign(&self, input: SigningInput<'_>) -> Result<Vec<u8>, SignError> {
        let signature = match input {
            SigningInput::Message(message) => self.pair.sign(&SystemRandom::new(), message),
            SigningInput::Digest(bytes) => {
                self.pair.sign_digest(&import_digest(self.curve.hash(), bytes)?)
            }
        };
        Ok(signature.map_err(|_| SignError::Failed)?.as_ref().to_vec())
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
        f.debug_struct("ecdsa::SigningKey").field("curve", &self.curve).finish_non_exhaustive()
    }
}

/// An ECDSA public key. Parsing is slow, so reuse the key.
pub struct VerifyingKey {
    curve: Curve,
    key: ParsedPublicKey,
}

impl VerifyingKey {
    /// Parses a SubjectPublicKeyInfo in DER. The point must be on `curve`.
    ///
    /// # Errors
    /// [`KeyError`] if the key is malformed or unsuitable.
    pub fn from_spki(curve: Curve, spki: &[u8]) -> Result<Self, KeyError> {
        der::public_key(spki, curve.id())?;
        let key = ParsedPublicKey::new(verification(curve), spki);
        Ok(Self { curve, key: key.map_err(|_| KeyError::Inconsistent)? })
    }

    /// The key as SubjectPublicKeyInfo DER, with an uncompressed point.
    ///
    /// # Panics
    /// If memory runs out.
    pub fn to_spki(&self) -> Vec<u8> {
        self.key.as_der().expect("a valid key can be encoded").as_ref().to_vec()
    }

    /// The coordinates x and y of the point, big-endian, each of [`Curve::field_len`] bytes.
    ///
    /// # Panics
    /// If memory runs out.
    pub fn coordinates(&self) -> (Vec<u8>, Vec<u8>) {
        // The encoding ends with the uncompressed point (SEC 1, 2.3.3).
        let spki = self.to_spki();
        let len = self.curve.field_len();
        let (x, y) = spki[spki.len() - 2 * len..].split_at(len);
        (x.to_vec(), y.to_vec())
    }

    /// The curve of the key.
    pub fn curve(&self) -> Curve {
        self.curve
    }

    /// Verifies `signature` over a message or digest.
    ///
    /// # Errors
    /// [`VerifyError::Digest`] if a digest has the wrong length for the curve's hash function;
    /// [`VerifyError::BadSignature`] if the signature does not match the key and the input.
    pub fn verify(&self, input: SigningInput<'_>, signature: &[u8]) -> Result<(), VerifyError> {
        let verified = match input {
            SigningInput::Message(message) => self.key.verify_sig(message, signature),
            SigningInput::Digest(bytes) => {
                self.key.verify_digest_sig(&import_digest(self.curve.hash(), bytes)?, signature)
            }
        };
        verified.map_err(|_| VerifyError::BadSignature)
    }
}

impl fmt::Debug for VerifyingKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ecdsa::VerifyingKey").field("curve", &self.curve).finish_non_exhaustive()
    }
}

fn signing(curve: Curve) -> &'static EcdsaSigningAlgorithm {
    match curve {
        Curve::P256 => &ECDSA_P256_SHA256_ASN1_SIGNING,
        Curve::P384 => &ECDSA_P384_SHA384_ASN1_SIGNING,
        Curve::P521 => &ECDSA_P521_SHA512_ASN1_SIGNING,
        Curve::Secp256k1 => &ECDSA_P256K1_SHA256_ASN1_SIGNING,
    }
}

fn verification(curve: Curve) -> &'static EcdsaVerificationAlgorithm {
    match curve {
        Curve::P256 => &ECDSA_P256_SHA256_ASN1,
        Curve::P384 => &ECDSA_P384_SHA384_ASN1,
        Curve::P521 => &ECDSA_P521_SHA512_ASN1,
        Curve::Secp256k1 => &ECDSA_P256K1_SHA256_ASN1,
    }
}
