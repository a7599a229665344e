//! The errors of a recovery.

use std::path::PathBuf;

use crate::audit_log::AuditLogError;
use crate::disk::FileError;
use crate::log::OpenError;
use crate::snapshot::SnapshotError;
use crate::state_machine::ApplyError;

/// Why a recovery failed.
#[derive(Debug, thiserror::Error)]
#[expect(missing_docs, reason = "the messages describe the variants and their fields")]
pub enum RecoveryError {
    #[error("{}: found no log entry and no snapshot; recover from another disk", path.display())]
    Empty { path: PathBuf },
    /// The log does not continue the snapshot.
    #[error(
        "{}: the log begins after entry {wanted}, where the snapshot ends; put the newest snapshot back, or recover from another disk",
        path.display()
    )]
    Gap { path: PathBuf, wanted: u64 },
    #[error(
        "the source changed while it was read; stop all processes that use the source, then try again"
    )]
    Changed,
    #[error(
        "{}: the snapshot's audit log is missing; pass its directory with --audit-dir",
        path.display()
    )]
    NoAudit { path: PathBuf },
    #[error(transparent)]
    File(#[from] FileError),
    #[error(transparent)]
    Log(#[from] OpenError),
    #[error("Raft log: {0}")]
    LogIo(#[from] std::io::Error),
    #[error(transparent)]
    Snapshot(#[from] SnapshotError),
    #[error(transparent)]
    AuditLog(#[from] AuditLogError),
    /// The log contains an entry that this version must not apply.
    #[error(transparent)]
    Fatal(#[from] conclave_store::Fatal),
    #[error(transparent)]
    Apply(#[from] ApplyError),
}
