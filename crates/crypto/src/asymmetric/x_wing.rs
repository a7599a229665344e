//! [HPKE](crate::hpke) with X-Wing, a hybrid of ML-KEM-768 and X25519, for data that must stay
//! secret for decades. An attacker must break both algorithms.
//!
//! The KEM is that of draft-connolly-cfrg-xwing-kem, which draft-ietf-hpke-pq calls
//! MLKEM768-X25519 (0x647a). The KDF is HKDF-SHA256 and the AEAD is AES-256-GCM, in single-shot base
//! mode. An encrypted message is the encapsulated key (1,120 bytes) ‖ ciphertext ‖ tag (16 bytes).

use std::fmt;

use ::hpke::kem::XWing;
use ::hpke::{Deserializable, Kem, Serializable};
use conclave_memory::with_wiped_stack;

use super::hpke::{self, HpkeError, TAG_LEN};
use crate::entropy::{Entropy, EntropyRng};
use crate::secret::{Key, Secret};

const ENCAPSULATED_LEN: usize = 1120;

/// The number of bytes that encryption adds to a plaintext.
pub const OVERHEAD: usize = ENCAPSULATED_LEN + TAG_LEN;

/// An X-Wing private key: a seed, from which both key pairs derive at each use.
#[derive(Debug)]
pub struct XWingPrivateKey(Key);

impl XWingPrivateKey {
    /// Takes any 32 uniformly random bytes as the private key.
    pub fn from_seed(seed: Key) -> Self {
        Self(seed)
    }

    /// Computes the matching public key.
    pub fn public(&self) -> XWingPublicKey {
        let derive = || XWing::sk_to_pk(&hpke::decode::<XWing>(&self.0)).to_bytes().to_vec();
        XWingPublicKey(with_wiped_stack(derive))
    }

    /// Decrypts a message from [`XWingPublicKey::seal`], given the same `info` and `aad`.
    ///
    /// # Errors
    /// [`HpkeError::TooShort`] or [`HpkeError::NotAuthentic`].
    pub fn open(&self, info: &[u8], aad: &[u8], encrypted: &[u8]) -> Result<Secret, HpkeError> {
        hpke::open::<XWing>(&self.0, info, aad, encrypted)
    }
}

/// A valid X-Wing public key: that of ML-KEM-768 (1,184 bytes) ‖ that of X25519 (32 bytes).
#[derive(Clone, PartialEq, Eq)]
pub struct XWingPublicKey(Vec<u8>);

impl XWingPublicKey {
    /// Parses a raw public key from a record.
    ///
    /// # Errors
    /// [`HpkeError::MalformedHybridKey`].
    pub fn from_bytes(bytes: &[u8]) -> Result<Self, HpkeError> {
        <XWing as Kem>::PublicKey::from_bytes(bytes).map_err(|_| HpkeError::MalformedHybridKey)?;
        Ok(Self(bytes.to_vec()))
    }

    /// The raw public key.
    pub fn as_bytes(&self) -> &[u8] {
        &self.0
    }

    /// Encrypts `plaintext` to this key, bound to `info` and `aad`. Draws 64 bytes of entropy.
    ///
    /// # Errors
    /// [`HpkeError::TooLong`].
    pub fn seal(
        &self,
        info: &[u8],
        aad: &[u8],
        plaintext: &[u8],
        entropy: &mut dyn Entropy,
    ) -> Result<Vec<u8>, HpkeError> {
        hpke::seal::<XWing>(&self.to_library(), info, aad, plaintext, entropy)
    }

    /// Like [`Self::seal`], for a plaintext in secret memory.
    ///
    /// # Errors
    /// [`HpkeError::TooLong`].
    pub fn seal_secret(
        &self,
        info: &[u8],
        aad: &[u8],
        plaintext: &Secret,
        entropy: &mut dyn Entropy,
    ) -> Result<Vec<u8>, HpkeError> {
        hpke::seal_secret::<XWing>(&self.to_library(), info, aad, plaintext, entropy)
    }

    /// The shared secret of the KEM alone, which the self-test compares with the published value.
    pub(crate) fn shared_secret(&self, entropy: &mut dyn Entropy) -> Option<Vec<u8>> {
        let encapsulation =
            XWing::encap_with_rng(&self.to_library(), None, &mut EntropyRng(entropy));
        encapsulation.ok().map(|(shared, _)| shared.0.to_vec())
    }

    fn to_library(&self) -> <XWing as Kem>::PublicKey {
        <XWing as Kem>::PublicKey::from_bytes(&self.0).expect("checked when the key was created")
    }
}

impl fmt::Debug for XWingPublicKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("XWingPublicKey(")?;
        self.0.iter().take(8).try_for_each(|byte| write!(f, "{byte:02x}"))?;
        f.write_str("…)")
    }
}
