//! The public half of a pair, read from the token's public object.

#![expect(clippy::disallowed_methods, reason = "verifies a token's trial signatures")]

use conclave_crypto::ec::Curve;
use conclave_crypto::rsa::{self, Padding, Scheme, Size};
use conclave_crypto::{Hash, SigningInput, ecdsa, ed25519, spki};
use cryptoki::object::{Attribute, AttributeType, KeyType, ObjectHandle};
use cryptoki::session::Session;

use super::error::StoreError;
use super::signing::{Operation, sign};

/// Its signature never leaves the process, and is no certificate or token.
const TRIAL_MESSAGE: &[u8] = b"conclave/hsm-trial/v1";
const OCTET_STRING: u8 = 0x04;
/// The longest tag and length of a point in DER.
const POINT_HEADER_LEN_MAX: usize = 3;

/// The algorithm and size of a pair.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[expect(missing_docs, reason = "the names of the algorithms")]
pub enum PairKind {
    Rsa(Size),
    Ecdsa(Curve),
    Ed25519,
}

impl PairKind {
    /// The kind of the key in a SubjectPublicKeyInfo. `None` if no store supports it.
    pub fn of_spki(spki: &[u8]) -> Option<Self> {
        if let Ok(key) = rsa::VerifyingKey::from_spki(spki) {
            return Some(Self::Rsa(key.size()));
        }
        let is_on = |curve: &Curve| ecdsa::VerifyingKey::from_spki(*curve, spki).is_ok();
        let ecdsa = Curve::ALL.into_iter().find(is_on).map(Self::Ecdsa);
        ecdsa.or_else(|| ed25519::VerifyingKey::from_spki(spki).is_ok().then_some(Self::Ed25519))
    }
}

pub(super) enum PublicKey {
    Rsa(Box<rsa::VerifyingKey>),
    Ecdsa(ecdsa::VerifyingKey),
    Ed25519(ed25519::VerifyingKey),
}

impl PublicKey {
    pub(super) fn read(session: &Session, handle: ObjectHandle) -> Result<Self, StoreError> {
        let read = |wanted: &[AttributeType]| session.get_attributes(handle, wanted);
        let key = match read(&[AttributeType::KeyType])?.pop() {
            Some(Attribute::KeyType(KeyType::RSA)) => {
                Self::of_rsa(&read(&[AttributeType::Modulus, AttributeType::PublicExponent])?)
            }
            Some(Attribute::KeyType(KeyType::EC)) => {
                Self::of_ec(&read(&[AttributeType::EcParams, AttributeType::EcPoint])?)
            }
            Some(Attribute::KeyType(KeyType::EC_EDWARDS)) => {
                Self::of_edwards(&read(&[AttributeType::EcPoint])?)
            }
            _ => None,
        };
        key.ok_or_else(|| StoreError::unusable(
            "the pair is none of RSA with 2048, 3072 or 4096 bits, P-256, P-384, P-521, secp256k1 and Ed25519",
        ))
    }

    pub(super) fn to_spki(&self) -> Vec<u8> {
        match self {
            Self::Rsa(key) => key.spki().to_vec(),
            Self::Ecdsa(key) => key.to_spki(),
            Self::Ed25519(key) => key.to_spki(),
        }
    }

    /// Whether `private` makes signatures that this key verifies. A label or an id proves nothing.
    pub(super) fn belongs_to(
        &self,
        session: &Session,
        private: ObjectHandle,
    ) -> Result<bool, StoreError> {
        let message = SigningInput::Message(TRIAL_MESSAGE);
        match self {
            Self::Rsa(key) => {
                let digest = Hash::Sha256.digest(TRIAL_MESSAGE);
                let verifies = |padding| {
                    let scheme = Scheme { padding, hash: Hash::Sha256 };
                    let signature = sign(session, private, Operation::Rsa(scheme, &digest))?;
                    Ok(key.verify(scheme, message, signature.expose()).is_ok())
                };
                // A token's policy may allow only one padding.
                match verifies(Padding::Pkcs1v15) {
                    Err(StoreError::Unusable(_)) => verifies(Padding::Pss),
                    other => other,
                }
            }
            Self::Ecdsa(key) => {
                let digest = key.curve().hash().digest(TRIAL_MESSAGE);
                let signature = sign(session, private, Operation::Ecdsa(&digest))?;
                Ok(key.verify(message, signature.expose()).is_ok())
            }
            Self::Ed25519(key) => {
                let signature = sign(session, private, Operation::Ed25519(TRIAL_MESSAGE))?;
                Ok(key.verify(TRIAL_MESSAGE, signature.expose()).is_ok())
            }
        }
    }

    fn of_rsa(attributes: &[Attribute]) -> Option<Self> {
        let [Attribute::Modulus(modulus), Attribute::PublicExponent(exponent)] = attributes else {
            return None;
        };
        rsa::VerifyingKey::from_spki(&spki::of_rsa(modulus, exponent)?)
            .ok()
            .map(Box::new)
            .map(Self::Rsa)
    }

    fn of_ec(attributes: &[Attribute]) -> Option<Self> {
        let [Attribute::EcParams(oid), Attribute::EcPoint(point)] = attributes else { return None };
        let curve = Curve::ALL.into_iter().find(|curve| spki::curve_oid(*curve) == oid)?;
        let encoded = spki::of_ec(curve, bare_point(point, 1 + 2 * curve.field_len())?)?;
        ecdsa::VerifyingKey::from_spki(curve, &encoded).ok().map(Self::Ecdsa)
    }

    fn of_edwards(attributes: &[Attribute]) -> Option<Self> {
        let [Attribute::EcPoint(point)] = attributes else { return None };
        ed25519::VerifyingKey::from_bytes(bare_point(point, 32)?).ok().map(Self::Ed25519)
    }
}

/// A point of `len` bytes. Most tokens wrap it in an OCTET STRING, but some do not.
fn bare_point(point: &[u8], len: usize) -> Option<&[u8]> {
    let (header, bare) = point.split_at(point.len().checked_sub(len)?);
    let is_wrapped = header.first() == Some(&OCTET_STRING) && header.len() <= POINT_HEADER_LEN_MAX;
    (header.is_empty() || is_wrapped).then_some(bare)
}
