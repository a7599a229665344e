//! The state that the tasks and services of one running replica share.
//!
//! `Replica::start` creates one `Core`. The modules `leader`, `election` and `service` add methods
//! to `Core` in their own files.

use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Instant;

use conclave_crypto::Key;
use conclave_proto::seal::SignedApproval;
use openraft::Instant as _;
use openraft::async_runtime::WatchReceiver;
use tokio::sync::{Mutex, Notify, RwLock, watch};

use crate::clock::ClusterClock;
use crate::config::ReplicaConfig;
use crate::counters::Counters;
use crate::disk::{DiskMac, Reserve};
use crate::liveness::{LeaderMonitor, QuorumMonitor};
use crate::log::{Backlog, DiskSpace, FreshSegment, LogEnd, LogSpace, LogTail, WeakLog};
use crate::merger::BatchMerger;
use crate::network::{DomainIdentity, Peers};
use crate::raft_adapter::StateMachineAdapter;
use crate::readiness::ReadinessTracker;
use crate::rollback::RollbackDetector;
use crate::snapshot::SnapshotStore;
use crate::state_machine::AppliedState;
use crate::types::{PeerNode, RaftId, Types};

pub(crate) type Raft = openraft::Raft<Types, StateMachineAdapter>;
pub(crate) type RaftMetrics = openraft::RaftMetrics<Types>;

/// The openraft handle and the other shared parts of a replica.
pub(crate) struct Core {
    pub(crate) config: ReplicaConfig,
    pub(crate) identity: DomainIdentity,
    pub(crate) raft: Raft,
    pub(crate) applied: Arc<AppliedState>,
    pub(crate) snapshots: Arc<SnapshotStore>,
    /// Whether the Raft log has space to grow.
    pub(crate) disk_space: watch::Receiver<DiskSpace>,
    pub(crate) log_space: LogSpace,
    pub(crate) reserve: Reserve,
    /// The last measured growth of the audit log.
    pub(crate) audit_bytes_per_day: parking_lot::Mutex<Option<u64>>,
    pub(crate) log_backlog: Arc<Backlog>,
    pub(crate) log: WeakLog,
    /// Allows one sweep of the files at a time. Holds the new segment of a sweep that has failed.
    pub(crate) sweep_lock: Mutex<Option<FreshSegment>>,
    /// The key of the MACs with which this node authenticates its own files.
    pub(crate) mac: Arc<DiskMac>,
    /// The end of the Raft log at the start of the process.
    pub(crate) log_end: LogEnd,
    pub(crate) log_tail: Arc<LogTail>,
    pub(crate) clock: Arc<ClusterClock>,
    pub(crate) leader_monitor: LeaderMonitor,
    pub(crate) quorum: QuorumMonitor,
    /// Whether other nodes should lead, for example because this node is sealed (lacks the root
    /// key) or is about to stop.
    pub(crate) yield_leadership: AtomicBool,
    /// Whether `Replica::shutdown` has begun, so that the end of a task is no failure.
    pub(crate) is_shutting_down: AtomicBool,
    pub(crate) peers: Arc<Peers>,
    pub(crate) counters: Arc<Counters>,
    /// Detects members whose disks were rolled back to an older state.
    pub(crate) rollback: Arc<RollbackDetector>,
    /// Whether this replica may already vote and serve.
    pub(crate) readiness: Arc<ReadinessTracker>,
    /// The last statement of an operator that lifts fences, for the members that poll this node.
    pub(crate) resume: parking_lot::Mutex<Option<SignedApproval>>,
    /// Keeps other commands out of the log during a change of voters. Each command holds a read
    /// lock on its way through Raft. The change holds the write lock, because its checks must stay
    /// true until its entry is in the log.
    pub(crate) gate: Arc<RwLock<()>>,
    /// Allows one membership change at a time.
    pub(crate) membership_lock: Arc<Mutex<()>>,
    /// Set while a snapshot arrives, which allows one at a time.
    pub(crate) is_receiving_snapshot: AtomicBool,
    /// Whether a survey has asked for the verified history, so that the scrub must hurry.
    pub(crate) is_history_wanted: AtomicBool,
    /// Why the last attempt to fetch older audit entries has failed.
    pub(crate) fetch_failure: parking_lot::Mutex<Option<String>>,
    pub(crate) saved_boundaries: parking_lot::Mutex<Option<SavedBoundaries>>,
    /// Asks for an early save of the audit log's boundaries and outlines.
    pub(crate) outlines_outdated: Notify,
    /// The batches that wait for a common log entry, on the leader.
    pub(crate) merger: parking_lot::Mutex<BatchMerger>,
}

/// The last write of the audit log's boundaries.
pub(crate) struct SavedBoundaries {
    pub(crate) revision: u64,
    /// The key of the MAC.
    pub(crate) key: Option<Arc<Key>>,
    /// Until then, new boundaries are no reason for another write.
    pub(crate) next_write: Instant,
}

impl Core {
    pub(crate) fn own_id(&self) -> RaftId {
        self.config.raft_id
    }

    /// A copy of openraft's metrics; holding the watched value itself would block Raft.
    pub(crate) fn metrics(&self) -> RaftMetrics {
        self.raft.metrics().borrow_watched().clone()
    }

    /// The Raft id of the known leader, or 0.
    pub(crate) fn leader_id(&self) -> RaftId {
        self.raft.server_metrics().borrow_watched().current_leader.unwrap_or(0)
    }

    /// When a majority of the voters last acknowledged this node as the leader. `None` on a
    /// follower.
    pub(crate) fn quorum_acked(&self) -> Option<Instant> {
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow_watched();
        if !metrics.state.is_leader() {
            return None;
        }
        // A single voter is a majority by itself.
        match metrics.membership_config.voter_ids().eq([self.own_id()]) {
            true => Some(Instant::now()),
            false => metrics.last_quorum_acked.map(|at| Instant::now() - at.elapsed()),
        }
    }

    /// The voters that live on their reserve of disk space. Empty while a majority has space.
    pub(crate) fn full_voters(&self) -> Vec<RaftId> {
        let metrics = self.raft.server_metrics();
        let metrics = metrics.borrow_watched();
        let space = &self.peers.voter_space;
        if !metrics.state.is_leader() {
            return space.verdict();
        }
        let own_report = |id| (id == self.own_id()).then(|| self.reserve.is_released());
        let full = space.judge(metrics.membership_config.voter_ids(), own_report, Instant::now());
        // After a loss of the leadership, it stands until the next leader reports.
        space.record_verdict(&full);
        full
    }

    /// Whether Raft has stopped, or is stopping after a failure.
    pub(crate) fn is_stopped(&self) -> bool {
        self.readiness.stop_reason().is_some()
            || self.raft.metrics().borrow_watched().running_state.is_err()
    }

    pub(crate) async fn until_stopped(&self) {
        // Raft closes this channel when it stops. The full metrics would wake this task several
        // times for each log entry.
        let mut metrics = self.raft.server_metrics();
        while metrics.changed().await.is_ok() {}
        // After a panic, openraft's metrics claim forever that Raft runs.
        if !self.is_stopped() {
            let reason = "openraft's core task panicked. Restart this node, and report the bug";
            self.readiness.set_stop_reason(reason.to_owned());
        }
    }

    /// The name and the peer address of a member.
    pub(crate) fn node(&self, id: RaftId) -> Option<PeerNode> {
        let membership = self.raft.server_metrics().borrow_watched().membership_config.clone();
        membership.membership().get_node(&id).cloned()
    }
}

/// Stops Raft on this node until the process is restarted.
pub(crate) fn stop_replica(core: &Arc<Core>, reason: String) {
    tracing::error!(reason, "this node has stopped replicating and serving");
    core.readiness.set_stop_reason(reason);
    core.log_space.stop_waiting();
    let core = core.clone();
    tokio::spawn(async move {
        if let Err(error) = core.raft.shutdown().await {
            tracing::error!(%error, "Raft did not stop cleanly");
        }
    });
}
