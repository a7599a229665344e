//! Runs the plan of one seed on a cluster, and checks the cluster.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, Instant};

use conclave_crypto::{Key, SystemEntropy};
use conclave_replica::{PeerNode, Readiness, Replica, ReplicaStatus};
use futures::future::join_all;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use super::load::Load;
use super::members::VoterChange;
use super::plan::{Plan, Round, Step};
use super::trace::{RareState, Trace};
use crate::common::disk::Syncs;
use crate::common::{Cluster, TIMEOUT, Tweak, all_chain_entries};

/// The time for each thing that a healed cluster must do; several times the longest timeout of a call.
const RECOVERY_TIMEOUT: Duration = Duration::from_secs(20);
/// The time for an operation during the faults, which may fail.
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(5);
/// The server purges in a later round of its task than it takes the snapshot.
const PURGE_DELAY: Duration = Duration::from_millis(300);
const POLL: Duration = Duration::from_millis(50);
/// Clearly more than the 64 entries that a new voter may lack.
const FAR_AHEAD_ENTRIES: u64 = 80;
/// On healthy links, only a stall of the machine can fail an attempt to add voters.
const JOIN_ATTEMPTS: usize = 3;
const VOTERS_MAX: usize = 5;
const VOTERS_MIN: usize = 3;

const NEAR: Tweak = |config| config.starts_sealed = true;
/// The longest election timeout must exceed two round trips and a heartbeat.
const DISTANT: Tweak = |config| {
    NEAR(config);
    config.election_min_ms = 1_200;
    config.election_max_ms = 2_400;
};

pub struct Run {
    cluster: Cluster,
    distance: Duration,
    load: Arc<Load>,
    trace: Arc<Trace>,
    /// All disk keys that each node has had. Only the last one may be needed.
    disk_keys: BTreeMap<u64, Vec<Key>>,
    /// The operations of this round, which go on beside its later steps.
    operations: JoinSet<()>,
    /// The change of this round.
    change: Option<VoterChange>,
}

impl Run {
    /// Panics at the first violation.
    pub async fn execute(plan: Plan, trace: Arc<Trace>) {
        trace.log(format!(
            "{} nodes at feature level {}, a snapshot every {} entries",
            plan.nodes, plan.feature_level, plan.snapshot_every
        ));
        let tweak = if plan.join_round_trip.is_some() { DISTANT } else { NEAR };
        let mut cluster = Cluster::empty_in(&fast_directory(), tweak);
        cluster.snapshot_every = plan.snapshot_every;
        let mut run = Self {
            cluster,
            distance: plan.distance,
            load: Arc::new(Load::new(trace.clone(), plan.txns_per_write)),
            trace,
            disk_keys: BTreeMap::new(),
            operations: JoinSet::new(),
            change: None,
        };
        run.form_cluster(&plan).await;
        for round in &plan.rounds {
            timeout(3 * TIMEOUT, run.run_round(round)).await.expect("a round hangs");
        }
        run.wait_for("fetch the whole audit history", |node| node.history().missing.is_empty())
            .await;
        for node in run.cluster.nodes.values() {
            run.load.check_chain(&all_chain_entries(&node.replica));
        }
        // A last start authenticates each disk, and compares its state with the others.
        for id in run.ids() {
            run.restart(id).await;
        }
        run.check_quietly().await;
        for id in run.ids() {
            run.stop(id).await;
        }
    }

    async fn form_cluster(&mut self, plan: &Plan) {
        for id in 1..=plan.nodes {
            self.start(id).await;
        }
        let mut members: BTreeMap<_, _> =
            (1..=plan.nodes).map(|id| (id, self.cluster.peer(id))).collect();
        let distant = plan.join_round_trip.map(|round_trip| (round_trip, members.split_off(&2)));
        self.cluster.node(1).initialize(members).await.unwrap();
        let deadline = recovery_deadline();
        while !self.load.raise_level(self.cluster.node(1), plan.feature_level, deadline).await {
            assert!(Instant::now() < deadline, "node 1 commits nothing:\n{}", self.describe());
            sleep(POLL).await;
        }
        if let Some((round_trip, joiners)) = distant {
            self.join_busy_leader(joiners, round_trip).await;
        }
        self.check_quietly().await;
    }

    /// A lone leader commits without waiting, so the others always lack a round trip's entries.
    async fn join_busy_leader(&self, joiners: BTreeMap<u64, PeerNode>, round_trip: Duration) {
        self.trace.log(format!("the others join the busy node 1 over {round_trip:?}"));
        let leader = self.cluster.node(1);
        assert!(self.load.write(leader, recovery_deadline()).await, "node 1 commits nothing");
        for (id, peer) in joiners {
            leader.add_learner(id, peer, &BTreeMap::new(), recovery_deadline()).await.unwrap();
        }
        self.cluster.links.delay(round_trip / 2);
        let change = VoterChange { voters: self.ids(), joiners: BTreeMap::new() };
        let is_far_ahead = || leader.status().lags.values().any(|lag| *lag > FAR_AHEAD_ENTRIES);
        let join = async {
            for _ in 0..JOIN_ATTEMPTS {
                // A machine that is too slow for this shows in the count of the state.
                let deadline = Instant::now() + ATTEMPT_TIMEOUT;
                while !is_far_ahead() && Instant::now() < deadline {
                    sleep(POLL).await;
                }
                if is_far_ahead() {
                    self.trace.reach(RareState::DistantLearnerBehind);
                }
                let result = change.request(&self.load, leader, recovery_deadline()).await;
                self.trace.log(format!("the change of the voters ends with {result:?}"));
                if result.is_ok() || change.is_done_at(leader) {
                    return;
                }
            }
            panic!("distant nodes cannot join a busy leader:\n{}", self.describe());
        };
        tokio::select! {
            () = self.load.write_heavily(leader) => unreachable!(),
            () = join => {}
        }
    }

    async fn run_round(&mut self, round: &Round) {
        let leader = self.cluster.leader().await;
        let mut order = self.ids();
        order.retain(|id| *id != leader);
        let rotation = round.rotation % order.len();
        order.rotate_left(rotation);
        order.insert(0, leader);
        self.trace.log(format!("a round begins: node {leader} leads {:?}", &order[1..]));
        self.load.majority.store(order.len() / 2 + 1, Relaxed);
        let load = self.load.clone();
        load.during(async {
            for (step, pause) in &round.steps {
                self.perform(step.resolve(&order)).await;
                sleep(*pause).await;
            }
        })
        .await;
        if round.loses_held_bytes {
            self.trace.log("the held bytes are lost");
            self.cluster.links.lose_held_bytes();
        }
        self.check_quietly().await;
    }

    async fn perform(&mut self, step: Step<u64>) {
        self.trace.log(format!("{step:?}"));
        let links = &self.cluster.links;
        match step {
            Step::Hold { from, to } => links.hold(from, to, true),
            Step::HoldAll(node) => {
                for other in self.ids() {
                    links.hold(node, other, true);
                    links.hold(other, node, true);
                }
            }
            Step::Cut(a, b) => {
                links.cut(a, b, true);
                links.cut(b, a, true);
            }
            Step::Delay(one_way) => links.delay(one_way),
            Step::Compact(node) => self.compact(node.map_or(self.ids(), |id| vec![id])).await,
            Step::TransferLeadership { to } => {
                for node in self.cluster.nodes.values().map(|node| node.replica.clone()) {
                    // Only a leader accepts this, and under faults even it may fail.
                    self.operations.spawn(async move { drop(node.transfer_leader(to).await) });
                }
            }
            Step::Restart(id) => self.restart(id).await,
            Step::SetSyncs(id, syncs) => self.cluster.disks[&id].set(syncs),
            Step::Crash(id) => {
                if self.cluster.node(id).log_queue_bytes() > 0 {
                    self.trace.reach(RareState::UnsyncedEntryLost);
                }
                self.forget(id);
                self.cluster.crash(id).await;
                self.start(id).await;
            }
            Step::ChangeDiskKey(id) => {
                self.cluster.disks[&id].set(Syncs::Work);
                let key = Key::generate(&mut SystemEntropy);
                self.cluster.node(id).set_disk_key(key.duplicate()).unwrap();
                self.cluster.node(id).write_mac().await.unwrap();
                self.disk_keys.entry(id).or_default().push(key);
            }
            Step::ChangeMembers(id) if self.change.is_none() => self.begin_change(id).await,
            Step::ChangeMembers(_) => self.trace.log("(skipped: a change is under way)"),
        }
    }

    async fn compact(&self, ids: Vec<u64>) {
        for id in &ids {
            let result = self.cluster.node(*id).trigger_snapshot().await;
            assert!(result.is_ok(), "node {id} has stopped itself:\n{}", self.describe());
        }
        sleep(PURGE_DELAY).await;
        for node in ids.iter().map(|id| self.cluster.node(*id)) {
            if let Some(index) = node.status().snapshot_index {
                assert!(node.purge_log(index).await.is_ok(), "{}", self.describe());
            }
        }
    }

    /// Requests the removal of `node` or the addition of a new node, through another member.
    async fn begin_change(&mut self, node: u64) {
        let mut voters = self.ids();
        let via = *voters.iter().find(|id| **id != node).unwrap();
        let mut joiners = BTreeMap::new();
        if voters.len() == VOTERS_MAX || (voters.len() > VOTERS_MIN && node.is_multiple_of(2)) {
            voters.retain(|id| *id != node);
        } else {
            let new = self.disk_keys.len() as u64 + 1;
            self.start(new).await;
            voters.push(new);
            joiners.insert(new, self.cluster.peer(new));
        }
        self.trace.log(format!("node {via} requests the voters {voters:?}"));
        self.load.majority.fetch_min(voters.len() / 2 + 1, Relaxed);
        let change = self.change.insert(VoterChange { voters, joiners }).clone();
        let load = self.load.clone();
        let via = self.cluster.node(via).clone();
        self.operations.spawn(async move {
            let result = change.request(&load, &via, Instant::now() + ATTEMPT_TIMEOUT).await;
            load.trace.log(format!("the change of the voters ends with {result:?}"));
        });
    }

    /// Repeats the change as an operator would, and stops a removed node.
    async fn finish_change(&mut self, change: VoterChange) {
        let deadline = recovery_deadline();
        loop {
            let leader = self.cluster.leader().await;
            let node = self.cluster.node(leader);
            if change.is_done_at(node) {
                break;
            }
            self.trace.reach(RareState::MemberChangeInterrupted);
            let result = match change.voters.contains(&leader) {
                true => change.request(&self.load, node, deadline).await,
                false => node.transfer_leader(change.voters[0]).await,
            };
            assert!(
                result.is_ok() || Instant::now() < deadline,
                "the voters do not change: {result:?}\n{}",
                self.describe()
            );
            sleep(POLL).await;
        }
        for id in self.ids().into_iter().filter(|id| !change.voters.contains(id)) {
            self.stop(id).await;
        }
    }

    /// Heals the links and disks. Then each member must commit, and all must reach the same state.
    async fn check_quietly(&mut self) {
        self.trace.log("the quiet check");
        self.cluster.links.heal();
        self.cluster.links.delay(self.distance);
        self.cluster.heal_disks();
        std::mem::take(&mut self.operations).join_all().await;
        if let Some(change) = self.change.take() {
            self.finish_change(change).await;
        }
        let deadline = recovery_deadline();
        let commits = self.cluster.nodes.iter().map(async |(id, node)| {
            while !self.load.write(&node.replica, deadline).await {
                let is_late = Instant::now() >= deadline;
                assert!(!is_late, "node {id} commits nothing:\n{}", self.describe());
                sleep(POLL).await;
            }
        });
        join_all(commits).await;
        let ids = self.ids();
        self.wait_for("apply the whole log", |node| {
            let status = node.status();
            let last = self.statuses().iter().filter_map(|it| it.last_log_index).max();
            let is_stable = !status.is_joint && status.voters == ids;
            is_stable && status.readiness == Readiness::Ready && Some(status.applied_index) == last
        })
        .await;
        self.compare_states();
    }

    /// Nodes at the same index must have the same records and the same audit chain.
    fn compare_states(&self) {
        let mut by_index = BTreeMap::new();
        for (id, node) in &self.cluster.nodes {
            let status = node.replica.status();
            let state = (status.audit_head, node.replica.state_digest());
            // A txn that was held back can arrive at any time.
            if node.replica.status().applied_index == status.applied_index {
                let first = *by_index.entry(status.applied_index).or_insert(state);
                assert!(first == state, "node {id} has another state:\n{}", self.describe());
            }
        }
    }

    /// Waits until all nodes meet `condition` at the same time.
    async fn wait_for(&self, what: &str, condition: impl Fn(&Replica) -> bool) {
        let deadline = recovery_deadline();
        while let Some((id, _)) = self.cluster.nodes.iter().find(|(_, it)| !condition(&it.replica))
        {
            self.trace.observe(&self.load.nodes.lock());
            assert!(Instant::now() < deadline, "node {id} does not {what}:\n{}", self.describe());
            sleep(POLL).await;
        }
    }

    /// Starts a node, and unseals it as the server does.
    async fn start(&mut self, id: u64) {
        self.cluster.start(id).await;
        let node = self.cluster.node(id);
        let keys =
            self.disk_keys.entry(id).or_insert_with(|| vec![Key::generate(&mut SystemEntropy)]);
        let key = keys.last().unwrap().duplicate();
        let is_authentic =
            node.was_blank() || node.authenticate_disk(vec![key.duplicate()]).is_some();
        assert!(is_authentic, "node {id} takes its own disk for a forgery");
        if keys.len() > 1 {
            self.trace.reach(RareState::RestartWithNewKey);
        }
        node.set_disk_key(key).unwrap();
        node.set_participating(true);
        self.load.nodes.lock().insert(id, node.clone());
        self.load.disks.lock().clone_from(&self.cluster.disks);
    }

    /// Takes a healthy node away from the clients.
    fn forget(&self, id: u64) {
        assert_eq!(self.cluster.node(id).status().stopped, None, "node {id} has stopped itself");
        self.load.nodes.lock().remove(&id);
    }

    async fn stop(&mut self, id: u64) {
        self.forget(id);
        self.cluster.disks[&id].set(Syncs::Work);
        self.cluster.stop(id).await;
    }

    async fn restart(&mut self, id: u64) {
        self.stop(id).await;
        self.start(id).await;
    }

    fn ids(&self) -> Vec<u64> {
        self.cluster.nodes.keys().copied().collect()
    }

    fn statuses(&self) -> Vec<ReplicaStatus> {
        self.cluster.nodes.values().map(|node| node.replica.status()).collect()
    }

    fn describe(&self) -> String {
        let describe = |status: ReplicaStatus| {
            let ReplicaStatus { raft_id, leader, term, voters, learners, lags, .. } = &status;
            format!(
                "node {raft_id}: leader {leader:?} in term {term}, voters {voters:?}, learners \
                 {learners:?}, purged {:?}, snapshot {:?}, applied {}, last {:?}, lags {lags:?}, \
                 {:?}, stopped {:?}\n",
                status.purged_index,
                status.snapshot_index,
                status.applied_index,
                status.last_log_index,
                status.readiness,
                status.stopped,
            )
        };
        self.statuses().into_iter().map(describe).collect()
    }
}

fn recovery_deadline() -> Instant {
    Instant::now() + RECOVERY_TIMEOUT
}

/// tmpfs if it has plenty of room, so that the seeds do not wait for each other's syncs.
fn fast_directory() -> PathBuf {
    const FREE_BYTES_MIN: u64 = 4 << 30;
    match rustix::fs::statvfs("/dev/shm") {
        Ok(space) if space.f_bavail * space.f_frsize >= FREE_BYTES_MIN => "/dev/shm".into(),
        _ => std::env::temp_dir(),
    }
}
