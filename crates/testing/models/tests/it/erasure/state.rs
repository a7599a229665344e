//! Where the key is, and what the cluster has recorded about it.

use std::hash::{Hash, Hasher};
use std::rc::Rc;

use conclave_input::time::DAY_MS;
use conclave_kms::erasure::{SeenCopies, Survey, Sweeps};

use super::{Bounds, Flaw};

/// The key's creation, and the start of every history.
pub(super) const CREATED_MS: u64 = DAY_MS;
pub(super) const NODES_MAX: usize = 4;
/// One for each node, and one for each swap.
const REPOSITORIES_MAX: usize = NODES_MAX + 4;

#[derive(Clone)]
pub(super) struct State {
    pub(super) now_ms: u64,
    /// `None` while the key exists.
    pub(super) destroyed_ms: Option<u64>,
    pub(super) sweeps: Rc<Sweeps>,
    /// For [`Flaw::RemovalCompletesRounds`]: the record if no round had waited for the second member.
    pub(super) lenient_sweeps: Option<Rc<Sweeps>>,
    pub(super) seen: SeenCopies,
    pub(super) nodes: [Node; NODES_MAX],
    pub(super) leader: usize,
    pub(super) repositories: [Repository; REPOSITORIES_MAX],
    /// The first repository that no node has had.
    pub(super) next_repository: usize,
    /// The time of the oldest change of the key that the journal has yet to save.
    pub(super) unsaved_ms: Option<u64>,
    /// Whether a stale proposal is on its way, although its node no longer waits for it.
    pub(super) has_abandoned_proposal: bool,
    pub(super) has_manual_backup: bool,
    pub(super) faults_left: u8,
}

#[derive(Clone, Default)]
pub(super) struct Node {
    pub(super) role: Role,
    pub(super) is_running: bool,
    /// Whether its records still have the destroyed key.
    pub(super) is_stale: bool,
    /// Whether it waits for a CancelKeyDeletion, whose write has the key.
    pub(super) has_proposal: bool,
    pub(super) files: Files,
    pub(super) sweep: SweepStage,
    pub(super) repository: usize,
    /// The time of the state in its running backup, if that has the key.
    pub(super) backup_ms: Option<u64>,
    /// The admission of a learner.
    pub(super) added_ms: u64,
}

#[derive(Clone, Copy, Default, PartialEq, Eq, Hash)]
pub(super) enum Role {
    #[default]
    Spare,
    Learner,
    Voter,
    Former,
}

/// Which files of a node have the key.
#[derive(Clone, Copy, Default, Hash)]
pub(super) struct Files {
    /// The segment of the Raft log that is being written.
    pub(super) segment: bool,
    pub(super) old_segments: bool,
    pub(super) snapshot: bool,
    pub(super) cache: bool,
    pub(super) before_promotion: bool,
}

/// The last step of a node's sweep. A crash forgets it.
#[derive(Clone, Default)]
pub(super) enum SweepStage {
    #[default]
    Idle,
    SegmentBegun {
        round: u64,
    },
    Rewritten {
        round: u64,
    },
    Purged {
        round: u64,
        unsaved_ms: Option<u64>,
    },
    Surveyed {
        round: u64,
        survey: Survey,
        repository: usize,
    },
}

#[derive(Clone, Copy, Default)]
pub(super) struct Repository {
    /// The time of the oldest file with the key. 0 for a file of an earlier history.
    pub(super) key_ms: Option<u64>,
    /// Whether a backup has begun here, so that the journal can continue it.
    pub(super) is_adopted: bool,
}

impl State {
    pub(super) fn new(bounds: &Bounds) -> Self {
        let new_node = |at: usize| Node {
            role: if at < bounds.voters { Role::Voter } else { Role::Spare },
            is_running: at < bounds.voters,
            repository: if bounds.shares_repository { 0 } else { at },
            ..Node::default()
        };
        let is_lenient = bounds.flaw == Some(Flaw::RemovalCompletesRounds);
        let mut state = Self {
            now_ms: CREATED_MS,
            destroyed_ms: None,
            sweeps: Rc::default(),
            lenient_sweeps: is_lenient.then(Rc::default),
            seen: SeenCopies::default(),
            nodes: std::array::from_fn(new_node),
            leader: 0,
            repositories: [Repository::default(); REPOSITORIES_MAX],
            next_repository: NODES_MAX,
            unsaved_ms: bounds.has_journal.then_some(CREATED_MS),
            has_abandoned_proposal: false,
            has_manual_backup: false,
            faults_left: bounds.faults,
        };
        state.spread_key();
        state
    }

    /// Puts the key into the log, the snapshot and the cache of every member.
    pub(super) fn spread_key(&mut self) {
        for node in self.nodes.iter_mut().filter(|node| node.is_member()) {
            node.files = Files { segment: true, snapshot: true, cache: true, ..node.files };
            // The destruction has yet to reach it.
            node.is_stale = self.destroyed_ms.is_some();
        }
    }

    pub(super) fn voter_ids(&self) -> Vec<u64> {
        (0..NODES_MAX).filter(|at| self.nodes[*at].role == Role::Voter).map(raft_id).collect()
    }

    pub(super) fn has_learners(&self) -> bool {
        self.nodes.iter().any(|node| node.role == Role::Learner)
    }

    /// Whether the leader may commit EraseKey.
    pub(super) fn is_erased(&self) -> bool {
        self.destroyed_ms.is_some_and(|destroyed_ms| {
            self.sweeps.is_erased(destroyed_ms, &self.voter_ids(), self.has_learners())
        })
    }

    /// The number of the newest round, or 0.
    pub(super) fn round(&self) -> u64 {
        self.sweeps.stored().round.as_ref().map_or(0, |round| round.number)
    }

    /// A key that exists can be destroyed no earlier than now.
    fn follows_destruction(&self, time_ms: u64) -> bool {
        time_ms > self.destroyed_ms.unwrap_or(self.now_ms)
    }

    /// Whether a time is 0, follows the destruction, and is today.
    fn classify(&self, time_ms: u64) -> [bool; 3] {
        [time_ms == 0, self.follows_destruction(time_ms), time_ms == self.now_ms]
    }

    fn hash_sweeps(&self, sweeps: &Sweeps, hasher: &mut impl Hasher) {
        let record = sweeps.stored();
        let round = record.round.as_ref();
        let number = round.map_or(0, |round| round.number);
        round.map(|round| (self.classify(round.started_ms), &round.awaited)).hash(hasher);
        [
            record.complete_round == number,
            record.completed_ms == self.now_ms,
            self.follows_destruction(record.swept_once_ms),
            self.follows_destruction(record.swept_twice_ms),
            record.former_repository_ms == 0,
        ]
        .hash(hasher);
        record.members.len().hash(hasher);
        for member in &record.members {
            member.raft_id.hash(hasher);
            [
                member.round == number,
                member.round >= record.complete_round,
                member.asked_ms == 0,
                member.asked_ms == self.now_ms,
                member.oldest_ms == 0,
                self.follows_destruction(member.oldest_ms),
            ]
            .hash(hasher);
            member.obstacle.as_ref().map(|obstacle| obstacle.kind).hash(hasher);
            member.repository.as_ref().map(|repository| &repository.id).hash(hasher);
        }
    }

    fn hash_node(&self, node: &Node, hasher: &mut impl Hasher) {
        (node.role, node.is_running, node.is_stale, node.has_proposal, node.files).hash(hasher);
        (node.repository as u8, node.added_ms == self.now_ms).hash(hasher);
        node.backup_ms.map(|time_ms| self.classify(time_ms)).hash(hasher);
        std::mem::discriminant(&node.sweep).hash(hasher);
        match &node.sweep {
            SweepStage::Idle => {}
            SweepStage::SegmentBegun { round } | SweepStage::Rewritten { round } => {
                (*round == self.round()).hash(hasher);
            }
            SweepStage::Purged { round, unsaved_ms } => {
                let unsaved = unsaved_ms.map(|time_ms| self.classify(time_ms));
                (*round == self.round(), unsaved).hash(hasher);
            }
            SweepStage::Surveyed { round, survey, repository } => {
                let is_clean = self.follows_destruction(survey.oldest_ms);
                (*round == self.round(), survey.oldest_ms == 0, is_clean, repository).hash(hasher);
                survey.obstacle.as_ref().map(|(kind, _)| *kind as i32).hash(hasher);
            }
        }
    }
}

/// The rules compare a time only with the destruction and with today, and a round only with the newest
/// and the last complete one. The hash has just these comparisons, so the search ends without a last day.
impl Hash for State {
    fn hash<H: Hasher>(&self, hasher: &mut H) {
        self.destroyed_ms.map(|time_ms| time_ms == self.now_ms).hash(hasher);
        for sweeps in [&self.sweeps].into_iter().chain(&self.lenient_sweeps) {
            self.hash_sweeps(sweeps, hasher);
        }
        let SeenCopies { unwatched_ms, manual_backup_ms, former_node_ms } = self.seen;
        [unwatched_ms == 0, manual_backup_ms == 0, former_node_ms == 0].hash(hasher);
        for node in &self.nodes {
            self.hash_node(node, hasher);
        }
        (self.leader, self.next_repository).hash(hasher);
        for repository in &self.repositories[..self.next_repository] {
            let key = repository.key_ms.map(|time_ms| self.classify(time_ms));
            (key, repository.is_adopted).hash(hasher);
        }
        self.unsaved_ms.map(|time_ms| self.classify(time_ms)).hash(hasher);
        (self.has_abandoned_proposal, self.has_manual_backup, self.faults_left).hash(hasher);
    }
}

impl Node {
    pub(super) fn is_member(&self) -> bool {
        matches!(self.role, Role::Learner | Role::Voter)
    }
}

impl Files {
    /// The first place that has the key.
    pub(super) fn find_key(self) -> Option<&'static str> {
        let places = [
            (self.segment, "its Raft log"),
            (self.old_segments, "an old segment"),
            (self.snapshot, "its snapshot"),
            (self.cache, "its cache"),
            (self.before_promotion, "its files from before a promotion"),
        ];
        places.into_iter().find_map(|(has_key, place)| has_key.then_some(place))
    }
}

impl Repository {
    pub(super) fn add_key(&mut self, time_ms: u64) {
        self.key_ms = Some(self.key_ms.map_or(time_ms, |oldest_ms| oldest_ms.min(time_ms)));
    }
}

pub(super) fn raft_id(at: usize) -> u64 {
    at as u64 + 1
}
