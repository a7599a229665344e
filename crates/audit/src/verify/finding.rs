//! The ways in which the verification of an *export* (the decrypted audit log) can fail.
//!
//! An export is a header, the entries, and a signed *checkpoint* with the log's size and hashes.
//! Each entry has a *commitment* (salted hash), a hash in the log's hash chain, and a *revision*
//! (position in the Raft log). An *expectation* is a size and hash that the auditor noted earlier.

use super::expectation::Expectation;
use crate::Hash;
use crate::export::LineError;
use crate::note::{NoteError, VerifierKey};

/// The first defect found in an export. The entries before the defect are authentic only if a
/// checkpoint or an expectation confirms them.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[expect(missing_docs, reason = "the messages explain the variants and fields")]
pub enum Finding {
    #[error("this is not an audit export: it does not begin with a header")]
    NoHeader,
    #[error("the export's header is invalid: {reason}")]
    Header { reason: LineError },
    /// A header between entries, as in concatenated files.
    #[error("found a second header instead of entry {index}: verify each export separately")]
    SecondHeader { index: u64 },
    /// The key name is not a valid origin, or the checkpoint belongs to a different log.
    #[error("header, audit key and checkpoint do not name the same log")]
    Origin,
    #[error(
        "the export names the audit key {named}, but the given key is {given}: the export belongs to another log or is forged. If the key was replaced, get the new one from the share holders, and end the history with an export that it has signed"
    )]
    OtherKey { given: VerifierKey, named: VerifierKey },
    /// A line is invalid. Lines count from 1. For the last line, `index` is the size of the log.
    #[error("entry {index} (line {line}) is invalid: {reason}")]
    Line { line: u64, index: u64, reason: LineError },
    /// An entry received from a node is invalid.
    #[error("entry {index} is invalid: {reason}")]
    Entry { index: u64, reason: LineError },
    /// No export has the entries `index..first`.
    #[error(
        "entries {index} to {} are missing: an export begins at entry {first}. Give all exports, oldest first; --partial accepts a history without its beginning",
        first - 1
    )]
    Gap { index: u64, first: u64 },
    /// An expectation concerns entries before the export.
    #[error(
        "the expected log of {expected} entries cannot be checked: the export begins at entry {first}. Give the earlier exports too"
    )]
    BeforeStart { expected: u64, first: u64 },
    #[error("entry {index} is missing or out of order: found entry {found} instead")]
    Sequence { index: u64, found: u64 },
    #[error("entry {index} is older than the previous entry")]
    Time { index: u64 },
    #[error("the revision of entry {index} is not higher than the previous revision")]
    Revision { index: u64 },
    /// The audit entry or its salt was altered.
    #[error("entry {index} was altered: it does not match its commitment")]
    Commitment { index: u64 },
    /// A hashed field was altered.
    #[error("entry {index} breaks the chain: its hash does not match its content")]
    Chain { index: u64 },
    /// The log contradicts an expectation.
    #[error(
        "at {} entries {} was expected, but the tree root is {}: one of the first {} entries has changed, or a restore or recovery has undone it",
        expected.size, hex::encode(expected.hash), hex::encode(root), expected.size
    )]
    Expected { expected: Expectation, root: Hash },
    /// The log is shorter than an expectation.
    #[error(
        "the export is truncated, too old or in the wrong order: it ends after {size} entries, but {expected} were expected"
    )]
    Truncated { expected: u64, size: u64 },
    #[error("the export is truncated: no checkpoint follows its {size} entries")]
    NoCheckpoint { size: u64 },
    #[error(
        "no audit key was given, and an export cannot authenticate itself: pass the verifier key that `conclave operator init` printed (CONCLAVE_AUDIT_KEY), from where you keep it, not from the export"
    )]
    NoKey,
    #[error("the checkpoint cannot be verified with the audit key: {reason}")]
    CheckpointSignature { reason: NoteError },
    #[error("the checkpoint was signed for {signed} entries, the export has {size}")]
    CheckpointSize { signed: u64, size: u64 },
    /// The entries form a consistent chain, but differ from the signed log.
    #[error(
        "the checkpoint was signed for other entries: its root does not match the {size} exported entries"
    )]
    CheckpointRoot { size: u64 },
    #[error(
        "the checkpoint was signed for another chain: its head does not match the {size} exported entries"
    )]
    CheckpointHead { size: u64 },
    #[error("unexpected data after the checkpoint: verify each export separately")]
    Trailing,
}

impl Finding {
    /// The index of the first bad or missing entry, if known.
    pub fn index(&self) -> Option<u64> {
        match self {
            Self::SecondHeader { index }
            | Self::Line { index, .. }
            | Self::Entry { index, .. }
            | Self::Gap { index, .. }
            | Self::Sequence { index, .. }
            | Self::Time { index }
            | Self::Revision { index }
            | Self::Commitment { index }
            | Self::Chain { index } => Some(*index),
            Self::Truncated { size, .. } | Self::NoCheckpoint { size } => Some(*size),
            Self::CheckpointSize { signed, size } => Some(*signed.min(size)),
            Self::NoHeader
            | Self::Header { .. }
            | Self::Origin
            | Self::OtherKey { .. }
            | Self::Expected { .. }
            | Self::BeforeStart { .. }
            | Self::NoKey
            | Self::CheckpointSignature { .. }
            | Self::CheckpointRoot { .. }
            | Self::CheckpointHead { .. }
            | Self::Trailing => None,
        }
    }
}
