//! The input and error types shared by all signature algorithms.

use aws_lc_rs::digest::Digest;

use crate::digest::Hash;

/// The data that a signature covers.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SigningInput<'a> {
    /// A message, to be hashed by this crate.
    Message(&'a [u8]),
    /// A digest computed by the caller. The signer must trust the caller to have hashed a message.
    Digest(&'a [u8]),
}

/// A digest has the wrong length for the algorithm.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("the digest must have {expected} bytes, not {found}")]
pub struct DigestLengthError {
    /// The required length, in bytes.
    pub expected: usize,
    /// The actual length, in bytes.
    pub found: usize,
}

/// Why signing failed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum SignError {
    /// The digest has the wrong length.
    #[error(transparent)]
    Digest(#[from] DigestLengthError),
    /// aws-lc failed. For a valid key, the only known cause is lack of memory.
    #[error("signing failed")]
    Failed,
}

/// Why verification failed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum VerifyError {
    /// The digest has the wrong length.
    #[error(transparent)]
    Digest(#[from] DigestLengthError),
    /// The key or the message is wrong, or the signature is malformed. The cases are not
    /// distinguished.
    #[error("the signature is not valid for this key and message")]
    BadSignature,
}

/// Imports a digest that the caller computed with `hash`.
pub(crate) fn import_digest(hash: Hash, bytes: &[u8]) -> Result<Digest, DigestLengthError> {
    let wrong = DigestLengthError { expected: hash.digest_len(), found: bytes.len() };
    Digest::import_less_safe(bytes, hash.algorithm()).map_err(|_| wrong)
}
