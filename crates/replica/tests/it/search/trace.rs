//! What a seed has done, and the rare states that it has reached.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Instant;

use conclave_replica::{Replica, ReplicaStatus};
use parking_lot::Mutex;

/// A state in which faults have hidden, or could. A search that never reaches it proves little.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum RareState {
    /// The leader has only its snapshot left for a follower that has applied more.
    SnapshotPassed,
    SnapshotInstalled,
    /// A deposed leader has not heard of its successor.
    TwoLeaders,
    /// A batch with an unknown outcome was proposed again.
    BatchRepeated,
    /// A txn took effect although its caller got no outcome.
    UnknownTxnApplied,
    /// A change of the voters had to be requested again after the faults.
    MemberChangeInterrupted,
    /// A node authenticated its disk with a key other than its first.
    RestartWithNewKey,
    /// A busy leader was further ahead of a distant learner than a new voter may lag.
    DistantLearnerBehind,
    /// A follower committed without waiting for the leader.
    CommittedEarly,
    UnsyncedEntryLost,
}

impl RareState {
    pub const ALL: [Self; 10] = [
        Self::SnapshotPassed,
        Self::SnapshotInstalled,
        Self::TwoLeaders,
        Self::BatchRepeated,
        Self::UnknownTxnApplied,
        Self::MemberChangeInterrupted,
        Self::RestartWithNewKey,
        Self::DistantLearnerBehind,
        Self::CommittedEarly,
        Self::UnsyncedEntryLost,
    ];
}

pub struct Trace {
    began: Instant,
    lines: Mutex<Vec<String>>,
    states: Mutex<BTreeSet<RareState>>,
}

impl Trace {
    pub fn new() -> Self {
        Self { began: Instant::now(), lines: Mutex::default(), states: Mutex::default() }
    }

    pub fn log(&self, line: impl std::fmt::Display) {
        self.lines.lock().push(format!("{:7.2} s  {line}", self.began.elapsed().as_secs_f64()));
    }

    pub fn reach(&self, state: RareState) {
        if self.states.lock().insert(state) {
            self.log(format_args!("(reached {state:?})"));
        }
    }

    /// Notes the rare states that the nodes show at this moment.
    pub fn observe(&self, nodes: &BTreeMap<u64, Replica>) {
        let statuses: BTreeMap<u64, ReplicaStatus> =
            nodes.iter().map(|(id, node)| (*id, node.status())).collect();
        let leaders = Vec::from_iter(statuses.values().filter(|it| it.leader == Some(it.raft_id)));
        if leaders.len() > 1 {
            self.reach(RareState::TwoLeaders);
        }
        for leader in leaders {
            for (id, lag) in &leader.lags {
                let matched = leader.last_log_index.map(|last| last - lag);
                let applied = statuses.get(id).map(|follower| follower.applied_index);
                if matched < leader.purged_index && applied > leader.snapshot_index {
                    self.reach(RareState::SnapshotPassed);
                }
            }
        }
        for counters in nodes.values().map(Replica::counters) {
            if counters.snapshots_installed.get() > 0 {
                self.reach(RareState::SnapshotInstalled);
            }
            if counters.early_commits.get() > 0 {
                self.reach(RareState::CommittedEarly);
            }
            if counters.propose_retries.get() > 0 {
                self.reach(RareState::BatchRepeated);
            }
        }
    }

    pub fn lines(&self) -> String {
        self.lines.lock().join("\n")
    }

    pub fn states(&self) -> BTreeSet<RareState> {
        self.states.lock().clone()
    }
}
