//! The gate for client requests, closed during a drain or a shutdown.
//!
//! A handler calls `enter` before a request. A drain closes the gate, and then waits until the
//! running requests have ended. The states are ordered: serving, drained, stopping. Only a drained
//! gate can open again.

use std::sync::atomic::{AtomicU8, AtomicU64, Ordering};
use std::time::Duration;

use tokio_util::task::TaskTracker;
use tokio_util::task::task_tracker::TaskTrackerToken;

use crate::error::{RequestError, unavailable};

const SERVING: u8 = 0;
pub(crate) const DRAINED: u8 = 1;
pub(crate) const STOPPING: u8 = 2;

/// Whether the node accepts requests, and the number of open requests.
#[derive(Default)]
pub(crate) struct RequestGate {
    state: AtomicU8,
    /// The log index of the newest drain or undrain.
    last_command_index: AtomicU64,
    requests: TaskTracker,
}

impl RequestGate {
    /// Admits a request for the lifetime of the returned guard. The error tells clients to use
    /// another node.
    pub(crate) fn enter(&self) -> Result<TaskTrackerToken, RequestError> {
        // The request is counted first, so a drain that begins now waits for this request.
        let token = self.requests.token();
        match self.closed_reason() {
            None => Ok(token),
            Some(reason) => Err(unavailable(format!("{reason}; retry on another node"))),
        }
    }

    /// Why the node rejects requests. `None` while the node is serving.
    pub(crate) fn closed_reason(&self) -> Option<&'static str> {
        match self.state.load(Ordering::SeqCst) {
            SERVING => None,
            DRAINED => Some("this node is drained"),
            _ => Some("this node is stopping"),
        }
    }

    /// Records a drain or undrain command by the log index of its audit entry. Returns false if a
    /// command with a higher index has already arrived, because the network may reorder commands.
    pub(crate) fn accept_command(&self, log_index: u64) -> bool {
        self.last_command_index.fetch_max(log_index, Ordering::SeqCst) <= log_index
    }

    /// Accepts requests again, unless the node is stopping.
    pub(crate) fn reopen(&self) {
        let _ = self.state.compare_exchange(DRAINED, SERVING, Ordering::SeqCst, Ordering::SeqCst);
    }

    pub(crate) fn close(&self, reason: u8) {
        self.state.fetch_max(reason, Ordering::SeqCst);
    }

    /// Whether all open requests end within `limit`.
    pub(crate) async fn wait_until_idle(&self, limit: Duration) -> bool {
        self.requests.close();
        let finished = tokio::time::timeout(limit, self.requests.wait()).await.is_ok();
        self.requests.reopen();
        finished
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_closed_gate_waits_for_running_requests() {
        let gate = RequestGate::default();
        let request = gate.enter().unwrap();
        gate.close(DRAINED);
        assert!(gate.enter().unwrap_err().message.contains("drained"));
        assert!(!gate.wait_until_idle(Duration::from_millis(1)).await);
        drop(request);
        assert!(gate.wait_until_idle(Duration::from_secs(60)).await);
        gate.reopen();
        drop(gate.enter().unwrap());
    }

    #[test]
    fn a_stopping_node_is_not_reopened() {
        let gate = RequestGate::default();
        gate.close(STOPPING);
        gate.close(DRAINED);
        gate.reopen();
        assert!(gate.enter().unwrap_err().message.contains("stopping"));
    }
}
