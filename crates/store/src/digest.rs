//! Blob digests: the full digest for integrity checks, and the truncated digest for guards.
//!
//! A *blob* is the stored content of a record. A *guard* is a precondition of a transaction, such
//! as "this record still has the digest that I read". A guard can also cover a *child set*: all
//! records of a kind under a parent.

use std::fmt;

use conclave_crypto::sha256;

/// SHA-256 of a record's blob.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
pub struct BlobDigest(pub [u8; 32]);

impl BlobDigest {
    /// Hashes `blob`.
    pub fn of(blob: &[u8]) -> BlobDigest {
        BlobDigest(sha256(&[blob]))
    }

    /// Truncates the digest for use in a guard.
    pub fn guard(&self) -> GuardDigest {
        let mut guard = [0; GuardDigest::LEN];
        guard.copy_from_slice(&self.0[..GuardDigest::LEN]);
        GuardDigest(guard)
    }
}

/// The digest in a guard: a [`BlobDigest`] truncated to 16 bytes, or the digest of a child set.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct GuardDigest(pub [u8; GuardDigest::LEN]);

impl GuardDigest {
    /// Length in bytes.
    pub const LEN: usize = 16;

    /// Parses exactly 16 bytes.
    pub fn parse(bytes: &[u8]) -> Result<GuardDigest, LengthError> {
        bytes.try_into().map(GuardDigest).map_err(|_| LengthError { length: bytes.len() })
    }
}

/// A guard digest has the wrong length.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the guard digest has {length} bytes instead of 16")]
pub struct LengthError {
    /// The actual length, in bytes.
    pub length: usize,
}

impl fmt::Debug for BlobDigest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.iter().try_for_each(|byte| write!(f, "{byte:02x}"))
    }
}

impl fmt::Debug for GuardDigest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.iter().try_for_each(|byte| write!(f, "{byte:02x}"))
    }
}
