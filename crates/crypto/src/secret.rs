//! Containers for secrets: [`Secret`] for any length, [`Key`] for 256 bits.
//!
//! The bytes live on the protected pages of [`conclave_memory`] and are wiped on drop. A move
//! leaves no copy behind, and the bytes never reach a core dump or swap. The types are not `Clone`
//! or `PartialEq`, so copies are explicit and comparisons take constant time. `Debug` hides the
//! bytes.
//!
//! Clippy forbids `expose` and `expose_mut` outside the files that give a reason; see
//! `docs/reference/secret-files.md`. Other code passes secrets on as they are.

#![expect(clippy::disallowed_methods, reason = "defines the containers of secrets")]

use std::fmt;

use conclave_memory::SecretBytes;
use subtle::ConstantTimeEq;
use zeroize::Zeroize;

use crate::entropy_trait::Entropy;

/// Length of a [`Key`], in bytes.
pub const KEY_LEN: usize = 32;

/// Secret bytes of any length, wiped on drop.
pub struct Secret(SecretBytes);

impl Secret {
    /// Generates `len` random bytes.
    pub fn generate(len: usize, entropy: &mut dyn Entropy) -> Self {
        let mut secret = Self::zeroed(len);
        entropy.fill(secret.expose_mut());
        secret
    }

    /// Copies `bytes` into secret memory and wipes the original.
    pub fn from_vec(mut bytes: Vec<u8>) -> Self {
        let secret = Self::copy_from(&bytes);
        // A slice is wiped in bulk, but a vector byte by byte.
        bytes.as_mut_slice().zeroize();
        bytes.spare_capacity_mut().zeroize();
        secret
    }

    /// Copies `bytes` into secret memory. The caller must wipe the original.
    pub fn copy_from(bytes: &[u8]) -> Self {
        let mut secret = Self::zeroed(bytes.len());
        secret.expose_mut().copy_from_slice(bytes);
        secret
    }

    /// Allocates `len` zero bytes to fill in place. Building a secret elsewhere would leave a copy
    /// behind.
    pub fn zeroed(len: usize) -> Self {
        Self(SecretBytes::zeroed(len))
    }

    /// The secret bytes. Do not keep copies.
    pub fn expose(&self) -> &[u8] {
        &self.0
    }

    /// The bytes, to be written in place.
    pub fn expose_mut(&mut self) -> &mut [u8] {
        &mut self.0
    }

    /// Copies the secret, for the few callers that need ownership.
    pub fn duplicate(&self) -> Self {
        Self::copy_from(self.expose())
    }

    /// Length in bytes.
    pub fn len(&self) -> usize {
        self.0.len()
    }

    /// Whether the length is zero.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Compares in constant time. The timing depends only on the lengths.
    pub fn ct_eq(&self, other: &[u8]) -> bool {
        self.0.ct_eq(other).into()
    }

    /// Like [`Secret::ct_eq`], for two secrets.
    pub fn ct_eq_secret(&self, other: &Self) -> bool {
        self.ct_eq(other.expose())
    }
}

impl fmt::Debug for Secret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("[secret]")
    }
}

/// A 256-bit symmetric key, wiped on drop.
pub struct Key(Secret);

impl Key {
    /// Generates a random key.
    pub fn generate(entropy: &mut dyn Entropy) -> Self {
        Self(Secret::generate(KEY_LEN, entropy))
    }

    /// Copies a key into secret memory. The caller must wipe the original.
    ///
    /// # Errors
    /// [`KeyLengthError`] unless there are exactly 32 bytes.
    pub fn from_slice(bytes: &[u8]) -> Result<Self, KeyLengthError> {
        if bytes.len() != KEY_LEN {
            return Err(KeyLengthError { found: bytes.len() });
        }
        Ok(Self(Secret::copy_from(bytes)))
    }

    /// Copies a secret that should be a key, such as the result of a decryption.
    ///
    /// # Errors
    /// [`KeyLengthError`] unless there are exactly 32 bytes.
    pub fn from_secret(secret: &Secret) -> Result<Self, KeyLengthError> {
        Self::from_slice(secret.expose())
    }

    /// Copies `bytes` into secret memory and wipes the original.
    #[expect(clippy::boxed_local, reason = "an array by value would stay on the caller's stack")]
    pub fn from_array(mut bytes: Box<[u8; KEY_LEN]>) -> Self {
        let key = Self(Secret::copy_from(bytes.as_slice()));
        bytes.zeroize();
        key
    }

    /// The secret bytes. Do not keep copies.
    pub fn expose(&self) -> &[u8; KEY_LEN] {
        self.0.expose().first_chunk().expect("allocated with KEY_LEN bytes")
    }

    /// The key as a secret of any length, for example to encrypt it.
    pub fn as_secret(&self) -> &Secret {
        &self.0
    }

    /// Copies the key, for the few callers that need ownership.
    pub fn duplicate(&self) -> Self {
        Self(self.0.duplicate())
    }

    /// Compares in constant time.
    pub fn ct_eq(&self, other: &Self) -> bool {
        self.0.ct_eq_secret(&other.0)
    }

    /// Allocates a zero key to fill in place. Building a key elsewhere would leave a copy behind.
    pub(crate) fn zeroed() -> Self {
        Self(Secret::zeroed(KEY_LEN))
    }

    /// The bytes, to be written in place.
    pub(crate) fn expose_mut(&mut self) -> &mut [u8; KEY_LEN] {
        self.0.expose_mut().first_chunk_mut().expect("allocated with KEY_LEN bytes")
    }
}

impl fmt::Debug for Key {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("[secret]")
    }
}

/// The input for a [`Key`] is not 32 bytes long.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("a key must have 32 bytes, not {found}")]
pub struct KeyLengthError {
    /// The actual length, in bytes.
    pub found: usize,
}
