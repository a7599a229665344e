//! Takes a node out of service without disturbing clients: the node accepts no new requests,
//! finishes the running requests, and transfers the leadership.
//!
//! A drained node still replicates and votes, and responds to `status` and to operators. `conclave
//! node undrain` or a restart puts the node back into service. The state is not stored, because
//! most nodes are drained for a restart and should serve afterwards. A node also drains itself at
//! shutdown.
//!
//! With `drain.grace`, the node first reports *not ready* for that time, and still serves.

use std::sync::Arc;
use std::time::Duration;

use conclave_api::error::{RequestError, precondition, unavailable};
use conclave_proto::peer::NodeStatusRequest;
use conclave_seal::RaftId;
use conclave_transport::call;
use futures::future::join_all;
use tracing::{info, warn};

use crate::hosted::HostedDomain;
use crate::node::Node;
use crate::peer::client::STATUS_TIMEOUT;
use crate::peer::dialer::RequiredProof;

/// How many log entries the target of a leadership transfer may lack. The target receives the
/// entries before its election.
const TARGET_LAG_MAX: u64 = 64;
/// How long open requests may take to end. Requests have a deadline of their own (8 s).
pub(crate) const FINISH_TIMEOUT: Duration = Duration::from_secs(10);
/// Replaces [`FINISH_TIMEOUT`] at shutdown.
const SHUTDOWN_FINISH_TIMEOUT: Duration = Duration::from_secs(5);

/// Drains this node for the command at `log_index`. After success, another node is the leader and no request is running.
pub(crate) async fn drain_this_node(
    node: &Arc<Node>,
    hosted: &Arc<HostedDomain>,
    log_index: u64,
) -> Result<(), RequestError> {
    node.gate.begin_drain();
    // The grace must end even if the caller goes away.
    let owner = Arc::clone(node);
    let closing = tokio::spawn(async move {
        let had_grace = serve_during_grace(&owner).await;
        let is_newest = owner.gate.finish_drain(log_index);
        if is_newest && had_grace {
            owner.gate.announce_end_of_grace();
        }
        is_newest
    });
    if !closing.await.map_err(|_| unavailable("this node is stopping"))? {
        return Err(replaced_by_newer_command());
    }
    hosted.replica.set_yield_leadership(true);
    transfer_leadership(node, hosted).await.map_err(unavailable)?;
    if !node.gate.wait_until_idle(FINISH_TIMEOUT).await {
        return Err(unavailable(
            "the node is drained, but requests are still running; repeat the command to wait longer",
        ));
    }
    info!("drained by an operator");
    Ok(())
}

pub(crate) fn replaced_by_newer_command() -> RequestError {
    precondition("a newer drain or undrain has replaced this request; see `conclave status`")
}

/// Gives load balancers the time to notice that the node is not ready. Returns whether the node
/// has waited. A sealed or drained node has no clients to wait for.
async fn serve_during_grace(node: &Node) -> bool {
    let grace = node.config.balancer.drain_grace;
    let serves = node.gate.is_in_grace() && node.hosted().is_some_and(|hosted| hosted.is_open());
    if grace.is_zero() || !serves {
        return false;
    }
    info!(?grace, "reporting not ready, and serving until the end of drain.grace");
    tokio::time::sleep(grace).await;
    true
}

/// Drains the node at shutdown. An error does not prevent the shutdown.
pub(crate) async fn drain_for_shutdown(node: &Arc<Node>) {
    node.gate.begin_stop();
    if serve_during_grace(node).await {
        node.gate.announce_end_of_grace();
    }
    node.gate.finish_stop();
    let Some(hosted) = node.hosted() else { return };
    hosted.replica.set_yield_leadership(true);
    if let Err(reason) = transfer_leadership(node, &hosted).await {
        warn!(
            reason,
            "leadership transfer failed at shutdown: the other nodes will elect a leader"
        );
    }
    if !node.gate.wait_until_idle(SHUTDOWN_FINISH_TIMEOUT).await {
        warn!("stopping with running requests: their clients get an unknown outcome");
    }
}

/// Transfers the leadership to an almost up-to-date voter. Does nothing on a follower.
pub(crate) async fn transfer_leadership(
    node: &Arc<Node>,
    hosted: &Arc<HostedDomain>,
) -> Result<(), String> {
    if !is_leader(hosted) {
        return Ok(());
    }
    let targets = find_transfer_targets(node, hosted).await;
    let mut reason = "no other voter is open, up to date and serving".to_owned();
    for target in targets {
        match hosted.replica.transfer_leader(target).await {
            Ok(()) => {
                info!(target, "leadership transferred");
                return Ok(());
            }
            Err(_) if !is_leader(hosted) => return Ok(()),
            Err(error) => reason = error.to_string(),
        }
    }
    Err(reason)
}

pub(crate) fn is_leader(hosted: &HostedDomain) -> bool {
    hosted.replica.status().leader == Some(hosted.raft_id().0)
}

/// Another voter that is open and not drained.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Candidate {
    pub(crate) raft_id: u64,
    /// In log entries. Only a leader knows the lag; other nodes assume 0.
    pub(crate) lag: u64,
    /// Whether the voter is in the home region of the placement.
    pub(crate) is_home: bool,
    /// Whether the voter has a quorum, and reports no problem such as a full disk.
    pub(crate) is_healthy: bool,
}

impl Candidate {
    pub(crate) fn is_up_to_date(&self) -> bool {
        self.lag <= TARGET_LAG_MAX
    }
}

/// The other voters that can lead, the best first.
pub(crate) async fn find_transfer_targets(
    node: &Arc<Node>,
    hosted: &Arc<HostedDomain>,
) -> Vec<u64> {
    rank_targets(probe_voters(node, hosted, |_| true).await)
}

/// Asks other voters for their status. `is_wanted` selects the voters by [`Candidate::is_home`].
pub(crate) async fn probe_voters(
    node: &Arc<Node>,
    hosted: &Arc<HostedDomain>,
    is_wanted: fn(bool) -> bool,
) -> Vec<Candidate> {
    let status = hosted.replica.status();
    let placement = hosted.placement().unwrap_or_default();
    let own = hosted.raft_id().0;
    let mut calls = Vec::new();
    let Ok(roster) = hosted.roster() else { return Vec::new() };
    for member in roster.voters().iter().cloned() {
        let raft_id = member.raft_id;
        let is_home = placement.home() == Some(&member.region);
        if raft_id == own || !status.voters.contains(&raft_id) || !is_wanted(is_home) {
            continue;
        }
        let lag = match is_leader(hosted) {
            true => status.lags.get(&raft_id).copied().unwrap_or(u64::MAX),
            false => 0,
        };
        calls.push(async move {
            let to = Some((hosted.domain_id(), RaftId(raft_id)));
            let mut client =
                node.dialer.client(&member.name, &member.peer, to, RequiredProof::Open).ok()?;
            let response =
                client.node_status(NodeStatusRequest { requester: own, is_survey: false });
            let response = call(STATUS_TIMEOUT, response).await.ok()?;
            let is_healthy = response.has_quorum && response.detail.is_empty();
            let serves = response.is_open() && !response.drained;
            serves.then_some(Candidate { raft_id, lag, is_home, is_healthy })
        });
    }
    join_all(calls).await.into_iter().flatten().collect()
}

/// Puts the healthy voters of the home region first, which saves a second transfer.
fn rank_targets(mut candidates: Vec<Candidate>) -> Vec<u64> {
    candidates.retain(Candidate::is_up_to_date);
    candidates.sort_unstable_by_key(|it| (!(it.is_home && it.is_healthy), it.lag, it.raft_id));
    candidates.into_iter().map(|candidate| candidate.raft_id).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_healthy_voter_at_home_goes_first_and_then_the_least_lag() {
        let voters = [
            (1, 2, false, true),
            (2, 0, false, true),
            (3, 1, true, false),
            (4, TARGET_LAG_MAX, true, true),
            (5, TARGET_LAG_MAX + 1, true, true),
        ];
        let candidate =
            |(raft_id, lag, is_home, is_healthy)| Candidate { raft_id, lag, is_home, is_healthy };
        assert_eq!(rank_targets(voters.map(candidate).into()), [4, 2, 3, 1]);
    }
}
