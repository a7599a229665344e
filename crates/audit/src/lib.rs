//! The audit log: entries, the hash chain, signed checkpoints, exports and their verification.
//!
//! Every audited operation yields an *entry*, which a node encrypts and replicates through Raft.
//! Every replica appends the entry's *commitment* (a salted hash) to a hash chain. For an auditor,
//! a node decrypts the log into an *export* and signs a *checkpoint*: the log's size and hashes.
//! Every *domain* (a Raft group with keys) has a separate log.
//!
//! The crate is pure: no decryption, no files, no clock. `conclave-replica` stores the segment
//! files, `conclave-seal` decrypts the entries, and the command line reads exports.
//!
//! From the bottom up:
//!
//! - [`entry`]: the encoding of an audit entry, and the commitment.
//! - [`action`] and [`parameters`]: the vocabulary of entries, for writers and readers.
//! - [`packed`]: the short form in which nodes store an entry.
//! - [`annotation`]: results and the texts of policies in an entry.
//! - [`chain`] and [`tree`]: the hash chain, and the Merkle tree over the chain's hashes.
//! - [`segment`]: the format on disk.
//! - [`note`] and [`checkpoint`]: the domain's signature over the log.
//! - [`export`]: the format for auditors.
//! - [`verify`]: checks an export without trusting its source.
//! - [`receipt`]: the proof that one entry is in the log.
//! - [`archive`]: compressed exports with signed summaries, for the entries that have left the nodes.
//! - [`event`]: the format for a SIEM.
//! - [`aliases`]: the keys that each alias has named.
//! - [`repeats`]: the further attempts of a request.
//! - [`residency`]: where keys could have been, according to the entries.
//! - [`subject`]: the callers with a token or with temporary credentials.
//! - [`accounts`]: the accounts in an entry, and what a further account may read.
//! - [`index`]: the conditions of a search, and the index that finds the matching entries.

pub mod accounts;
pub mod action;
pub mod alerts;
pub mod aliases;
pub mod annotation;
pub mod archive;
pub mod chain;
pub mod checkpoint;
pub mod entry;
pub mod erasure;
pub mod event;
pub mod export;
pub mod index;
pub mod note;
pub mod packed;
pub mod parameters;
pub mod receipt;
pub mod rejected;
pub mod repeats;
pub mod residency;
pub mod segment;
pub mod subject;
pub mod tree;
mod utc;
pub mod verify;
mod wire;

pub use chain::{
    ChainError, ChainFields, Head, HeadError, HeadStep, MAX_ENCRYPTED, chain_hash,
    check_chain_entry, check_encrypted,
};
pub use checkpoint::{Checkpoint, Origin};
pub use entry::{EntryError, check_entry, commitment, decode_entry, encode_entry, new_entry};
pub use note::{NoteError, VerifierKey};
pub use utc::Utc;
pub use verify::{Expectation, ExpectationError, Finding, Report, Verifier};

/// A SHA-256 digest of a chain entry, a tree node or a ciphertext.
pub type Hash = [u8; 32];

/// The unique id of a domain, fixed at the domain's creation and independent of the domain's name.
pub type DomainId = [u8; 16];
