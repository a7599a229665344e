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

use crate::dialer::Wanted;
use crate::hosted::Hosted;
use crate::meta::unavailable;
use crate::node::Node;
use crate::peer;

/// How many log entries the next leader may lack when it is chosen. It gets them before its election.
const HEIR_LAG_MAX: u64 = 64;
/// How long open requests may take to end. Requests have a deadline of their own (8 s).
pub(crate) const FINISH_MAX: Duration = Duration::from_secs(10);
/// The same for a node that stops.
const STOP_FINISH_MAX: Duration = Duration::from_secs(5);
/// How long a leader that cannot serve waits before it hands over. A node that is just opening keeps the leadership.
const UNFIT_FOR: Duration = Duration::from_secs(1);
/// The least time between two attempts to hand over.
const HAND_OVER_AGAIN: Duration = Duration::from_secs(5);

const SERVING: u8 = 0;
const DRAINED: u8 = 1;
const STOPPING: u8 = 2;

/// Whether the node accepts requests, and the number of open requests.
#[derive(Default)]
pub(crate) struct Admission {
    state: AtomicU8,
    /// The log index of the newest drain or undrain.
    last_order: AtomicU64,
    requests: TaskTracker,
}

impl Admission {
    /// Accepts a request, as long as the returned token lives. Otherwise, the error tells clients to use another node.
    pub(crate) fn enter(&self) -> Result<TaskTrackerToken, Status> {
        // The request is counted first, so a drain that begins now waits for this request.
        let token = self.requests.token();
        self.refuses().map_or(Ok(token), |why| Err(unavailable(format!("{why}; retry on another"))))
    }

    /// Why the node accepts no requests. None: it accepts them.
    pub(crate) fn refuses(&self) -> Option<&'static str> {
        match self.state.load(Ordering::SeqCst) {
            SERVING => None,
            DRAINED => Some("this node is drained"),
            _ => Some("this node is stopping"),
        }
    }

    /// Whether no drain or undrain with a higher log index has arrived before.
    pub(crate) fn accept_order(&self, log_index: u64) -> bool {
        self.last_order.fetch_max(log_index, Ordering::SeqCst) <= log_index
    }

    /// Accepts requests again, unless the node is stopping.
    pub(crate) fn reopen(&self) {
        let _ = self.state.compare_exchange(DRAINED, SERVING, Ordering::SeqCst, Ordering::SeqCst);
    }

    fn close(&self, why: u8) {
        self.state.fetch_max(why, Ordering::SeqCst);
    }

    /// Whether all open requests end within `limit`.
    async fn finished(&self, limit: Duration) -> bool {
        self.requests.close();
        let finished = tokio::time::timeout(limit, self.requests.wait()).await.is_ok();
        self.requests.reopen();
        finished
    }
}

/// Drains this node. When this returns, another node leads and no request is open.
pub(crate) async fn drain(node: &Arc<Node>, hosted: &Arc<Hosted>) -> Result<(), Status> {
    node.admission.close(DRAINED);
    hosted.replica.set_reluctant(true);
    hand_over(node, hosted).await.map_err(unavailable)?;
    if !node.admission.finished(FINISH_MAX).await {
        return Err(unavailable(
            "drained, but requests are still open; repeat it to wait for them",
        ));
    }
    info!("drained by order");
    Ok(())
}

/// Drains a node that stops. The node stops even if this fails.
pub(crate) async fn before_stop(node: &Arc<Node>) {
    node.admission.close(STOPPING);
    let Some(hosted) = node.hosted() else { return };
    hosted.replica.set_reluctant(true);
    if let Err(why) = hand_over(node, &hosted).await {
        warn!(why, "stopping without handing leadership over: the others will elect");
    }
    if !node.admission.finished(STOP_FINISH_MAX).await {
        warn!(
            "stopping while requests are open: their clients will be told that the outcome is unknown"
        );
    }
}

/// Hands over the leadership if this node cannot serve. The keeper calls this in each round.
#[derive(Default)]
pub(crate) struct Fitness {
    unfit_since: Option<Instant>,
    tried: Option<Instant>,
}

impl Fitness {
    /// Checks whether this node leads and cannot serve. If so, hands over in the background.
    pub(crate) fn look(&mut self, node: &Arc<Node>, hosted: &Arc<Hosted>) {
        let unfit = !hosted.is_open()
            || node.admission.refuses().is_some()
            || hosted.replica.status().log_room != Room::Enough;
        hosted.replica.set_reluctant(unfit);
        let leads = || hosted.replica.status().leader == Some(hosted.raft_id().0);
        if !unfit || !leads() {
            self.unfit_since = None;
            return;
        }
        let since = *self.unfit_since.get_or_insert_with(Instant::now);
        let tried = self.tried.is_some_and(|at| at.elapsed() < HAND_OVER_AGAIN);
        if since.elapsed() < UNFIT_FOR || tried {
            return;
        }
        self.tried = Some(Instant::now());
        let (node, hosted) = (Arc::clone(node), Arc::clone(hosted));
        tokio::spawn(async move {
            if let Err(why) = hand_over(&node, &hosted).await {
                tracing::debug!(why, "this node leads though it cannot serve");
            }
        });
    }
}

/// Hands the leadership to a voter that lacks only the last log entries. Does nothing if this node does not lead.
async fn hand_over(node: &Arc<Node>, hosted: &Arc<Hosted>) -> Result<(), String> {
    if !leads(hosted) {
        return Ok(());
    }
    let heirs = heirs(node, hosted).await;
    let mut why = "no other voter is open, up to date and serving".to_owned();
    for heir in heirs {
        match hosted.replica.transfer_leader(heir).await {
            Ok(()) => {
                info!(heir, "leadership handed over");
                return Ok(());
            }
            Err(_) if !leads(hosted) => return Ok(()),
            Err(error) => why = error.to_string(),
        }
    }
    Err(why)
}

fn leads(hosted: &Hosted) -> bool {
    hosted.replica.status().leader == Some(hosted.raft_id().0)
}

/// The other voters that can lead, the best first.
pub(crate) async fn heirs(node: &Arc<Node>, hosted: &Arc<Hosted>) -> Vec<u64> {
    let status = hosted.replica.status();
    let members = hosted.members().unwrap_or_default().members;
    let own = hosted.raft_id().0;
    let asked = members
        .into_iter()
        .filter(|member| member.raft_id != own && status.voters.contains(&member.raft_id))
        .map(|member| {
            // Only a leader knows how far the others are behind.
            let lag = match leads(hosted) {
                true => status.lags.get(&member.raft_id).copied().unwrap_or(u64::MAX),
                false => 0,
            };
            async move {
                let to = Some((hosted.domain_id(), RaftId(member.raft_id)));
                let mut client =
                    peer::client_of(node, &member.name, &member.peer, to, Wanted::Open).ok()?;
                let answer = client.node_status(NodeStatusRequest { asker: hosted.raft_id().0 });
                let answer = peer::timed(peer::STATUS_TIMEOUT, answer).await.ok()?;
                let fit = lag <= HEIR_LAG_MAX && !answer.drained && answer.state == "open";
                fit.then_some((lag, member.raft_id))
            }
        });
    let mut heirs: Vec<_> = join_all(asked).await.into_iter().flatten().collect();
    heirs.sort_unstable();
    heirs.into_iter().map(|(_, raft_id)| raft_id).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_closed_door_waits_for_those_inside() {
        let door = Admission::default();
        let inside = door.enter().unwrap();
        door.close(DRAINED);
        assert!(door.enter().unwrap_err().message().contains("drained"));
        assert!(!door.finished(Duration::from_millis(1)).await);
        drop(inside);
        assert!(door.finished(Duration::from_secs(60)).await);
        door.reopen();
        drop(door.enter().unwrap());
    }

    #[test]
    fn a_stopping_node_is_not_reopened() {
        let door = Admission::default();
        door.close(STOPPING);
        door.close(DRAINED);
        door.reopen();
        assert!(door.enter().unwrap_err().message().contains("stopping"));
    }
}
