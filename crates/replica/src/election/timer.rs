//! The election timer, which replaces openraft's timer.
//!
//! The task polls how long the leader has been silent. After the shortest election timeout, the
//! task ends openraft's leader lease, which would make this node refuse other candidates. After a
//! randomized timeout, the task starts an election with a pre-vote.
//!
//! In openraft, a vote is *committed* once a quorum has granted the vote. A node with an
//! uncommitted vote is in an election.

use std::sync::Arc;
use std::time::{Duration, Instant};

use super::candidate::{Candidacy, jitter, release_leader_lease};
use crate::core::Core;

/// Starts an election after each election timeout. Runs until Raft stops.
pub(crate) async fn run_election_timer(core: Arc<Core>) {
    let shortest = Duration::from_millis(core.config.election_min_ms);
    let tick = (shortest / 16).clamp(Duration::from_millis(2), Duration::from_millis(50));
    let mut previous_vote = None;
    let mut since = Instant::now();
    let mut timeout = Duration::ZERO;
    let mut last_tick = Instant::now();
    // Both hold the time of a last heartbeat, so that each silence releases the lease once and is
    // logged once.
    let mut released = None;
    let mut logged = None;
    while !core.is_stopped() {
        let now = Instant::now();
        let state = core.election_state();
        // After a pause of this process, silence proves nothing: heartbeats may be waiting in the
        // socket.
        let was_paused = now.saturating_duration_since(last_tick) > shortest;
        last_tick = now;
        if was_paused || state.is_leader || previous_vote != Some(state.vote) {
            since = now;
            timeout = core.leader_monitor.election_timeout(jitter());
        }
        let silence =
            now.saturating_duration_since(since.max(core.leader_monitor.last_heartbeat()));
        // From now on this node may start an election, so it must also grant votes.
        let last_heartbeat = core.leader_monitor.last_heartbeat();
        let follows = state.vote.committed && !state.is_leader;
        if follows
            && silence >= core.leader_monitor.election_timeout(0.0)
            && released != Some(last_heartbeat)
        {
            released = Some(last_heartbeat);
            if release_leader_lease(&core, state.vote).await.is_err() {
                return;
            }
        }
        // A single voter need not wait, unless its election is running already.
        let due = (state.candidacy == Candidacy::AtOnce && state.vote.committed)
            || silence >= timeout + core.yield_delay();
        let may_run = state.candidacy != Candidacy::Never;
        if due && may_run && !state.is_leader && core.readiness.may_vote() {
            // One line for each silence: a partition may last for days.
            if logged.replace(last_heartbeat) != Some(last_heartbeat) {
                tracing::info!(
                    ?silence,
                    "election timeout: no heartbeat from a leader; starting an election"
                );
            }
            if core.raft.trigger().elect(true).await.is_err() {
                return;
            }
            since = now;
            timeout = core.leader_monitor.election_timeout(jitter());
        }
        previous_vote = Some(state.vote);
        tokio::time::sleep(tick).await;
    }
}
