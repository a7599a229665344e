//! The errors of apply, and of the blob index.

use std::path::PathBuf;

use conclave_store::Fatal;

use crate::audit_log::AuditLogError;
use crate::disk::FileError;

/// A fatal error of apply. The replica stops.
#[derive(Debug, thiserror::Error)]
#[expect(missing_docs, reason = "the messages describe the variants and their fields")]
pub enum ApplyError {
    #[error(transparent)]
    Replay(#[from] conclave_store::ReplayError),
    /// The log contains an entry that this version must not apply.
    #[error(transparent)]
    Fatal(#[from] Fatal),
    #[error(
        "log entry {index} contains an invalid command: {source}; replace this node with `conclave node replace`"
    )]
    Command { index: u64, source: prost::DecodeError },
    #[error(transparent)]
    AuditLog(#[from] AuditLogError),
    #[error(transparent)]
    BlobIndex(#[from] IndexError),
}

/// A failure of the blob index. The node stops, and rebuilds the index at the next start.
#[derive(Debug, thiserror::Error)]
#[expect(missing_docs, reason = "the messages describe the variants and their fields")]
pub enum IndexError {
    #[error("blob index: {0}")]
    File(#[from] FileError),
    #[error("blob index: {0}")]
    Sled(#[from] sled::Error),
    #[error("blob index: {0}")]
    Value(String),
    #[error("blob index: a rewrite needs {needed} free bytes in {dir}")]
    NoSpace { dir: PathBuf, needed: u64 },
}
