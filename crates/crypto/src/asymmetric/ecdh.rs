//! ECDH (NIST SP 800-56A, 5.7.1.2) on P-256, P-384 and P-521, by aws-lc-rs.
//!
//! The result is the raw shared secret (the x coordinate), which must go through a key derivation
//! function before use. Keys are encoded like [`ecdsa`](crate::ecdsa) keys.

use std::fmt;

use aws_lc_rs::agreement::{
    self, Algorithm, ECDH_P256, ECDH_P384, ECDH_P521, ParsedPublicKey, UnparsedPublicKey, agree,
};
use aws_lc_rs::encoding::{AsBigEndian, AsDer, EcPrivateKeyBin, Pkcs8V1Der, PublicKeyX509Der};

use super::der;
use crate::ec::Curve;
use crate::keys::{GenerateError, KeyError};
use crate::secret::Secret;

/// An ECDH private key. The key material is held and wiped by aws-lc. Parsing is slow, so reuse the
/// key.
pub struct PrivateKey {
    curve: Curve,
    key: agreement::PrivateKey,
    public: PublicKey,
}

impl PrivateKey {
    /// Generates and tests a key pair. aws-lc takes the randomness from the operating system.
    ///
    /// # Errors
    /// [`GenerateError`] if the pairwise consistency test fails, or the curve is not supported for
    /// key agreement.
    pub fn generate(curve: Curve) -> Result<Self, GenerateError> {
        let failed = GenerateError { algorithm: curve.name() };
        let algorithm = algorithm(curve).map_err(|_| failed)?;
        let key = agreement::PrivateKey::generate(algorithm).map_err(|_| failed)?;
        let key = Self::from_key(curve, key).map_err(|_| failed)?;
        key.check_pair().map_err(|_| failed)?;
        Ok(key)
    }

    /// Parses a PKCS#8 in DER. An embedded public point must match the private key.
    ///
    /// # Errors
    /// [`KeyError`] if the key is malformed or unsuitable.
    pub fn from_pkcs8(curve: Curve, pkcs8: &[u8]) -> Result<Self, KeyError> {
        let algorithm = algorithm(curve)?;
        der::private_key(pkcs8, curve.id())?;
        let key = agreement::PrivateKey::from_private_key_der(algorithm, pkcs8);
        Self::from_key(curve, key.map_err(|_| KeyError::Inconsistent)?)
    }

    fn from_key(curve: Curve, key: agreement::PrivateKey) -> Result<Self, KeyError> {
        let public = key.compute_public_key().map_err(|_| KeyError::Inconsistent)?;
        let spki: PublicKeyX509Der<'_> = public.as_der().map_err(|_| KeyError::Inconsistent)?;
        let public = PublicKey::from_spki(curve, spki.as_ref())?;
        Ok(Self { curve, key, public })
    }

    /// Encodes the key as PKCS#8 (version 1) DER, exactly like
    /// [`ecdsa::SigningKey`](crate::ecdsa::SigningKey).
    ///
    /// # Panics
    /// If memory runs out.
    pub fn to_pkcs8(&self) -> Secret {
        const ENCODABLE: &str = "a valid key can be encoded";
        // aws-lc writes a key in the form it was parsed from. Rebuild the key from the scalar, so
        // the output always includes the public point.
        let private: EcPrivateKeyBin<'_> = self.key.as_be_bytes().expect(ENCODABLE);
        let algorithm = algorithm(self.curve).expect(ENCODABLE);
        let rebuilt = agreement::PrivateKey::from_private_key(algorithm, private.as_ref());
        let rebuilt = rebuilt.expect(ENCODABLE);
        let der: Pkcs8V1Der<'_> = rebuilt.as_der().expect(ENCODABLE);
        Secret::copy_from(der.as_ref())
    }

    /// Computes the secret shared with `peer`, [`Curve::field_len`] bytes long.
    ///
    /// # Errors
    /// [`AgreementError`] if `peer` is on a different curve.
    pub fn agree(&self, peer: &PublicKey) -> Result<Secret, AgreementError> {
        let secret = |shared: &[u8]| Ok(Secret::copy_from(shared));
        agree(&self.key, peer.key.clone(), AgreementError, secret)
    }

    /// The matching public key.
    pub fn public(&self) -> &PublicKey {
        &self.public
    }

    /// Runs the pairwise consistency test. `generate` does so already; call it after an import too.
    ///
    /// # Errors
    /// [`KeyError::Inconsistent`] if an agreement with an ephemeral key gives the two sides
    /// different secrets.
    pub fn check_pair(&self) -> Result<(), KeyError> {
        let other = agreement::PrivateKey::generate(algorithm(self.curve)?);
        let other = Self::from_key(self.curve, other.map_err(|_| KeyError::Inconsistent)?)?;
        let ours = self.agree(&other.public).map_err(|_| KeyError::Inconsistent)?;
        let theirs = other.agree(&self.public).map_err(|_| KeyError::Inconsistent)?;
        if ours.ct_eq_secret(&theirs) { Ok(()) } else { Err(KeyError::Inconsistent) }
    }
}

impl fmt::Debug for PrivateKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ecdh::PrivateKey").field("curve", &self.curve).finish_non_exhaustive()
    }
}

/// An ECDH public key: any point on the curve except the point at infinity.
pub struct PublicKey {
    curve: Curve,
    key: ParsedPublicKey,
    spki: Vec<u8>,
}

impl PublicKey {
    /// Parses a SubjectPublicKeyInfo in DER. The point must be on `curve`.
    ///
    /// # Errors
    /// [`KeyError`] if the key is malformed or unsuitable.
    pub fn from_spki(curve: Curve, spki: &[u8]) -> Result<Self, KeyError> {
        let algorithm = algorithm(curve)?;
        der::public_key(spki, curve.id())?;
        let key = ParsedPublicKey::try_from(UnparsedPublicKey::new(algorithm, spki));
        let key = key.map_err(|_| KeyError::Inconsistent)?;
        Ok(Self { curve, key, spki: spki.to_vec() })
    }

    /// The SubjectPublicKeyInfo DER that the key was parsed from.
    pub fn spki(&self) -> &[u8] {
        &self.spki
    }

    /// The curve of the key.
    pub fn curve(&self) -> Curve {
        self.curve
    }
}

impl fmt::Debug for PublicKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ecdh::PublicKey").field("curve", &self.curve).finish_non_exhaustive()
    }
}

/// Key agreement failed because the peer's key is on a different curve.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("key agreement failed: the public key must be on the curve of the private key")]
pub struct AgreementError;

fn algorithm(curve: Curve) -> Result<&'static Algorithm, KeyError> {
    match curve {
        Curve::P256 => Ok(&ECDH_P256),
        Curve::P384 => Ok(&ECDH_P384),
        Curve::P521 => Ok(&ECDH_P521),
        Curve::Secp256k1 => Err(KeyError::NotForAgreement { curve: curve.name() }),
    }
}
