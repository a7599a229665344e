//! Counters for the metrics of requests.

use std::sync::atomic::AtomicU64;

/// Counts of operations.
#[derive(Debug, Default)]
pub(crate) struct RequestCounters {
    pub(crate) committed: AtomicU64,
    pub(crate) refused: AtomicU64,
    pub(crate) conflicts: AtomicU64,
    pub(crate) unavailable: AtomicU64,
    pub(crate) outcome_unknown: AtomicU64,
    /// Turned away because their principal is over its rate.
    pub(crate) throttled: AtomicU64,
}
