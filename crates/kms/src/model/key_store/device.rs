//! What a node asks the device of a key store, and what it can hear.

use conclave_crypto::rsa::Scheme;
use conclave_crypto::{Secret, sha256};
use conclave_proto::record;

use super::name::ObjectLabel;

/// Identifies an object, and reveals nothing about it.
pub type Fingerprint = [u8; 32];

/// The HMAC-SHA256 of this message is the fingerprint of a secret. A challenge has 32 bytes, so no
/// answer equals a fingerprint.
pub const FINGERPRINT_MESSAGE: &[u8] = b"conclave/hsm-fingerprint/v1";

/// The fingerprint of the pair with this DER-encoded SubjectPublicKeyInfo.
pub fn pair_fingerprint(spki: &[u8]) -> Fingerprint {
    sha256(&[spki])
}

/// An object as a record names it. Labels need not be unique, so only the fingerprint counts.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
#[expect(missing_docs, reason = "the types explain the fields")]
pub struct StoreObject {
    pub label: ObjectLabel,
    pub fingerprint: Fingerprint,
}

impl StoreObject {
    pub(crate) fn from_stored(label: &str, fingerprint: &[u8]) -> Option<Self> {
        Some(Self {
            label: ObjectLabel::parse(label).ok()?,
            fingerprint: fingerprint.try_into().ok()?,
        })
    }

    pub(crate) fn to_stored(&self) -> record::KeyStoreObject {
        record::KeyStoreObject {
            label: self.label.to_string(),
            fingerprint: self.fingerprint.to_vec(),
        }
    }
}

/// The PIN in the record of a store.
#[derive(Debug)]
pub struct Login {
    /// Empty for a KMS.
    pub pin: Secret,
    /// Rises with each new PIN. A slow request may still carry an older one.
    pub set_ms: u64,
}

/// One use of an object.
#[derive(Debug, Clone, PartialEq, Eq)]
#[expect(missing_docs, reason = "the types explain the fields")]
pub struct DeviceCall {
    pub object: StoreObject,
    pub input: DeviceInput,
}

/// The input of `C_Sign` or of GenerateMac.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum DeviceInput {
    /// A challenge. The answer is its HMAC-SHA256.
    Mac([u8; 32]),
    /// The answer is the signature as Sign returns it.
    Sign(SignMechanism, Vec<u8>),
}

/// How a pair signs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SignMechanism {
    /// Signs a digest of the scheme's hash.
    Rsa(Scheme),
    /// Signs a digest. The answer is in DER.
    Ecdsa,
    /// Signs the message itself.
    Ed25519,
}

/// What a device has under a label.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ObjectFacts {
    /// See [`FINGERPRINT_MESSAGE`] and [`pair_fingerprint`].
    pub fingerprint: Fingerprint,
    /// The DER-encoded SubjectPublicKeyInfo of a pair. `None` for a secret.
    pub public_key: Option<Vec<u8>>,
    /// The attributes that deserve a warning: `modifiable` and `extractable`.
    pub weaknesses: Vec<String>,
}

/// Why a device has given no answer. Callers and every client of the status read the text, so it has
/// no secret.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[expect(missing_docs, reason = "the messages explain the variants")]
pub enum DeviceError {
    #[error("the store has no object with this label")]
    Missing,
    #[error("the object with this label has another fingerprint")]
    Differs,
    /// The object's attributes are unfit, or the device refuses to use it.
    #[error("{0}")]
    Unusable(String),
    /// The token has refused the PIN, or the node does not dare to try it.
    #[error("{0}")]
    Pin(String),
    /// The whole device is unreachable, hangs or has crashed.
    #[error("{0}")]
    Failed(String),
}
