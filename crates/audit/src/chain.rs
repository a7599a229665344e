//! The hash chain of the audit log. A *chain entry* wraps an encrypted audit entry, and its hash
//! covers the hash of the previous chain entry.
//!
//! Every replica calls `Head::append` when a transaction (txn) commits. A replica checks entries
//! from disk or from another node with `check_chain_entry`.
//!
//! The hash covers the digest of the ciphertext and a *commitment*, a salted hash of the plaintext.
//! So a *sealed* replica, which has no decryption keys, can extend the chain too, and an auditor
//! can check a decrypted entry against the chain.

use conclave_crypto::sha256;
use conclave_proto::audit::{ChainEntry, EncryptedEntry};

use crate::tree::Frontier;
use crate::{DomainId, Hash};

/// Maximum size of an encrypted audit entry, in bytes. Every txn carries a single entry, so the
/// limit bounds the growth rate of the log.
pub const MAX_ENCRYPTED: usize = 64 * 1024;

/// Maximum number of entries in a chain: more than any domain will write, and far from overflow.
pub const MAX_SIZE: u64 = 1 << 62;

const GENESIS_TAG: &[u8] = b"conclave/audit/genesis/v1";
const ENTRY_TAG: &[u8] = b"conclave/audit/step/v1";

/// The inputs to the hash of a chain entry, besides the index and the previous hash.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ChainFields {
    /// Cluster time of the batch, milliseconds since the Unix epoch.
    pub time_ms: u64,
    /// First half of the txn id: the Raft client session of the proposing node.
    pub session: u64,
    /// Second half of the txn id: the sequence number in the session.
    pub sequence: u64,
    /// First half of the revision: the Raft log index.
    pub log_index: u64,
    /// Second half of the revision: the offset in the batch.
    pub position: u32,
    /// The number of the audit key that encrypts the entry, from 1.
    pub key: u32,
    /// `SHA-256(salt ‖ entry)`.
    pub commitment: Hash,
    /// The digest of the ciphertext.
    pub ciphertext_sha256: Hash,
}

impl ChainFields {
    /// Extracts the hashed fields of a chain entry.
    ///
    /// # Errors
    /// Fails if the encrypted entry is missing or does not pass [`check_encrypted`].
    pub fn from_proto(chain_entry: &ChainEntry) -> Result<Self, ChainError> {
        let entry =
            chain_entry.entry.as_ref().ok_or(ChainError::NoEntry { index: chain_entry.index })?;
        Ok(Self {
            time_ms: chain_entry.time_ms,
            session: chain_entry.session,
            sequence: chain_entry.sequence,
            log_index: chain_entry.log_index,
            position: chain_entry.position,
            key: entry.key,
            commitment: check_encrypted(entry)?,
            ciphertext_sha256: sha256(&[&entry.ciphertext]),
        })
    }
}

/// Checks the lengths of an encrypted entry and returns the commitment.
///
/// # Errors
/// Fails if the commitment is not 32 bytes, or if the ciphertext is empty or too long.
pub fn check_encrypted(entry: &EncryptedEntry) -> Result<Hash, ChainError> {
    if entry.ciphertext.is_empty() || entry.ciphertext.len() > MAX_ENCRYPTED {
        return Err(ChainError::CiphertextLength { len: entry.ciphertext.len() });
    }
    let len = entry.commitment.len();
    entry.commitment.as_slice().try_into().map_err(|_| ChainError::CommitmentLength { len })
}

/// The hash of a chain entry: SHA-256 over the tag, the previous hash, the index and `data`.
/// Integers are fixed-width and big-endian.
pub fn chain_hash(prev: &Hash, index: u64, data: &ChainFields) -> Hash {
    sha256(&[
        ENTRY_TAG,
        prev,
        &index.to_be_bytes(),
        &data.time_ms.to_be_bytes(),
        &data.session.to_be_bytes(),
        &data.sequence.to_be_bytes(),
        &data.log_index.to_be_bytes(),
        &data.position.to_be_bytes(),
        &data.key.to_be_bytes(),
        &data.commitment,
        &data.ciphertext_sha256,
    ])
}

/// Checks that a chain entry has the index `expected` and follows the hash `prev`. Returns the
/// entry's hash.
///
/// # Errors
/// Fails if the entry is malformed, or has the wrong index or hash.
pub fn check_chain_entry(
    prev: &Hash,
    expected: u64,
    chain_entry: &ChainEntry,
) -> Result<Hash, ChainError> {
    if chain_entry.index != expected {
        return Err(ChainError::Index { expected, found: chain_entry.index });
    }
    let hash = chain_hash(prev, expected, &ChainFields::from_proto(chain_entry)?);
    match chain_entry.hash == hash {
        true => Ok(hash),
        false => Err(ChainError::Hash { index: expected }),
    }
}

/// The end of a chain: the size, the last hash, and the frontier (the roots of the perfect
/// subtrees) of the Merkle tree over all entries.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Head {
    /// The number of entries, and so the index of the next entry.
    pub size: u64,
    /// The hash of the last entry, or the genesis hash.
    pub hash: Hash,
    frontier: Frontier,
}

impl Head {
    /// The head of a domain's empty chain.
    pub fn genesis(domain: &DomainId) -> Self {
        Self { size: 0, hash: sha256(&[GENESIS_TAG, domain]), frontier: Frontier::default() }
    }

    /// Restores a head from a snapshot. Only a checkpoint can show whether the head is correct.
    ///
    /// # Errors
    /// Fails if the parts are malformed or inconsistent.
    pub fn from_parts(size: u64, hash: &[u8], frontier: &[Vec<u8>]) -> Result<Self, HeadError> {
        if size > MAX_SIZE {
            return Err(HeadError::Size { size });
        }
        let digest = |bytes: &[u8]| -> Result<Hash, HeadError> {
            bytes.try_into().map_err(|_| HeadError::DigestLength { len: bytes.len() })
        };
        let nodes = frontier.iter().map(|node| digest(node)).collect::<Result<Vec<_>, _>>()?;
        let found = nodes.len();
        let frontier =
            Frontier::from_parts(size, nodes).ok_or(HeadError::Frontier { size, found })?;
        Ok(Self { size, hash: digest(hash)?, frontier })
    }

    /// The roots of the tree's perfect subtrees, largest first, for [`Head::from_parts`].
    pub fn frontier(&self) -> &[Hash] {
        self.frontier.nodes()
    }

    /// Appends a new entry and returns its hash.
    pub fn append(&mut self, data: &ChainFields) -> Hash {
        self.append_hash(chain_hash(&self.hash, self.size, data));
        self.hash
    }

    /// Appends the hash of an entry that the caller has computed or verified.
    pub fn append_hash(&mut self, hash: Hash) {
        self.hash = hash;
        self.frontier.push(self.size, &self.hash);
        self.size += 1;
    }

    /// The change that the newest entry has made. `None` for an empty chain.
    pub fn last_step(&self) -> Option<HeadStep> {
        Some(HeadStep { hash: self.hash, subtree: *self.frontier().last()? })
    }

    /// Appends an entry without hashing. The head that made `step` must have been equal to this one.
    pub fn repeat_step(&mut self, step: HeadStep) {
        self.hash = step.hash;
        self.frontier.repeat_push(self.size, step.subtree);
        self.size += 1;
    }

    /// Appends an existing chain entry, after verifying the index and hash.
    ///
    /// # Errors
    /// See [`check_chain_entry`]. An error leaves the head unchanged.
    pub fn verify_and_append(&mut self, chain_entry: &ChainEntry) -> Result<Hash, ChainError> {
        self.append_hash(check_chain_entry(&self.hash, self.size, chain_entry)?);
        Ok(self.hash)
    }

    /// The RFC 6962 root over the hashes of all entries.
    pub fn root(&self) -> Hash {
        self.frontier.root()
    }
}

/// The change that one entry makes to a [`Head`], by which a copy of that head can follow. A step
/// has no encoding, because it is trusted only in the process that computed it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct HeadStep {
    hash: Hash,
    /// The root of the largest perfect subtree that ends with the entry.
    subtree: Hash,
}

/// The reason why an entry cannot be appended to the chain.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[expect(missing_docs, reason = "the messages explain the variants and fields")]
pub enum ChainError {
    #[error("entry {index} of the audit chain has no encrypted content")]
    NoEntry { index: u64 },
    #[error("the commitment of an audit entry has {len} bytes instead of 32")]
    CommitmentLength { len: usize },
    #[error("an encrypted audit entry has {len} bytes instead of 1 to {MAX_ENCRYPTED}")]
    CiphertextLength { len: usize },
    #[error("expected entry {expected} of the audit chain, found entry {found}")]
    Index { expected: u64, found: u64 },
    /// The entry, or an earlier entry, was altered after the commit.
    #[error("hash mismatch at entry {index} of the audit chain")]
    Hash { index: u64 },
}

/// An error from [`Head::from_parts`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[expect(missing_docs, reason = "the messages explain the variants and fields")]
pub enum HeadError {
    #[error("the audit head claims {size} entries; the limit is {MAX_SIZE}")]
    Size { size: u64 },
    #[error("a digest in an audit head has {len} bytes instead of 32")]
    DigestLength { len: usize },
    #[error("a tree of {size} leaves has {} subtrees, not {found}", size.count_ones())]
    Frontier { size: u64, found: usize },
}
