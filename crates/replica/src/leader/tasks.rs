//! Periodic background tasks.
//!
//! The leader sends heartbeats, resolves a leftover joint configuration, and proposes checkpoints.
//! A *checkpoint* is a log entry at which every replica notes the digests of its state, which
//! [`crate::startup_check`] then compares. In addition, every replica takes a snapshot when its log
//! has grown by many bytes, because openraft counts only entries, and after an archiving, because
//! audit segments leave the disk only with a snapshot. A replica also replaces a snapshot whose members
//! or audit gaps are outdated.

use std::sync::Arc;
use std::time::{Duration, Instant};

use conclave_proto::store::{Checkpoint, command};
use openraft::async_runtime::WatchReceiver;

use crate::core::Core;

pub(crate) const CHECKPOINT_INTERVAL: Duration = Duration::from_secs(60);
const CHECKPOINT_RETRY_INTERVAL: Duration = Duration::from_millis(250);
/// The pause between two rounds, unless the vote or the membership changes. No task needs a round
/// for each log entry.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Bytes of commands that trigger a snapshot. Limits the replay after a restart.
const LOG_BYTES_MAX: u64 = 256 << 20;

/// Runs until Raft stops.
pub(crate) async fn run_periodic_tasks(core: Arc<Core>) {
    let metrics = core.raft.metrics();
    let mut roles = core.raft.server_metrics();
    let mut term = 0;
    let mut led_term = None;
    let mut due = Instant::now();
    loop {
        let (now_term, leads, is_joint, stopped) = {
            let metrics = metrics.borrow_watched();
            let is_joint = metrics.committed_membership_config.get_joint_config().len() > 1;
            let leads = metrics.state.is_leader();
            (metrics.current_term, leads, is_joint, metrics.running_state.is_err())
        };
        if stopped {
            return;
        }
        if now_term != term {
            term = now_term;
            core.counters.term_changes.increment();
        }
        if leads && led_term != Some(term) {
            led_term = Some(term);
            core.counters.elections_won.increment();
            due = Instant::now();
        }
        core.applied.audit_readers.set_space_short(core.reserve.status().is_space_short());
        if (core.applied.unsnapshotted_bytes() > LOG_BYTES_MAX
            || core.applied.has_archived_segments()
            || has_foreign_snapshot(&core)
            || has_closed_gaps(&core))
            && core.raft.trigger().snapshot().await.is_err()
        {
            return;
        }
        if leads && is_joint {
            core.finish_joint().await;
        }
        if leads && Instant::now() >= due {
            let raft_id = core.own_id();
            let checkpoint =
                core.write_command(command::Op::Checkpoint(Checkpoint { raft_id }), None).await;
            let pause =
                if checkpoint.is_ok() { CHECKPOINT_INTERVAL } else { CHECKPOINT_RETRY_INTERVAL };
            due = Instant::now() + pause;
        }
        tokio::select! {
            changed = roles.changed() => if changed.is_err() { return },
            () = tokio::time::sleep(POLL_INTERVAL) => {}
        }
    }
}

/// Whether this voter's snapshot names only older members. The receiver of a snapshot fetches audit
/// entries from the members in the snapshot, and the older members may all be gone.
fn has_foreign_snapshot(core: &Core) -> bool {
    let own = core.own_id();
    core.snapshots.predates(own)
        && core.applied.read(|content| content.membership.voter_ids().any(|id| id == own))
}

/// Whether the snapshot still excuses the absence of segments, although copied files have made the
/// audit history complete.
fn has_closed_gaps(core: &Core) -> bool {
    core.snapshots.has_gaps() && core.applied.history().missing.is_empty()
}

/// Sends heartbeats while this node leads, and keeps the quorum monitor and the pace up to date. Runs
/// until Raft stops.
pub(crate) async fn send_heartbeats(core: Arc<Core>) {
    let every = Duration::from_millis(core.config.heartbeat_ms);
    let mut appends = 0;
    while !core.is_stopped() {
        let earlier = std::mem::replace(&mut appends, core.counters.appends.get());
        core.adjust_pace(appends - earlier, every);
        core.quorum.update(core.quorum_acked(), Instant::now());
        let leads = core.raft.server_metrics().borrow_watched().state.is_leader();
        let is_fenced = core.readiness.fence().is_some();
        if leads && !is_fenced && core.raft.trigger().heartbeat().await.is_err() {
            return;
        }
        tokio::time::sleep(every).await;
    }
}
