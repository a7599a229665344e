//! Counters for the metrics of requests.

use std::sync::atomic::AtomicU64;

/// The numbers of requests by outcome.
#[derive(Debug, Default)]
pub(crate) struct RequestCounters {
    pub(crate) committed: AtomicU64,
    pub(crate) refused: AtomicU64,
    pub(crate) conflicts: AtomicU64,
    pub(crate) unavailable: AtomicU64,
    pub(crate) outcome_unknown: AtomicU64,
    /// Rejected by the rate limit of the principal.
    pub(crate) throttled: AtomicU64,
    /// Rejected by the SigV4 listener, without a valid signature.
    pub(crate) unauthenticated: AtomicU64,
    /// Failed runs of the node's own backup job.
    pub(crate) backups_failed: AtomicU64,
}
