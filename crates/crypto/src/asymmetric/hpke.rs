//! HPKE (RFC 9180): public-key encryption. `conclave-seal` uses HPKE for Shamir shares and root
//! keys, in transit and at rest, and for the requests that operators send to a node.
//!
//! The suite is DHKEM(X25519, HKDF-SHA256), HKDF-SHA256, AES-256-GCM, in single-shot base mode;
//! [`x_wing`](crate::x_wing) has the same suite with a post-quantum KEM. *Seal* and *open* are the
//! RFC's terms for encrypt and decrypt. An encrypted message is the encapsulated key (32 bytes) ‖
//! ciphertext ‖ tag (16 bytes).
//!
//! Base mode does not authenticate the sender. Add a [signature](crate::ed25519) where the sender
//! matters.

#![expect(clippy::disallowed_methods, reason = "passes keys and plaintexts to HPKE")]

use std::fmt;

use ::hpke::aead::{AeadTag, AesGcm256};
use ::hpke::kdf::HkdfSha256;
use ::hpke::kem::X25519HkdfSha256;
use ::hpke::{
    Deserializable, Kem, OpModeR, OpModeS, Serializable, single_shot_open_inout_detached,
    single_shot_seal_with_rng,
};
use conclave_memory::with_wiped_stack;

use crate::entropy::{Entropy, EntropyRng};
use crate::secret::{Key, Secret};

const ENCAPSULATED_LEN: usize = 32;
pub(super) const TAG_LEN: usize = 16;

/// The number of bytes that encryption adds to a plaintext.
pub const OVERHEAD: usize = ENCAPSULATED_LEN + TAG_LEN;

/// An X25519 private key.
pub struct HpkePrivateKey {
    private: Key,
    public: HpkePublicKey,
}

impl HpkePrivateKey {
    /// Derives a key pair from 32 bytes of entropy (RFC 9180, DeriveKeyPair).
    pub fn generate(entropy: &mut dyn Entropy) -> Self {
        let (private, public) = X25519HkdfSha256::gen_keypair_with_rng(&mut EntropyRng(entropy));
        let mut bytes = Key::zeroed();
        private.write_exact(bytes.expose_mut());
        Self { private: bytes, public: HpkePublicKey::from_library(&public) }
    }

    /// Loads a stored private key.
    ///
    /// # Errors
    /// [`HpkeError::KeyLength`] unless there are exactly 32 bytes.
    pub fn from_bytes(bytes: &[u8]) -> Result<Self, HpkeError> {
        let private =
            Key::from_slice(bytes).map_err(|error| HpkeError::KeyLength { found: error.found })?;
        let public = X25519HkdfSha256::sk_to_pk(&decode::<X25519HkdfSha256>(&private));
        let public = HpkePublicKey::from_library(&public);
        Ok(Self { private, public })
    }

    /// Copies the raw private key, to be encrypted and stored.
    pub fn to_secret(&self) -> Secret {
        self.private.as_secret().duplicate()
    }

    /// The matching public key.
    pub fn public(&self) -> HpkePublicKey {
        self.public
    }
}

impl fmt::Debug for HpkePrivateKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("HpkePrivateKey").field("public", &self.public).finish_non_exhaustive()
    }
}

/// An X25519 public key.
///
/// Any 32 bytes are accepted here. [`hpke_seal`] rejects points of small order.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
pub struct HpkePublicKey([u8; 32]);

impl HpkePublicKey {
    /// Parses a raw public key from the wire or from a record.
    ///
    /// # Errors
    /// [`HpkeError::KeyLength`] unless there are exactly 32 bytes.
    pub fn from_bytes(bytes: &[u8]) -> Result<Self, HpkeError> {
        bytes.try_into().map(Self).map_err(|_| HpkeError::KeyLength { found: bytes.len() })
    }

    /// The raw public key.
    pub fn as_bytes(&self) -> &[u8; 32] {
        &self.0
    }

    fn from_library(public: &<X25519HkdfSha256 as Kem>::PublicKey) -> Self {
        let mut bytes = [0; 32];
        public.write_exact(&mut bytes);
        Self(bytes)
    }
}

impl fmt::Debug for HpkePublicKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("HpkePublicKey(")?;
        self.0.iter().try_for_each(|byte| write!(f, "{byte:02x}"))?;
        f.write_str(")")
    }
}

/// Encrypts `plaintext` to the public key `to`, bound to `info` and `aad`.
///
/// Draws 32 bytes of entropy.
///
/// # Errors
/// [`HpkeError::WeakPublicKey`] if `to` is a point of small order.
pub fn hpke_seal(
    to: &HpkePublicKey,
    info: &[u8],
    aad: &[u8],
    plaintext: &[u8],
    entropy: &mut dyn Entropy,
) -> Result<Vec<u8>, HpkeError> {
    let to = <X25519HkdfSha256 as Kem>::PublicKey::from_bytes(&to.0)
        .expect("32 bytes are a public key of X25519");
    seal::<X25519HkdfSha256>(&to, info, aad, plaintext, entropy)
}

/// Like [`hpke_seal`], for a plaintext in secret memory.
///
/// # Errors
/// See [`hpke_seal`].
pub fn hpke_seal_secret(
    to: &HpkePublicKey,
    info: &[u8],
    aad: &[u8],
    plaintext: &Secret,
    entropy: &mut dyn Entropy,
) -> Result<Vec<u8>, HpkeError> {
    hpke_seal(to, info, aad, plaintext.expose(), entropy)
}

/// [`hpke_seal_secret`] with any KEM.
pub(super) fn seal_secret<K: Kem>(
    to: &K::PublicKey,
    info: &[u8],
    aad: &[u8],
    plaintext: &Secret,
    entropy: &mut dyn Entropy,
) -> Result<Vec<u8>, HpkeError> {
    seal::<K>(to, info, aad, plaintext.expose(), entropy)
}

/// [`hpke_seal`] with any KEM.
pub(super) fn seal<K: Kem>(
    to: &K::PublicKey,
    info: &[u8],
    aad: &[u8],
    plaintext: &[u8],
    entropy: &mut dyn Entropy,
) -> Result<Vec<u8>, HpkeError> {
    let (encapsulated, ciphertext) = with_wiped_stack(|| {
        single_shot_seal_with_rng::<AesGcm256, HkdfSha256, K>(
            &OpModeS::Base,
            to,
            info,
            plaintext,
            aad,
            &mut EntropyRng(entropy),
        )
    })
    .map_err(|error| match error {
        ::hpke::HpkeError::EncapError => HpkeError::WeakPublicKey,
        _ => HpkeError::TooLong { found: plaintext.len() },
    })?;
    Ok([&encapsulated.to_bytes()[..], &ciphertext].concat())
}

/// Decrypts a message from [`hpke_seal`], given the recipient's key and the same `info` and `aad`.
///
/// # Errors
/// [`HpkeError::TooShort`] or [`HpkeError::NotAuthentic`].
pub fn hpke_open(
    key: &HpkePrivateKey,
    info: &[u8],
    aad: &[u8],
    encrypted: &[u8],
) -> Result<Secret, HpkeError> {
    open::<X25519HkdfSha256>(&key.private, info, aad, encrypted)
}

/// [`hpke_open`] with any KEM whose private keys are 32 arbitrary bytes.
pub(super) fn open<K: Kem>(
    private: &Key,
    info: &[u8],
    aad: &[u8],
    encrypted: &[u8],
) -> Result<Secret, HpkeError> {
    let too_short = HpkeError::TooShort { found: encrypted.len() };
    let (encapsulated, rest) =
        encrypted.split_at_checked(K::EncappedKey::size()).ok_or(too_short)?;
    let (ciphertext, tag) = rest.split_last_chunk::<TAG_LEN>().ok_or(too_short)?;
    let encapsulated =
        K::EncappedKey::from_bytes(encapsulated).map_err(|_| HpkeError::NotAuthentic)?;
    let tag = AeadTag::<AesGcm256>::from_bytes(tag).expect("16 bytes are a tag of AES-GCM");

    // Decrypt in place, so the plaintext never exists outside secret memory.
    let mut secret = Secret::copy_from(ciphertext);
    with_wiped_stack(|| {
        single_shot_open_inout_detached::<AesGcm256, HkdfSha256, K>(
            &OpModeR::Base,
            &decode::<K>(private),
            &encapsulated,
            info,
            secret.expose_mut().into(),
            aad,
            &tag,
        )
    })
    .map_err(|_| HpkeError::NotAuthentic)?;
    Ok(secret)
}

/// Converts to the library's key type, which wipes itself on drop.
pub(super) fn decode<K: Kem>(private: &Key) -> K::PrivateKey {
    K::PrivateKey::from_bytes(private.expose())
        .expect("32 bytes are a private key of X25519 and of X-Wing")
}

/// Why an HPKE operation failed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum HpkeError {
    /// A public or private key is not 32 bytes long.
    #[error("an X25519 key must have 32 bytes, not {found}")]
    KeyLength {
        /// The actual length, in bytes.
        found: usize,
    },
    /// The shared secret would be zero for every private key. Honest key generation never yields
    /// such a public key.
    #[error("the public key is a point of small order; ask its owner for a valid key")]
    WeakPublicKey,
    /// A public key of X-Wing has the wrong length, or a coefficient that is not reduced.
    #[error("the bytes are not a public key of X-Wing")]
    MalformedHybridKey,
    /// The plaintext exceeds the limit of AES-GCM (64 GiB).
    #[error("the plaintext is too long for HPKE: {found} bytes")]
    TooLong {
        /// The actual length, in bytes.
        found: usize,
    },
    /// The input is shorter than an encapsulated key and a tag.
    #[error("the HPKE ciphertext is too short: {found} bytes")]
    TooShort {
        /// The actual length, in bytes.
        found: usize,
    },
    /// The key, the info or the associated data is wrong, or the message was modified.
    #[error("HPKE decryption failed: wrong key or context, or the ciphertext was changed")]
    NotAuthentic,
}
