//! The status report of a replica.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::Ordering;
use std::time::Instant;

use crate::core::Core;
use crate::log::DiskSpace;
use crate::readiness::Readiness;
use crate::types::{PeerNode, RaftId};

/// A replica's own view of its state and of the cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ReplicaStatus {
    /// The replica's Raft id.
    pub raft_id: RaftId,
    /// The known leader.
    pub leader: Option<RaftId>,
    /// The current term.
    pub term: u64,
    /// The index of the last applied log entry.
    pub applied_index: u64,
    /// The index of the last entry in the log.
    pub last_log_index: Option<u64>,
    /// The number of entries in the audit chain.
    pub audit_size: u64,
    /// The chain hash after the last entry.
    pub audit_head: [u8; 32],
    /// Cluster time of the last batch applied, milliseconds since 1970.
    pub time_ms: u64,
    /// The voters, from both sets of a joint configuration.
    pub voters: Vec<RaftId>,
    /// The members without a vote.
    pub learners: Vec<RaftId>,
    /// Whether a change of voters is under way.
    pub is_joint: bool,
    /// The names and addresses of all members.
    pub nodes: BTreeMap<RaftId, PeerNode>,
    /// On the leader: the lag of each member that has responded, in log entries.
    pub lags: BTreeMap<RaftId, u64>,
    /// On the leader: the number of responsive voters beyond a majority.
    pub spare_voters: Option<u32>,
    /// The last log entry in the snapshot on disk.
    pub snapshot_index: Option<u64>,
    /// Whether a snapshot of the leader is arriving, or is being checked or installed.
    pub is_receiving_snapshot: bool,
    /// The last log entry that was purged.
    pub purged_index: Option<u64>,
    /// The progress of the startup checks.
    pub readiness: Readiness,
    /// Whether the log has space to grow.
    pub disk_space: DiskSpace,
    /// Why Raft has stopped. `None` while Raft runs.
    pub stopped: Option<String>,
}

impl ReplicaStatus {
    pub(crate) fn of(core: &Core) -> Self {
        let metrics = core.metrics();
        let membership = metrics.membership_config.membership();
        let (applied_index, audit_size, audit_head, time_ms) = core.applied.read(|content| {
            let state = &content.state;
            (state.applied().0, state.head().size, state.head().hash, state.time().0)
        });
        let last = metrics.last_log_index.unwrap_or(0);
        let mut lags = BTreeMap::new();
        for (id, matched) in metrics.replication.iter().flatten() {
            if let Some(matched) = matched {
                lags.insert(*id, last.saturating_sub(matched.index));
            }
        }
        let leads = metrics.state.is_leader() && core.readiness.is_participating();
        let spare_voters =
            if leads { count_spare_voters(core, membership.get_joint_config()) } else { None };
        let fatal = metrics.running_state.as_ref().err();
        let stop_reason = core.readiness.stop_reason().map(str::to_owned);
        Self {
            raft_id: metrics.id,
            leader: metrics.current_leader.filter(|_| core.readiness.is_participating()),
            term: metrics.current_term,
            applied_index,
            last_log_index: metrics.last_log_index,
            audit_size,
            audit_head,
            time_ms,
            voters: membership.voter_ids().collect(),
            learners: membership.non_write_voter_ids().collect(),
            is_joint: membership.get_joint_config().len() > 1,
            nodes: membership.nodes().map(|(id, node)| (*id, node.clone())).collect(),
            lags,
            spare_voters,
            snapshot_index: core.snapshots.index(),
            is_receiving_snapshot: core.is_receiving_snapshot.load(Ordering::Relaxed),
            purged_index: metrics.purged.map(|id| id.index),
            readiness: core.readiness.get(),
            disk_space: *core.disk_space.borrow(),
            stopped: stop_reason.or_else(|| fatal.map(ToString::to_string)),
        }
    }
}

/// The number of responsive voters beyond a majority, in the weakest of the voter sets.
///
/// A voter on its disk reserve does not count, because a quorum that needs it refuses ordinary
/// requests.
fn count_spare_voters(core: &Core, voter_sets: &[BTreeSet<RaftId>]) -> Option<u32> {
    let counts = |&&id: &&RaftId| match id == core.own_id() {
        true => !core.reserve.is_released(),
        false => {
            core.clock.has_fresh_sample(id, Instant::now())
                && !core.peers.voter_space.is_released(id)
        }
    };
    let spare = |voters: &BTreeSet<RaftId>| {
        voters.iter().filter(counts).count().saturating_sub(voters.len() / 2 + 1)
    };
    u32::try_from(voter_sets.iter().map(spare).min()?).ok()
}
