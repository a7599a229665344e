//! The gate for client requests, closed during a drain or a shutdown.
//!
//! A handler calls `enter` before a request. A drain closes the gate, and then waits until the
//! running requests have ended. Only a drained gate can open again.
//!
//! A *grace* can precede the closing: the node reports *not ready* but still serves, so that a load
//! balancer has time to notice.

use std::sync::atomic::{AtomicU8, AtomicU64, Ordering};
use std::time::Duration;

use conclave_api::error::{RequestError, unavailable};
use tokio::sync::Notify;
use tokio_util::task::TaskTracker;
use tokio_util::task::task_tracker::TaskTrackerToken;

const SERVING: u8 = 0;
const GRACE_OF_DRAIN: u8 = 1;
const DRAINED: u8 = 2;
const GRACE_OF_STOP: u8 = 3;
const STOPPING: u8 = 4;

/// Whether the node accepts requests, and the number of open requests.
#[derive(Default)]
pub(crate) struct RequestGate {
    state: AtomicU8,
    /// The log index of the newest drain or undrain.
    last_command_index: AtomicU64,
    requests: TaskTracker,
    end_of_grace: Notify,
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
            GRACE_OF_DRAIN | GRACE_OF_STOP => None,
            state => describe(state),
        }
    }

    /// Like [`Self::closed_reason`], but already during the grace.
    pub(crate) fn leaving_reason(&self) -> Option<&'static str> {
        describe(self.state.load(Ordering::SeqCst))
    }

    pub(crate) fn is_in_grace(&self) -> bool {
        matches!(self.state.load(Ordering::SeqCst), GRACE_OF_DRAIN | GRACE_OF_STOP)
    }

    /// Completes at the next [`Self::announce_end_of_grace`].
    pub(crate) async fn wait_for_end_of_grace(&self) {
        self.end_of_grace.notified().await;
    }

    pub(crate) fn announce_end_of_grace(&self) {
        self.end_of_grace.notify_waiters();
    }

    /// Records a drain or undrain command by the log index of its audit entry. Returns false if a
    /// command with a higher index has already arrived, because the network may reorder commands.
    pub(crate) fn accept_command(&self, log_index: u64) -> bool {
        self.last_command_index.fetch_max(log_index, Ordering::SeqCst) <= log_index
    }

    /// Accepts requests again, unless the node is stopping.
    pub(crate) fn reopen(&self) {
        self.change(&[GRACE_OF_DRAIN, DRAINED], SERVING);
    }

    /// Begins the grace, if the node is serving.
    pub(crate) fn begin_drain(&self) {
        self.change(&[SERVING], GRACE_OF_DRAIN);
    }

    /// Closes the gate for the command at `log_index`. Returns false if a newer command has arrived
    /// during the grace.
    pub(crate) fn finish_drain(&self, log_index: u64) -> bool {
        let is_newest = self.accept_command(log_index);
        if is_newest {
            self.change(&[GRACE_OF_DRAIN], DRAINED);
        }
        is_newest
    }

    /// Begins the grace, unless the gate is already closed.
    pub(crate) fn begin_stop(&self) {
        if !self.change(&[SERVING, GRACE_OF_DRAIN], GRACE_OF_STOP) {
            self.finish_stop();
        }
    }

    pub(crate) fn finish_stop(&self) {
        self.state.store(STOPPING, Ordering::SeqCst);
    }

    /// Returns whether the state was among `from`.
    fn change(&self, from: &[u8], to: u8) -> bool {
        let next = |state| from.contains(&state).then_some(to);
        self.state.try_update(Ordering::SeqCst, Ordering::SeqCst, next).is_ok()
    }

    /// Whether all open requests end within `limit`.
    pub(crate) async fn wait_until_idle(&self, limit: Duration) -> bool {
        self.requests.close();
        let finished = tokio::time::timeout(limit, self.requests.wait()).await.is_ok();
        self.requests.reopen();
        finished
    }
}

fn describe(state: u8) -> Option<&'static str> {
    match state {
        SERVING => None,
        GRACE_OF_DRAIN | DRAINED => Some("this node is drained"),
        _ => Some("this node is stopping"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_closed_gate_waits_for_running_requests() {
        let gate = RequestGate::default();
        let request = gate.enter().unwrap();
        gate.begin_drain();
        assert!(gate.leaving_reason().is_some() && gate.enter().is_ok());
        assert!(gate.finish_drain(1));
        assert!(gate.enter().unwrap_err().message.contains("drained"));
        assert!(!gate.wait_until_idle(Duration::from_millis(1)).await);
        drop(request);
        assert!(gate.wait_until_idle(Duration::from_secs(60)).await);
        gate.reopen();
        drop(gate.enter().unwrap());
    }

    #[test]
    fn the_grace_of_a_replaced_drain_closes_nothing() {
        let gate = RequestGate::default();
        gate.begin_drain();
        gate.reopen();
        assert!(gate.accept_command(3));
        gate.begin_drain();
        assert!(!gate.finish_drain(1) && gate.is_in_grace());
        assert!(gate.finish_drain(3));
        gate.begin_stop();
        assert!(gate.enter().is_err(), "a drained node gets no second grace");
    }

    #[test]
    fn a_stopping_node_is_not_reopened() {
        let gate = RequestGate::default();
        gate.begin_stop();
        gate.reopen();
        assert!(gate.is_in_grace());
        gate.finish_stop();
        gate.begin_drain();
        gate.finish_drain(1);
        gate.reopen();
        assert!(gate.enter().unwrap_err().message.contains("stopping"));
    }
}
