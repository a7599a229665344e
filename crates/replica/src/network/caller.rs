//! Checks on the sender of a peer message: current membership, and plausible terms and log indexes.
//!
//! The server admits a caller when a call begins. A stream or a waiting request may outlive the
//! caller's membership, so the handlers repeat the check through `PeerCaller`.

use std::sync::Arc;

use conclave_input::time::DAY_MS;
use tonic::{Request, Status};

/// An upper bound for the growth of terms and log indexes per millisecond since 1970. Without a
/// bound, a compromised member could send the term `u64::MAX`, and no later election would be
/// possible. A bound from the wall clock is about the same on all nodes, and keeps growing.
const PER_MS_MAX: u64 = 1 << 20;
/// How far the clocks of two nodes may differ.
const CLOCK_SKEW_MS: u64 = DAY_MS;

/// The node that sent a request. The server adds a `PeerCaller` to the extensions of each request.
#[derive(Clone)]
pub struct PeerCaller {
    pub(crate) name: String,
    check: Arc<dyn Fn() -> Result<(), Status> + Send + Sync>,
}

impl PeerCaller {
    /// `name` comes from the caller's certificate. `check` tells whether the caller is still
    /// admitted.
    pub fn new(
        name: String,
        check: impl Fn() -> Result<(), Status> + Send + Sync + 'static,
    ) -> Self {
        Self { name, check: Arc::new(check) }
    }

    /// Refuses a node that was removed after the call began.
    ///
    /// # Errors
    /// Permission denied.
    pub fn check(&self) -> Result<(), Status> {
        (self.check)()
    }

    /// The sender of a request. `None` if the server does not check its callers, as in tests.
    pub(crate) fn of<T>(request: &Request<T>) -> Option<Self> {
        request.extensions().get().cloned()
    }
}

/// Refuses a node that was removed after the call began. Calls may last long, and messages may
/// arrive late.
pub(crate) fn check(caller: Option<&PeerCaller>) -> Result<(), Status> {
    caller.map_or(Ok(()), PeerCaller::check)
}

/// Whether a term or a log index is possible at the Unix time `now_ms`.
pub(crate) fn is_possible(number: u64, now_ms: u64) -> bool {
    number <= now_ms.saturating_add(CLOCK_SKEW_MS).saturating_mul(PER_MS_MAX)
}
