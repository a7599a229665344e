//! The election timer.

use std::sync::Arc;
use std::time::{Duration, Instant};

use super::candidate::{Known, luck, release_vote};
use crate::core::Core;

/// Starts an election after each election timeout. Runs until Raft stops.
pub(crate) async fn run_election_timer(core: Arc<Core>) {
    let shortest = Duration::from_millis(core.config.election_min_ms);
    let tick = (shortest / 16).clamp(Duration::from_millis(2), Duration::from_millis(50));
    let mut known = None;
    let mut since = Instant::now();
    let mut patience = Duration::ZERO;
    let mut woke = Instant::now();
    let mut released = None;
    let mut logged = None;
    while !core.is_stopped() {
        let now = Instant::now();
        let found = core.known();
        // After a pause of this process, silence proves nothing: heartbeats may be waiting in the
        // socket.
        let slept = now.saturating_duration_since(woke) > shortest;
        woke = now;
        if slept || found.leads || known.as_ref().is_none_or(|it: &Known| it.vote != found.vote) {
            since = now;
            patience = core.hearing.patience(luck());
        }
        let silent = now.saturating_duration_since(since.max(core.hearing.last()));
        // From now on this node may start an election, so it must also grant votes.
        let heard = core.hearing.last();
        let follows = found.vote.committed && !found.leads;
        if follows && silent >= core.hearing.patience(0.0) && released != Some(heard) {
            released = Some(heard);
            if release_vote(&core, found.vote).await.is_err() {
                return;
            }
        }
        // A single voter need not wait, unless its election is running already.
        let due = (found.alone && found.vote.committed) || silent >= patience + core.reluctance();
        if due && found.votes && !found.leads && core.standing.may_vote() {
            // One line for each silence: a partition may last for days.
            if logged.replace(heard) != Some(heard) {
                tracing::info!(
                    ?silent,
                    "election timeout: no heartbeat from a leader; starting an election"
                );
            }
            if core.raft.trigger().elect(true).await.is_err() {
                return;
            }
            since = now;
            patience = core.hearing.patience(luck());
        }
        known = Some(found);
        tokio::time::sleep(tick).await;
    }
}
