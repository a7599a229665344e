//! The result of a proposed txn (transaction).
//!
//! A caller reads records, makes a *decision*, and proposes the writes together with *guards*:
//! conditions that the records are still as the caller read them. A *revision* names the log entry,
//! and the position in the entry, at which a txn took effect.

use conclave_store::{BodyError, FailedGuard, LogIndex, Revision};

/// How a txn ended.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum TxnOutcome {
    /// The txn took effect.
    Committed(Revision),
    /// The txn had no effect, because the state has changed since the decision.
    Conflict {
        /// The caller should wait until this index is applied, then decide again.
        log_index: LogIndex,
        /// The first guard that failed; `None`: the decision was too old.
        on: Option<FailedGuard>,
    },
    /// The txn had no effect, because its idempotency key was used before.
    AlreadyApplied {
        /// The revision of the original txn.
        revision: Revision,
        /// The encrypted response of the original txn.
        response: Vec<u8>,
    },
}

/// Why a txn has no outcome. Except after `OutcomeUnknown`, the txn has no effect.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[expect(missing_docs, reason = "the messages describe the variants and their fields")]
pub enum ProposeError {
    /// The txn may have taken effect, or may take effect later.
    #[error("the outcome is unknown: the change may or may not have taken effect")]
    OutcomeUnknown,
    /// The txn was never proposed.
    #[error("no leader could be reached in time; nothing was done")]
    Unavailable,
    #[error("this node has too many requests waiting; nothing was done, try again later")]
    Overloaded,
    #[error("this node is stopping; nothing was done")]
    Stopped,
    #[error("the transaction is malformed: {0}")]
    Malformed(#[from] BodyError),
}
