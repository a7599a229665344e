//! Counters for the metrics of a listener.

use std::sync::atomic::AtomicU64;

/// Counts of one listener.
#[derive(Debug, Default)]
pub struct ListenerCounters {
    /// TCP connections, before any check.
    pub accepted: AtomicU64,
    /// Closed at once, over a quota.
    pub rejected: AtomicU64,
    /// Let in now.
    pub open: AtomicU64,
    /// Closed because the peer was too slow.
    pub timed_out: AtomicU64,
    /// Closed because the certificate they were let in with is not good any more.
    pub certificate_expired: AtomicU64,
    /// TLS handshakes with an error or a timeout.
    pub handshake_failures: AtomicU64,
    /// Received request heads.
    pub requests_read: AtomicU64,
}
