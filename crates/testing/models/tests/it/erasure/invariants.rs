//! What an entry EraseKey claims, and that the entry comes at last.

use std::collections::HashSet;
use std::hash::Hash;

use conclave_kms::erasure::{Obstacle, Outside};
use conclave_proto::record::{Member, ObstacleKind, Tombstone};
use siphasher::sip128::{Hasher128, SipHasher13};

use super::Bounds;
use super::state::{CREATED_MS, NODES_MAX, Role, State, raft_id};
use super::steps::Step;

/// A member names one obstacle at a time, and two rounds may follow the last remedy.
const ENDING_DAYS_MAX: usize = 12;

/// Invariants 1 and 2, for a state in which the leader may commit EraseKey.
pub(super) fn check_proof(state: &State) -> Result<(), String> {
    for (at, node) in state.nodes.iter().enumerate().filter(|(_, node)| node.is_member()) {
        let is_in_repository = state.repositories[node.repository].key_ms.is_some();
        let places = [
            node.files.find_key(),
            node.backup_ms.map(|_| "a running backup"),
            is_in_repository.then_some("its repository"),
            state.unsaved_ms.map(|_| "an unsaved change"),
        ];
        if let Some(place) = places.into_iter().flatten().next() {
            return Err(format!("the key counts as erased, but node {at} has it in {place}"));
        }
    }
    let tombstone = Tombstone { created_ms: Some(CREATED_MS), ..Tombstone::default() };
    let listed = state.sweeps.find_outside(&tombstone, state.seen, &state.voter_ids());
    let copies = [
        (Outside::ManualBackup, state.has_manual_backup),
        (Outside::FormerNode, state.nodes.iter().any(|node| node.files.find_key().is_some())),
        (Outside::FormerRepository, state.repositories.iter().any(|it| it.key_ms.is_some())),
    ];
    match copies.into_iter().find(|(kind, exists)| *exists && !listed.contains(kind)) {
        Some((kind, _)) => Err(format!("the entry does not list {}", kind.name())),
        None => Ok(()),
    }
}

/// Invariant 3. A stopped node, a learner, the retention and the journal all wait until an obstacle names
/// them. `finished` has the hashes of the mornings from which this has succeeded before.
pub(super) fn check_ending(
    state: &State,
    bounds: &Bounds,
    finished: &mut HashSet<u128>,
) -> Result<(), String> {
    let mut ending = Ending { state: State { faults_left: 0, ..state.clone() }, bounds };
    let mut mornings = Vec::new();
    for _ in 0..ENDING_DAYS_MAX {
        ending.finish_day();
        let mut hasher = SipHasher13::new();
        ending.state.hash(&mut hasher);
        let morning = hasher.finish128().as_u128();
        if finished.contains(&morning) || ending.state.is_erased() {
            finished.extend(mornings);
            return Ok(());
        }
        mornings.push(morning);
        ending.attempt(Step::StartRound);
        for at in 0..NODES_MAX {
            ending.attempt(Step::BeginSweep(at));
            ending.finish_sweep(at);
        }
        for obstacle in ending.find_obstacles() {
            ending.remove_obstacle(&obstacle);
        }
    }
    Err(format!("the key is never erased; the obstacles are {:?}", ending.find_obstacles()))
}

struct Ending<'a> {
    state: State,
    bounds: &'a Bounds,
}

impl Ending<'_> {
    fn attempt(&mut self, step: Step) {
        if self.state.allows(step, self.bounds) {
            self.state.take(step, self.bounds);
        }
    }

    fn finish_day(&mut self) {
        self.attempt(Step::AbandonedProposalArrives);
        for at in 0..NODES_MAX {
            self.attempt(Step::ProposalArrives(at));
            self.attempt(Step::EndBackup(at));
            self.attempt(Step::TakeOver(at));
            self.finish_sweep(at);
        }
        // An outage of the whole cluster needs no finding.
        self.attempt(Step::Start(self.state.leader));
        self.attempt(Step::Destroy);
        self.attempt(Step::NextDay);
    }

    fn finish_sweep(&mut self, at: usize) {
        self.attempt(Step::RewriteSnapshotAndCache(at));
        self.attempt(Step::DeleteOldSegments(at));
        self.attempt(Step::SurveyFiles(at));
        self.attempt(Step::Report(at));
    }

    /// The name of a member is its position.
    fn find_obstacles(&self) -> Vec<Obstacle> {
        let state = &self.state;
        let list = |role: Role| -> Vec<Member> {
            let member = |at: usize| Member {
                raft_id: raft_id(at),
                name: at.to_string(),
                added_ms: state.nodes[at].added_ms,
                ..Member::default()
            };
            (0..NODES_MAX).filter(|at| state.nodes[*at].role == role).map(member).collect()
        };
        let voters = list(Role::Voter);
        let learners = list(Role::Learner);
        state.sweeps.find_obstacles(state.destroyed_ms.unwrap(), &voters, &learners, state.now_ms)
    }

    fn remove_obstacle(&mut self, obstacle: &Obstacle) {
        let at: usize = obstacle.member.parse().unwrap();
        match obstacle.kind {
            ObstacleKind::SilentMember => self.attempt(Step::Start(at)),
            ObstacleKind::JoiningMember => {
                self.attempt(Step::Start(at));
                self.attempt(Step::Join(at));
            }
            ObstacleKind::OldFiles => self.attempt(Step::DeleteOldFiles(at)),
            ObstacleKind::OverdueBackup => self.attempt(Step::Expire(at)),
            ObstacleKind::UnsavedChanges => {
                self.attempt(Step::BeginBackup(self.state.leader));
                self.attempt(Step::SaveJournal);
            }
            kind => unreachable!("no survey reports {kind:?}"),
        }
    }
}
