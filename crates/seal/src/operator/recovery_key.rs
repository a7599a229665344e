//! The *recovery key*: a key pair that derives from the operator key. Root keys and the shares of
//! nodes without an HSM are encrypted to its public half. No node keeps the private half.
//!
//! These wraps are the only public-key encryption in a backup, so they decide how long a stolen
//! copy stays secret. An operator key keeps its [`RecoveryKind`] for life. A domain *moves* to the
//! hybrid kind with new operator shares, whose dealing brings a new root key and then a new domain
//! key.

use conclave_crypto::entropy::Entropy;
use conclave_crypto::hpke::{self, HpkeError, HpkePrivateKey, HpkePublicKey};
use conclave_crypto::secret::{KEY_LEN, Secret};
use conclave_crypto::x_wing::{self, XWingPrivateKey, XWingPublicKey};
use conclave_proto::Feature;

/// The algorithm of a recovery key, from weak to strong.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum RecoveryKind {
    /// X25519 alone.
    X25519,
    /// X-Wing: ML-KEM-768 with X25519.
    Hybrid,
}

impl RecoveryKind {
    /// The strongest kind that a domain at the feature level `level` may use.
    pub const fn at_level(level: u32) -> Self {
        if Feature::HybridRecoveryKey.is_in(level) { Self::Hybrid } else { Self::X25519 }
    }

    /// The kind of recovery key that has encrypted a root key or a share. Both have a fixed length.
    pub(crate) fn of_wrap(wrapped: &[u8]) -> Self {
        if wrapped.len() == KEY_LEN + x_wing::OVERHEAD { Self::Hybrid } else { Self::X25519 }
    }
}

/// The public half of a recovery key.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum RecoveryPublicKey {
    /// See [`RecoveryKind::X25519`].
    X25519(HpkePublicKey),
    /// See [`RecoveryKind::Hybrid`].
    Hybrid(XWingPublicKey),
}

impl RecoveryPublicKey {
    /// The algorithm of the key.
    pub fn kind(&self) -> RecoveryKind {
        match self {
            Self::X25519(_) => RecoveryKind::X25519,
            Self::Hybrid(_) => RecoveryKind::Hybrid,
        }
    }

    pub(crate) fn seal(
        &self,
        info: &[u8],
        plaintext: &Secret,
        entropy: &mut dyn Entropy,
    ) -> Result<Vec<u8>, HpkeError> {
        match self {
            Self::X25519(key) => hpke::hpke_seal_secret(key, info, &[], plaintext, entropy),
            Self::Hybrid(key) => key.seal_secret(info, &[], plaintext, entropy),
        }
    }
}

/// The private half of a recovery key.
pub(crate) enum RecoveryPrivateKey {
    X25519(HpkePrivateKey),
    Hybrid(XWingPrivateKey),
}

impl RecoveryPrivateKey {
    pub(crate) fn public(&self) -> RecoveryPublicKey {
        match self {
            Self::X25519(key) => RecoveryPublicKey::X25519(key.public()),
            Self::Hybrid(key) => RecoveryPublicKey::Hybrid(key.public()),
        }
    }

    pub(crate) fn open(&self, info: &[u8], wrapped: &[u8]) -> Result<Secret, HpkeError> {
        match self {
            Self::X25519(key) => hpke::hpke_open(key, info, &[], wrapped),
            Self::Hybrid(key) => key.open(info, &[], wrapped),
        }
    }
}
