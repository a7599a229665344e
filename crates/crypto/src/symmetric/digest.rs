//! SHA-2 (FIPS 180-4), by aws-lc-rs, and BLAKE3.

use aws_lc_rs::digest::{self, Context, SHA256, SHA384, SHA512};
use zeroize::Zeroize;

use crate::secret::Secret;

/// Length of a SHA-256 digest, in bytes.
pub const DIGEST_LEN: usize = 32;

/// Inputs up to this length are joined on the stack. aws-lc's incremental interface allocates, and
/// costs more for each part than the copy.
const JOINED_LEN_MAX: usize = 512;

/// Hashes the concatenation of `parts`.
///
/// There is no separator, so the caller must include the length of any variable-length part.
pub fn sha256(parts: &[&[u8]]) -> [u8; DIGEST_LEN] {
    let len: usize = parts.iter().map(|part| part.len()).sum();
    let digest = match parts {
        [whole] => digest::digest(&SHA256, whole),
        _ if len <= JOINED_LEN_MAX => sha256_joined(parts),
        _ => {
            let mut context = Context::new(&SHA256);
            for part in parts {
                context.update(part);
            }
            context.finish()
        }
    };
    let mut out = [0; DIGEST_LEN];
    out.copy_from_slice(digest.as_ref());
    out
}

/// The SHA-256 hash of a secret. Whoever has the hash can test guesses of the secret.
#[expect(clippy::disallowed_methods, reason = "passes a secret to SHA-256")]
pub fn sha256_secret(secret: &Secret) -> [u8; DIGEST_LEN] {
    sha256(&[secret.expose()])
}

fn sha256_joined(parts: &[&[u8]]) -> digest::Digest {
    let mut joined = [0_u8; JOINED_LEN_MAX];
    let mut len = 0;
    for part in parts {
        joined[len..len + part.len()].copy_from_slice(part);
        len += part.len();
    }
    let digest = digest::digest(&SHA256, &joined[..len]);
    // A part may be a secret.
    joined[..len].zeroize();
    digest
}

/// Hashes the concatenation of `parts` with BLAKE3, which is several times faster than SHA-256 on a
/// processor without SHA instructions. Only for bytes that never leave a node, and hold no secret:
/// the state is not wiped.
///
/// Pass the longest part first. The hash works on many KiB at once only from aligned offsets.
pub fn blake3(parts: &[&[u8]]) -> [u8; DIGEST_LEN] {
    let mut hasher = blake3::Hasher::new();
    for part in parts {
        hasher.update(part);
    }
    hasher.finalize().into()
}

/// A hash function for signatures.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Hash {
    /// SHA-256.
    Sha256,
    /// SHA-384.
    Sha384,
    /// SHA-512.
    Sha512,
}

impl Hash {
    /// Length of a digest, in bytes.
    pub const fn digest_len(self) -> usize {
        match self {
            Self::Sha256 => 32,
            Self::Sha384 => 48,
            Self::Sha512 => 64,
        }
    }

    /// The digest of `message`.
    pub fn digest(self, message: &[u8]) -> Vec<u8> {
        digest::digest(self.algorithm(), message).as_ref().to_vec()
    }

    pub(crate) const fn algorithm(self) -> &'static digest::Algorithm {
        match self {
            Self::Sha256 => &SHA256,
            Self::Sha384 => &SHA384,
            Self::Sha512 => &SHA512,
        }
    }
}
