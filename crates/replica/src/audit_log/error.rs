//! The errors of the audit log.

use std::path::PathBuf;

use conclave_audit::segment;

use crate::disk::{FileError, REMEDY};

/// An error of the audit log on this disk. After damage, the node must be replaced and gets a new
/// Raft id.
#[derive(Debug, thiserror::Error)]
#[expect(missing_docs, reason = "the messages describe the variants and their fields")]
pub enum AuditLogError {
    #[error("audit log: {0}")]
    File(#[from] FileError),
    #[error("audit log: {}: {source}. {REMEDY}", file.display())]
    Header { file: PathBuf, source: segment::HeaderError },
    /// A file's header has the wrong segment number, domain or first index.
    #[error("audit log: {} is not the expected segment. {REMEDY}", file.display())]
    Misplaced { file: PathBuf },
    #[error("audit log: {}: {source}. {REMEDY}", file.display())]
    Frame { file: PathBuf, source: segment::FrameError },
    #[error("audit log: {} at byte {offset}: {source}. {REMEDY}", file.display())]
    Chain { file: PathBuf, offset: u64, source: conclave_audit::ChainError },
    /// The files do not end at the chain end of the last durable snapshot.
    #[error(
        "audit log: {} has {found} entries and does not match the chain of {named} entries in the last snapshot. {REMEDY}", dir.display()
    )]
    Differs { dir: PathBuf, found: u64, named: u64 },
    /// The entries `first..end` have valid checksums, but differ from the hashes in memory.
    #[error(
        "audit log: entries {first} to {end} changed while the node ran; find out who can write to this disk. {REMEDY}"
    )]
    Changed { first: u64, end: u64 },
    /// The background verification of the older files (the scrub) has not ended since the start.
    #[error("this node still checks its older audit files; ask another node, or try again later")]
    Unchecked,
    /// An append is out of order, which is a bug.
    #[error(
        "audit entry {index} of segment {number} is out of order: the log ends at {end} in segment {current}"
    )]
    OutOfOrder { index: u64, number: u64, end: u64, current: u64 },
    #[error("audit entries {first} to {end} were requested, but this node has only {have}")]
    Absent { first: u64, end: u64, have: u64 },
    #[error("audit entry {first} is archived; this node keeps the entries from {start} on")]
    Archived { first: u64, start: u64 },
    /// The request touches the gap `first..end`.
    #[error(
        "this node has yet to fetch the audit entries {first} to {} from the other members; ask another node, or try again later", end - 1
    )]
    NotFetched { first: u64, end: u64 },
    /// A peer's data is wrong, and this disk is intact.
    #[error("the fetched audit segment {number} does not fit the chain")]
    Fetched { number: u64 },
    #[error("audit log: {} was removed or cut short while the node ran. {REMEDY}", file.display())]
    Removed { file: PathBuf },
}

impl AuditLogError {
    /// Whether the files differ from the written data.
    pub(crate) fn is_damage(&self) -> bool {
        match self {
            Self::Header { .. } | Self::Misplaced { .. } | Self::Frame { .. } => true,
            Self::Chain { .. } | Self::Differs { .. } | Self::Changed { .. } => true,
            Self::Removed { .. } => true,
            Self::NotFetched { .. } | Self::Fetched { .. } => false,
            Self::File(_) | Self::OutOfOrder { .. } | Self::Unchecked => false,
            Self::Absent { .. } | Self::Archived { .. } => false,
        }
    }
}
