//! The errors of snapshots.

use std::io;
use std::path::PathBuf;

use super::file::SnapshotFileError;
use crate::audit_log::AuditLogError;
use crate::codec::CodecError;
use crate::disk::{FileError, REMEDY, is_out_of_space, is_transient};

/// Why a snapshot could not be written, read or installed.
#[derive(Debug, thiserror::Error)]
#[expect(missing_docs, reason = "the messages describe the variants and their fields")]
pub enum SnapshotError {
    #[error(transparent)]
    Snapshot(#[from] SnapshotFileError),
    #[error("snapshot: {0}")]
    File(#[from] FileError),
    /// Raft's metadata in the header is invalid.
    #[error("snapshot {}: {source}", file.display())]
    Meta { file: PathBuf, source: CodecError },
    /// The store cannot restore a state from the items.
    #[error("snapshot {}: {source}", file.display())]
    Restore { file: PathBuf, source: Box<conclave_store::RestoreError> },
    /// Raft's metadata and the store's state have different last log indexes.
    #[error("snapshot {} contradicts itself about its last log entry", file.display())]
    IndexMismatch { file: PathBuf },
    /// The file is a valid snapshot, but not the snapshot that this process checked.
    #[error("snapshot {} changed after it was checked; find out who can write to this disk", file.display())]
    Changed { file: PathBuf },
    /// The list of the audit log's gaps is not the list that the snapshot's name refers to.
    #[error("{} is damaged. {REMEDY}", file.display())]
    Gaps { file: PathBuf },
    /// The blob index failed.
    #[error("{0}")]
    Blob(Box<dyn std::error::Error + Send + Sync>),
    #[error("cannot write a snapshot before the first log entry is applied")]
    NothingApplied,
    #[error(transparent)]
    AuditLog(#[from] AuditLogError),
    #[error("the fetched audit entries do not lead to the snapshot's chain head")]
    ChainMismatch,
    /// openraft tried to install a snapshot that was never received, which is a bug.
    #[error("this snapshot was not received")]
    NotReceived,
}

impl SnapshotError {
    /// Whether another attempt may succeed, for example after a full disk.
    pub(crate) fn is_transient(&self) -> bool {
        self.io_error().is_some_and(is_transient)
    }

    pub(super) fn is_out_of_space(&self) -> bool {
        self.io_error().is_some_and(is_out_of_space)
    }

    fn io_error(&self) -> Option<&io::Error> {
        match self {
            Self::File(error)
            | Self::Snapshot(SnapshotFileError::File(error))
            | Self::AuditLog(AuditLogError::File(error)) => Some(&error.source),
            _ => None,
        }
    }
}

impl From<SnapshotError> for io::Error {
    fn from(error: SnapshotError) -> Self {
        io::Error::other(error)
    }
}
