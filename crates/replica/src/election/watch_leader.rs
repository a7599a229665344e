//! Detects a dead leader process without a timeout.
//!
//! Each follower keeps a `WatchLeader` call open. When the leader's process dies, the call breaks,
//! and the kernel refuses the next connection. `ECONNREFUSED` shows that no process listens, so the
//! follower starts an election before the election timeout. The followers take turns, ordered by
//! Raft id, so that their elections do not collide.
//!
//! The leader also streams reports over the call, with the age of its last contact with a quorum.
//! The follower needs the reports to decide whether it can serve requests.

use std::sync::Arc;
use std::time::{Duration, Instant};

use conclave_proto::peer::{WatchLeaderRequest, WatchLeaderResponse};
use openraft::async_runtime::WatchReceiver;
use tonic::Status;

use super::candidate::{Candidacy, jitter, release_leader_lease};
use crate::core::Core;
use crate::network::is_connection_refused;
use crate::types::{RaftId, Vote};

/// The `WatchLeader` call is renewed regularly, to measure the round trip.
const RENEW_INTERVAL: Duration = Duration::from_secs(5);
/// The timeout for the first response. A timeout starts no election: a slow leader may be alive.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(1);
/// Bounds of the backoff between two calls to an unreachable leader.
const WATCH_RETRY_MIN: Duration = Duration::from_millis(5);
const WATCH_RETRY_MAX: Duration = Duration::from_millis(250);
/// The gap between the elections of two followers that both find the leader gone. The first
/// election usually ends within the gap; otherwise the second candidate would depose the winner.
const STAGGER: Duration = Duration::from_millis(50);
/// An additional random delay, because the other voters must detect the failure too.
const JITTER_MAX: Duration = Duration::from_millis(10);
/// Bounds of the backoff between elections until the vote changes. A retry helps if the other
/// voters detected the failure later.
const ELECTION_RETRY_MIN: Duration = Duration::from_millis(40);
const ELECTION_RETRY_MAX: Duration = Duration::from_secs(1);

impl Core {
    /// The delay of this node's election after `failed_leader` has failed. Among equal logs the
    /// highest Raft id wins a term, so the highest id goes first.
    fn election_delay(&self, failed_leader: RaftId) -> Duration {
        let metrics = self.raft.server_metrics();
        let membership = metrics.borrow_watched().membership_config.clone();
        let own = self.own_id();
        let before = membership.voter_ids().filter(|id| *id != failed_leader && *id > own).count();
        STAGGER * u32::try_from(before).unwrap_or(u32::MAX)
    }

    /// Waits until the current vote differs from `vote`.
    pub(crate) async fn wait_for_vote_change(&self, vote: Vote) {
        let mut metrics = self.raft.server_metrics();
        while metrics.borrow_watched().vote == vote {
            if metrics.changed().await.is_err() {
                return;
            }
        }
    }
}

/// Watches each leader in turn, and starts an election when the leader's process ends. Runs until
/// Raft stops.
pub(crate) async fn watch_leaders(core: Arc<Core>) {
    let mut metrics = core.raft.server_metrics();
    while !core.is_stopped() {
        let (vote, leader) = {
            let metrics = metrics.borrow_watched();
            (metrics.vote, metrics.current_leader.unwrap_or(0))
        };
        if leader == 0 || leader == core.own_id() || !vote.committed {
            if metrics.changed().await.is_err() {
                return;
            }
            continue;
        }
        tokio::select! {
            () = core.wait_for_vote_change(vote) => {}
            () = watch_leader(&core, vote, leader) => return,
        }
    }
}

/// Watches one leader. Returns only if Raft has stopped.
async fn watch_leader(core: &Arc<Core>, vote: Vote, leader: RaftId) {
    let mut pause = Duration::ZERO;
    let mut reuses_connection = false;
    // Logged once: without a quorum, a leader may be gone for hours.
    let mut was_gone = false;
    loop {
        core.readiness.wait_until_participating().await;
        pause = match watch_once(core, vote, leader, reuses_connection).await {
            WatchEnd::Renewed => {
                reuses_connection = true;
                Duration::ZERO
            }
            WatchEnd::Disconnected => {
                // Retry at once: the next call shows whether the process or only the connection has
                // ended.
                reuses_connection = false;
                WATCH_RETRY_MIN
            }
            WatchEnd::Failed(reason) => {
                reuses_connection = false;
                tracing::debug!(leader, %reason, "cannot watch the leader, trying again");
                (pause * 2).clamp(WATCH_RETRY_MIN, WATCH_RETRY_MAX)
            }
            WatchEnd::LeaderGone => {
                reuses_connection = false;
                if !std::mem::replace(&mut was_gone, true) {
                    tracing::info!(
                        leader,
                        "the leader refuses connections, is sealed or has stepped down"
                    );
                }
                if start_election(core, vote, leader).await.is_err() {
                    return;
                }
                (pause * 2).clamp(ELECTION_RETRY_MIN, ELECTION_RETRY_MAX)
            }
        };
        tokio::time::sleep(pause).await;
    }
}

/// How a `WatchLeader` call ended.
enum WatchEnd {
    /// The call lasted for [`RENEW_INTERVAL`].
    Renewed,
    /// The stream was closed.
    Disconnected,
    /// The call failed, and the leader's state is unknown.
    Failed(Status),
    /// The leader's process has ended, or the leader has stepped down.
    LeaderGone,
}

async fn watch_once(
    core: &Arc<Core>,
    vote: Vote,
    leader: RaftId,
    reuses_connection: bool,
) -> WatchEnd {
    let Some(node) = core.node(leader) else {
        return WatchEnd::Failed(Status::not_found("the leader is not a member"));
    };
    let mut client = match core.peers.client(leader, &node) {
        Ok(client) => client,
        Err(status) => return WatchEnd::Failed(status),
    };
    let sent_at = Instant::now();
    let first = async {
        let mut responses = client.watch_leader(WatchLeaderRequest::default()).await?.into_inner();
        let first = responses.message().await?;
        Ok::<_, Status>((first, responses))
    };
    let (first, mut responses) = match tokio::time::timeout(RESPONSE_TIMEOUT, first).await {
        Ok(Ok(response)) => response,
        Ok(Err(status)) if is_connection_refused(&status) => return WatchEnd::LeaderGone,
        Ok(Err(status)) => return WatchEnd::Failed(status),
        Err(_) => return WatchEnd::Failed(Status::deadline_exceeded("the leader does not answer")),
    };
    match first {
        Some(response) if response.is_leader && response.term == vote.leader_id.term => {
            record_report(core, &response)
        }
        Some(response) if response.term >= vote.leader_id.term => return WatchEnd::LeaderGone,
        _ => return WatchEnd::Failed(Status::unavailable("the leader is stopping")),
    }
    // The time of a new connection includes the handshake.
    if reuses_connection {
        core.leader_monitor.record_round_trip(sent_at.elapsed());
    }
    let reports = async {
        while let Ok(Some(report)) = responses.message().await {
            record_report(core, &report);
        }
    };
    match tokio::time::timeout(RENEW_INTERVAL, reports).await {
        Err(_) => WatchEnd::Renewed,
        Ok(()) => WatchEnd::Disconnected,
    }
}

/// Passes the leader's report to the quorum monitor. The contact time is the older of the leader's
/// last quorum acknowledgement and the last heartbeat here. To serve, a follower needs a leader
/// that reaches both a majority and this follower.
fn record_report(core: &Core, report: &WatchLeaderResponse) {
    core.peers.voter_space.record_verdict(&report.full_voters);
    let now = Instant::now();
    let age = report.quorum_age_ms.map(|ms| Duration::from_millis(ms.into()));
    let acked = age.and_then(|age| now.checked_sub(age));
    core.quorum.update(acked.map(|at| at.min(core.leader_monitor.last_heartbeat())), now);
}

/// Starts a staggered election after the leader of `vote` is gone.
async fn start_election(core: &Arc<Core>, vote: Vote, leader: RaftId) -> Result<(), ()> {
    core.leader_monitor.record_leader_gone();
    release_leader_lease(core, vote).await?;
    let delay = core.election_delay(leader) + JITTER_MAX.mul_f64(jitter()) + core.yield_delay();
    tokio::time::sleep(delay).await;
    // A new vote means that another candidate was faster.
    let state = core.election_state();
    if state.vote != vote || state.candidacy == Candidacy::Never || !core.readiness.may_vote() {
        return Ok(());
    }
    let with_pre_vote = true; // A false alarm leaves the term unchanged.
    core.raft.trigger().elect(with_pre_vote).await.map_err(|_| ())
}
