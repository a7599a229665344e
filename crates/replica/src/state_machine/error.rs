//! The errors of apply.

use conclave_store::Fatal;

use super::index::IndexError;
use crate::audit_log::AuditLogError;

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
