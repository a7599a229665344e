//! Detects a dead leader process without a timeout.
//!
//! Each follower keeps a `WatchLeader` call open. When the leader's process dies, the call breaks,
//! and the kernel refuses the next connection. A refused connection is evidence instead of a guess
//! about time, so the follower need not wait.

use std::sync::Arc;
use std::time::{Duration, Instant};

use conclave_proto::peer::{AttendRequest, AttendResponse};
use openraft::async_runtime::WatchReceiver;
use tonic::Status;

use super::candidate::{luck, release_vote};
use crate::core::Core;
use crate::network::is_refused;
use crate::types::{RaftId, Vote};

/// The `WatchLeader` call is renewed regularly, to measure the round trip.
const RENEW_EVERY: Duration = Duration::from_secs(5);
/// A slower leader is left to the election timer.
const ANSWER_MAX: Duration = Duration::from_secs(1);
/// Bounds of the backoff between two calls to an unreachable leader.
const LOOK_AGAIN_MIN: Duration = Duration::from_millis(5);
const LOOK_AGAIN_MAX: Duration = Duration::from_millis(250);
/// The gap between the elections of two followers that both find the leader gone. The first
/// election usually ends within the gap; otherwise the second candidate would depose the winner.
const TURN: Duration = Duration::from_millis(50);
/// An additional random delay, because the other voters must detect the failure too.
const GRACE: Duration = Duration::from_millis(10);
/// Bounds of the backoff between elections until the vote changes. A retry helps if the other
/// voters detected the failure later.
const STAND_AGAIN: Duration = Duration::from_millis(40);
const STAND_AGAIN_MAX: Duration = Duration::from_secs(1);

impl Core {
    /// The delay of this node's election after the leader `gone` has failed. Among equal logs the
    /// highest Raft id wins a term, so the highest id goes first.
    fn turn(&self, gone: RaftId) -> Duration {
        let metrics = self.raft.server_metrics();
        let membership = metrics.borrow_watched().membership_config.clone();
        let own = self.own_id();
        let before = membership.voter_ids().filter(|id| *id != gone && *id > own).count();
        TURN * u32::try_from(before).unwrap_or(u32::MAX)
    }

    /// Waits until the current vote differs from `vote`.
    async fn vote_is_not(&self, vote: Vote) {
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
            () = core.vote_is_not(vote) => {}
            () = follow(&core, vote, leader) => return,
        }
    }
}

/// Watches one leader. Returns only if Raft has stopped.
async fn follow(core: &Arc<Core>, vote: Vote, leader: RaftId) {
    let mut pause = Duration::ZERO;
    let mut connected = false;
    // Logged once: without a quorum, a leader may be gone for hours.
    let mut was_gone = false;
    loop {
        core.standing.until_taking_part().await;
        pause = match attend_once(core, vote, leader, connected).await {
            End::Renewed => {
                connected = true;
                Duration::ZERO
            }
            End::Broke => {
                // Retry at once: the next call shows whether the process or only the connection has
                // ended.
                connected = false;
                LOOK_AGAIN_MIN
            }
            End::Unclear(why) => {
                connected = false;
                tracing::debug!(leader, %why, "cannot watch the leader, trying again");
                (pause * 2).clamp(LOOK_AGAIN_MIN, LOOK_AGAIN_MAX)
            }
            End::Gone => {
                connected = false;
                if !std::mem::replace(&mut was_gone, true) {
                    tracing::info!(
                        leader,
                        "the leader refuses connections, is sealed or has stepped down"
                    );
                }
                if stand_for(core, vote, leader).await.is_err() {
                    return;
                }
                (pause * 2).clamp(STAND_AGAIN, STAND_AGAIN_MAX)
            }
        };
        tokio::time::sleep(pause).await;
    }
}

/// How a `WatchLeader` call ended.
enum End {
    /// The call lasted for [`RENEW_INTERVAL`].
    Renewed,
    /// The stream was closed.
    Broke,
    /// The call failed, and the leader's state is unknown.
    Unclear(Status),
    /// The leader's process has ended, or the leader has stepped down.
    Gone,
}

async fn attend_once(core: &Arc<Core>, vote: Vote, leader: RaftId, connected: bool) -> End {
    let Some(node) = core.node(leader) else {
        return End::Unclear(Status::not_found("the leader is not a member"));
    };
    let mut client = match core.peers.client(leader, &node) {
        Ok(client) => client,
        Err(status) => return End::Unclear(status),
    };
    let asked = Instant::now();
    let first = async {
        let mut answers = client.attend(AttendRequest {}).await?.into_inner();
        let first = answers.message().await?;
        Ok::<_, Status>((first, answers))
    };
    let (first, mut answers) = match tokio::time::timeout(ANSWER_MAX, first).await {
        Ok(Ok(answer)) => answer,
        Ok(Err(status)) if is_refused(&status) => return End::Gone,
        Ok(Err(status)) => return End::Unclear(status),
        Err(_) => return End::Unclear(Status::deadline_exceeded("the leader does not answer")),
    };
    match first {
        Some(answer) if answer.leads && answer.term == vote.leader_id.term => {
            record_report(core, &answer)
        }
        Some(answer) if answer.term >= vote.leader_id.term => return End::Gone,
        _ => return End::Unclear(Status::unavailable("the leader is stopping")),
    }
    if connected {
        core.hearing.measure(asked.elapsed());
    }
    let reports = async {
        while let Ok(Some(report)) = answers.message().await {
            record_report(core, &report);
        }
    };
    match tokio::time::timeout(RENEW_EVERY, reports).await {
        Err(_) => End::Renewed,
        Ok(()) => End::Broke,
    }
}

/// Passes the leader's report to the quorum monitor. A follower needs two connections: its own for
/// proposals, which carried the report, and the leader's for the log. So the older contact counts.
fn record_report(core: &Core, report: &AttendResponse) {
    let now = Instant::now();
    let age = report.quorum_age_ms.map(|ms| Duration::from_millis(ms.into()));
    let acked = age.and_then(|age| now.checked_sub(age));
    core.quorum.update(acked.map(|at| at.min(core.hearing.last())), now);
}

/// Starts a staggered election after the leader of `vote` is gone.
async fn stand_for(core: &Arc<Core>, vote: Vote, leader: RaftId) -> Result<(), ()> {
    core.hearing.record_leader_gone();
    release_vote(core, vote).await?;
    tokio::time::sleep(core.turn(leader) + GRACE.mul_f64(luck()) + core.reluctance()).await;
    // A new vote means that another candidate was faster.
    let known = core.known();
    if known.vote != vote || !known.votes || !core.standing.may_vote() {
        return Ok(());
    }
    core.raft.trigger().elect(true).await.map_err(|_| ())
}
