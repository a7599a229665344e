//! Takes a node out of service without an effect on clients: the node accepts no new requests, finishes the open ones, and
//! hands over the leadership.
//!
//! A drained node still replicates and votes, and answers `status` and the operators. `conclave node undrain` or a restart
//! puts the node back into service. The state is not stored: most nodes are drained for a restart, and should serve after it.
//! A node also drains itself before it stops.

use std::sync::Arc;
use std::sync::atomic::{AtomicU8, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use conclave_proto::peer::NodeStatusRequest;
use conclave_replica::log::Room;
use conclave_seal::RaftId;
use futures::future::join_all;
use tokio_util::task::TaskTracker;
use tokio_util::task::task_tracker::TaskTrackerToken;
use tonic::Status;
use tracing::{info, warn};

use crate::dialer::RequiredProof;
use crate::hosted::HostedDomain;
use crate::meta::unavailable;
use crate::node::Node;
use crate::peer;

/// How many log entries the next leader may lack when it is chosen. It gets them before its election.
const TARGET_LAG_MAX: u64 = 64;
/// How long open requests may take to end. Requests have a deadline of their own (8 s).
pub(crate) const FINISH_TIMEOUT: Duration = Duration::from_secs(10);
/// The same for a node that stops.
const SHUTDOWN_FINISH_TIMEOUT: Duration = Duration::from_secs(5);
/// How long a leader that cannot serve waits before it hands over. A node that is just opening keeps the leadership.
const UNHEALTHY_GRACE: Duration = Duration::from_secs(1);
/// The least time between two attempts to hand over.
const TRANSFER_RETRY_INTERVAL: Duration = Duration::from_secs(5);

const SERVING: u8 = 0;
const DRAINED: u8 = 1;
const STOPPING: u8 = 2;

/// Whether the node accepts requests, and the number of open requests.
#[derive(Default)]
pub(crate) struct RequestGate {
    state: AtomicU8,
    /// The log index of the newest drain or undrain.
    last_command_index: AtomicU64,
    requests: TaskTracker,
}

impl RequestGate {
    /// Accepts a request, as long as the returned token lives. Otherwise, the error tells clients to use another node.
    pub(crate) fn enter(&self) -> Result<TaskTrackerToken, Status> {
        // The request is counted first, so a drain that begins now waits for this request.
        let token = self.requests.token();
        self.closed_reason()
            .map_or(Ok(token), |reason| Err(unavailable(format!("{reason}; retry on another"))))
    }

    /// Why the node accepts no requests. None: it accepts them.
    pub(crate) fn closed_reason(&self) -> Option<&'static str> {
        match self.state.load(Ordering::SeqCst) {
            SERVING => None,
            DRAINED => Some("this node is drained"),
            _ => Some("this node is stopping"),
        }
    }

    /// Whether no drain or undrain with a higher log index has arrived before.
    pub(crate) fn accept_command(&self, log_index: u64) -> bool {
        self.last_command_index.fetch_max(log_index, Ordering::SeqCst) <= log_index
    }

    /// Accepts requests again, unless the node is stopping.
    pub(crate) fn reopen(&self) {
        let _ = self.state.compare_exchange(DRAINED, SERVING, Ordering::SeqCst, Ordering::SeqCst);
    }

    fn close(&self, reason: u8) {
        self.state.fetch_max(reason, Ordering::SeqCst);
    }

    /// Whether all open requests end within `limit`.
    async fn wait_until_idle(&self, limit: Duration) -> bool {
        self.requests.close();
        let finished = tokio::time::timeout(limit, self.requests.wait()).await.is_ok();
        self.requests.reopen();
        finished
    }
}

/// Drains this node. When this returns, another node leads and no request is open.
pub(crate) async fn drain_this_node(
    node: &Arc<Node>,
    hosted: &Arc<HostedDomain>,
) -> Result<(), Status> {
    node.gate.close(DRAINED);
    hosted.replica.set_reluctant(true);
    transfer_leadership(node, hosted).await.map_err(unavailable)?;
    if !node.gate.wait_until_idle(FINISH_TIMEOUT).await {
        return Err(unavailable(
            "drained, but requests are still open; repeat it to wait for them",
        ));
    }
    info!("drained by order");
    Ok(())
}

/// Drains a node that stops. The node stops even if this fails.
pub(crate) async fn drain_for_shutdown(node: &Arc<Node>) {
    node.gate.close(STOPPING);
    let Some(hosted) = node.hosted() else { return };
    hosted.replica.set_reluctant(true);
    if let Err(reason) = transfer_leadership(node, &hosted).await {
        warn!(reason, "stopping without handing leadership over: the others will elect");
    }
    if !node.gate.wait_until_idle(SHUTDOWN_FINISH_TIMEOUT).await {
        warn!(
            "stopping while requests are open: their clients will be told that the outcome is unknown"
        );
    }
}

/// Hands over the leadership if this node cannot serve. The keeper calls this in each round.
#[derive(Default)]
pub(crate) struct LeaderHealth {
    unhealthy_since: Option<Instant>,
    last_attempt: Option<Instant>,
}

impl LeaderHealth {
    /// Checks whether this node leads and cannot serve. If so, hands over in the background.
    pub(crate) fn check(&mut self, node: &Arc<Node>, hosted: &Arc<HostedDomain>) {
        let is_unhealthy = !hosted.is_open()
            || node.gate.closed_reason().is_some()
            || hosted.replica.status().log_room != Room::Enough;
        hosted.replica.set_reluctant(is_unhealthy);
        let leads = || hosted.replica.status().leader == Some(hosted.raft_id().0);
        if !is_unhealthy || !leads() {
            self.unhealthy_since = None;
            return;
        }
        let since = *self.unhealthy_since.get_or_insert_with(Instant::now);
        let tried = self.last_attempt.is_some_and(|at| at.elapsed() < TRANSFER_RETRY_INTERVAL);
        if since.elapsed() < UNHEALTHY_GRACE || tried {
            return;
        }
        self.last_attempt = Some(Instant::now());
        let (node, hosted) = (Arc::clone(node), Arc::clone(hosted));
        tokio::spawn(async move {
            if let Err(reason) = transfer_leadership(&node, &hosted).await {
                tracing::debug!(reason, "this node leads though it cannot serve");
            }
        });
    }
}

/// Hands the leadership to a voter that lacks only the last log entries. Does nothing if this node does not lead.
async fn transfer_leadership(node: &Arc<Node>, hosted: &Arc<HostedDomain>) -> Result<(), String> {
    if !is_leader(hosted) {
        return Ok(());
    }
    let targets = find_transfer_targets(node, hosted).await;
    let mut reason = "no other voter is open, up to date and serving".to_owned();
    for target in targets {
        match hosted.replica.transfer_leader(target).await {
            Ok(()) => {
                info!(target, "leadership handed over");
                return Ok(());
            }
            Err(_) if !is_leader(hosted) => return Ok(()),
            Err(error) => reason = error.to_string(),
        }
    }
    Err(reason)
}

fn is_leader(hosted: &HostedDomain) -> bool {
    hosted.replica.status().leader == Some(hosted.raft_id().0)
}

/// The other voters that can lead, the best first.
pub(crate) async fn find_transfer_targets(
    node: &Arc<Node>,
    hosted: &Arc<HostedDomain>,
) -> Vec<u64> {
    let status = hosted.replica.status();
    let members = hosted.members().unwrap_or_default().members;
    let own = hosted.raft_id().0;
    let calls = members
        .into_iter()
        .filter(|member| member.raft_id != own && status.voters.contains(&member.raft_id))
        .map(|member| {
            // Only a leader knows how far the others are behind.
            let lag = match is_leader(hosted) {
                true => status.lags.get(&member.raft_id).copied().unwrap_or(u64::MAX),
                false => 0,
            };
            async move {
                let to = Some((hosted.domain_id(), RaftId(member.raft_id)));
                let mut client =
                    peer::client(node, &member.name, &member.peer, to, RequiredProof::Open).ok()?;
                let response = client.node_status(NodeStatusRequest { asker: hosted.raft_id().0 });
                let response = peer::call(peer::STATUS_TIMEOUT, response).await.ok()?;
                let is_suitable =
                    lag <= TARGET_LAG_MAX && !response.drained && response.state == "open";
                is_suitable.then_some((lag, member.raft_id))
            }
        });
    let mut targets: Vec<_> = join_all(calls).await.into_iter().flatten().collect();
    targets.sort_unstable();
    targets.into_iter().map(|(_, raft_id)| raft_id).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_closed_gate_waits_for_running_requests() {
        let gate = RequestGate::default();
        let request = gate.enter().unwrap();
        gate.close(DRAINED);
        assert!(gate.enter().unwrap_err().message().contains("drained"));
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
        assert!(gate.enter().unwrap_err().message().contains("stopping"));
    }
}
