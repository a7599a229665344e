//! RSAES-OAEP with an empty label. OAEP and MGF1 use the same hash function.

#![expect(clippy::disallowed_methods, reason = "passes plaintexts to and from RSA-OAEP")]

use std::fmt;

use aws_lc_rs::encoding::{AsDer, Pkcs8V1Der, PublicKeyX509Der};
use aws_lc_rs::rsa::{
    OAEP_SHA1_MGF1SHA1, OAEP_SHA256_MGF1SHA256, OaepAlgorithm, OaepPrivateDecryptingKey,
    OaepPublicEncryptingKey, PrivateDecryptingKey, PublicEncryptingKey,
};

use super::{Size, check_private, public_size};
use crate::keys::{GenerateError, KeyError, PAIRWISE_TEST_MESSAGE};
use crate::secret::Secret;

/// The hash function of the padding.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Oaep {
    /// SHA-1. OAEP does not rely on collision resistance.
    Sha1,
    /// SHA-256.
    Sha256,
}

impl Oaep {
    /// All supported hash functions.
    pub const ALL: [Self; 2] = [Self::Sha1, Self::Sha256];

    /// The longest plaintext under a key of `size`, in bytes.
    pub const fn plaintext_len_max(self, size: Size) -> usize {
        let digest_len = match self {
            Self::Sha1 => 20,
            Self::Sha256 => 32,
        };
        size.modulus_len() - 2 * digest_len - 2
    }

    fn algorithm(self) -> &'static OaepAlgorithm {
        match self {
            Self::Sha1 => &OAEP_SHA1_MGF1SHA1,
            Self::Sha256 => &OAEP_SHA256_MGF1SHA256,
        }
    }
}

/// An RSA public key for encryption. Parsing is slow, so reuse the key.
pub struct EncryptingKey {
    size: Size,
    key: OaepPublicEncryptingKey,
    spki: Vec<u8>,
}

impl EncryptingKey {
    /// Parses a SubjectPublicKeyInfo in DER, with a modulus of any supported size.
    ///
    /// # Errors
    /// [`KeyError`] if the key is malformed or unsuitable.
    pub fn from_spki(spki: &[u8]) -> Result<Self, KeyError> {
        let size = public_size(spki)?;
        let key = PublicEncryptingKey::from_der(spki).map_err(|_| KeyError::Inconsistent)?;
        let key = OaepPublicEncryptingKey::new(key).map_err(|_| KeyError::Inconsistent)?;
        Ok(Self { size, key, spki: spki.to_vec() })
    }

    /// The key as SubjectPublicKeyInfo DER.
    pub fn spki(&self) -> &[u8] {
        &self.spki
    }

    /// The size of the modulus.
    pub fn size(&self) -> Size {
        self.size
    }

    /// Encrypts `plaintext` with random padding.
    ///
    /// # Errors
    /// [`EncryptError::TooLong`] if the plaintext exceeds [`Oaep::plaintext_len_max`].
    pub fn encrypt(&self, oaep: Oaep, plaintext: &[u8]) -> Result<Vec<u8>, EncryptError> {
        let max = oaep.plaintext_len_max(self.size);
        if plaintext.len() > max {
            return Err(EncryptError::TooLong { max, found: plaintext.len() });
        }
        let mut ciphertext = vec![0; self.size.modulus_len()];
        self.key
            .encrypt(oaep.algorithm(), plaintext, &mut ciphertext, None)
            .map_err(|_| EncryptError::Failed)?;
        Ok(ciphertext)
    }

    /// Like [`Self::encrypt`], for a plaintext in secret memory.
    ///
    /// # Errors
    /// See [`Self::encrypt`].
    pub fn encrypt_secret(&self, oaep: Oaep, plaintext: &Secret) -> Result<Vec<u8>, EncryptError> {
        self.encrypt(oaep, plaintext.expose())
    }
}

impl fmt::Debug for EncryptingKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("rsa::EncryptingKey").field("size", &self.size).finish_non_exhaustive()
    }
}

/// An RSA private key for decryption, a slow operation. The key material is held and wiped by
/// aws-lc.
pub struct DecryptingKey {
    size: Size,
    private: PrivateDecryptingKey,
    /// A second, reference-counted handle to `private`.
    oaep: OaepPrivateDecryptingKey,
    public: EncryptingKey,
}

impl DecryptingKey {
    /// Generates and tests a key pair, which can take many seconds of CPU time.
    ///
    /// # Errors
    /// [`GenerateError`] if the pairwise consistency test fails.
    pub fn generate(size: Size) -> Result<Self, GenerateError> {
        let failed = GenerateError { algorithm: size.name() };
        let private = PrivateDecryptingKey::generate(size.key_size()).map_err(|_| failed)?;
        let key = Self::from_private(size, private).map_err(|_| failed)?;
        key.check_pair().map_err(|_| failed)?;
        Ok(key)
    }

    /// Parses a PKCS#8 in DER, with the checks of [`rsa::SigningKey`](super::SigningKey).
    ///
    /// # Errors
    /// [`KeyError`] if the key is malformed or unsuitable.
    pub fn from_pkcs8(size: Size, pkcs8: &[u8]) -> Result<Self, KeyError> {
        check_private(size, pkcs8)?;
        let private = PrivateDecryptingKey::from_pkcs8(pkcs8);
        Self::from_private(size, private.map_err(|_| KeyError::Inconsistent)?)
    }

    fn from_private(size: Size, private: PrivateDecryptingKey) -> Result<Self, KeyError> {
        let spki: PublicKeyX509Der<'_> =
            private.public_key().as_der().map_err(|_| KeyError::Inconsistent)?;
        let public = EncryptingKey::from_spki(spki.as_ref())?;
        let oaep = OaepPrivateDecryptingKey::new(private.clone());
        Ok(Self { size, private, oaep: oaep.map_err(|_| KeyError::Inconsistent)?, public })
    }

    /// Encodes the key as PKCS#8 (version 1) DER.
    ///
    /// # Panics
    /// If memory runs out.
    pub fn to_pkcs8(&self) -> Secret {
        let der: Pkcs8V1Der<'_> = self.private.as_der().expect("a valid key can be encoded");
        Secret::copy_from(der.as_ref())
    }

    /// Decrypts a ciphertext from [`EncryptingKey::encrypt`], given the same `oaep`.
    ///
    /// # Errors
    /// [`DecryptError`] for every kind of failure.
    pub fn decrypt(&self, oaep: Oaep, ciphertext: &[u8]) -> Result<Secret, DecryptError> {
        let mut out = Secret::zeroed(self.size.modulus_len());
        let decrypted = self.oaep.decrypt(oaep.algorithm(), ciphertext, out.expose_mut(), None);
        Ok(Secret::copy_from(decrypted.map_err(|_| DecryptError)?))
    }

    /// The matching public key.
    pub fn public(&self) -> &EncryptingKey {
        &self.public
    }

    /// Runs the pairwise consistency test. `generate` does so already; call it after an import too.
    ///
    /// # Errors
    /// [`KeyError::Inconsistent`] if a test message does not survive encryption and decryption.
    pub fn check_pair(&self) -> Result<(), KeyError> {
        let encrypted = self.public.encrypt(Oaep::Sha256, PAIRWISE_TEST_MESSAGE);
        let encrypted = encrypted.map_err(|_| KeyError::Inconsistent)?;
        let decrypted =
            self.decrypt(Oaep::Sha256, &encrypted).map_err(|_| KeyError::Inconsistent)?;
        if decrypted.ct_eq(PAIRWISE_TEST_MESSAGE) { Ok(()) } else { Err(KeyError::Inconsistent) }
    }
}

impl fmt::Debug for DecryptingKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("rsa::DecryptingKey").field("size", &self.size).finish_non_exhaustive()
    }
}

/// Why encryption failed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum EncryptError {
    /// The plaintext and the padding do not fit into the modulus.
    #[error("at most {max} bytes can be encrypted with this key and padding, not {found}")]
    TooLong {
        /// The maximum length, in bytes.
        max: usize,
        /// The actual length, in bytes.
        found: usize,
    },
    /// aws-lc failed. For a valid key, the only known cause is lack of memory.
    #[error("RSA encryption failed")]
    Failed,
}

/// Decryption failed. The error does not reveal the cause.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("RSA decryption failed: wrong key or padding, or damaged ciphertext")]
pub struct DecryptError;
