//! Counters for the metrics of a listener.

use std::sync::atomic::AtomicU64;

/// The metrics of a listener.
#[derive(Debug, Default)]
pub struct ListenerCounters {
    /// TCP connections, before any check.
    pub accepted: AtomicU64,
    /// Connections closed because of a quota.
    pub rejected: AtomicU64,
    /// Authenticated connections at this moment.
    pub open: AtomicU64,
    /// Connections closed because the peer was too slow.
    pub timed_out: AtomicU64,
    /// Connections closed because the peer's certificate expired or its CA was replaced.
    pub certificate_expired: AtomicU64,
    /// TLS handshakes and PROXY headers with an error or a timeout.
    pub handshake_failures: AtomicU64,
    /// Received request heads.
    pub requests_read: AtomicU64,
}
