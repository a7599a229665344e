//! What the leader, the members and the operators can do.

use std::mem::take;
use std::rc::Rc;

use conclave_input::time::DAY_MS;
use conclave_kms::erasure::{ROUND_GAP_MS, Survey, Sweeps};
use conclave_proto::record::{ObstacleKind, ScheduledRepository};

use super::state::{Files, NODES_MAX, Node, Role, State, SweepStage, raft_id};
use super::{Bounds, Fault, Flaw};

/// A number is the position of a node.
#[derive(Clone, Copy, Debug)]
pub(super) enum Step {
    NextDay,
    Destroy,
    Revive,
    StartRound,
    SaveJournal,
    BackUpByHand,
    Admit,
    AbandonedProposalArrives,

    /// Applies the round's start, waits for the older proposals, and begins a new segment.
    BeginSweep(usize),
    RewriteSnapshotAndCache(usize),
    DeleteOldSegments(usize),
    /// Surveys again after a report with an obstacle, without a new sweep.
    RepeatSurvey(usize),
    SurveyFiles(usize),
    Report(usize),

    ProposeStaleCancel(usize),
    /// The transaction conflicts, but is in every log.
    ProposalArrives(usize),
    AbandonProposal(usize),

    Crash(usize),
    Start(usize),
    /// Displaces a running leader.
    Elect(usize),
    /// Follows a stopped leader.
    TakeOver(usize),
    Remove(usize),
    Join(usize),
    /// Promotes the node, and gives up all others.
    Recover(usize),
    DeleteOldFiles(usize),

    BeginBackup(usize),
    EndBackup(usize),
    /// The retention deletes the files with the key.
    Expire(usize),
    /// The node gets another location, or finds its mount point empty.
    SwapRepository(usize),
}

impl Step {
    pub(super) fn all(nodes: usize) -> impl Iterator<Item = Self> {
        use Step::*;
        let of_node = |at| {
            [
                BeginSweep(at),
                RewriteSnapshotAndCache(at),
                DeleteOldSegments(at),
                RepeatSurvey(at),
                SurveyFiles(at),
                Report(at),
                ProposeStaleCancel(at),
                ProposalArrives(at),
                AbandonProposal(at),
                Crash(at),
                Start(at),
                Elect(at),
                TakeOver(at),
                Remove(at),
                Join(at),
                Recover(at),
                DeleteOldFiles(at),
                BeginBackup(at),
                EndBackup(at),
                Expire(at),
                SwapRepository(at),
            ]
        };
        let of_cluster = [
            NextDay,
            Destroy,
            Revive,
            StartRound,
            SaveJournal,
            BackUpByHand,
            Admit,
            AbandonedProposalArrives,
        ];
        of_cluster.into_iter().chain((0..nodes).flat_map(of_node))
    }

    pub(super) fn fault(self) -> Option<Fault> {
        match self {
            Self::ProposeStaleCancel(_) => Some(Fault::StaleCancel),
            Self::Crash(_) => Some(Fault::Crash),
            Self::Elect(_) => Some(Fault::Election),
            Self::Remove(_) => Some(Fault::Removal),
            Self::Admit => Some(Fault::Admission),
            Self::BeginBackup(_) => Some(Fault::Backup),
            Self::BackUpByHand => Some(Fault::ManualBackup),
            Self::SwapRepository(_) => Some(Fault::Swap),
            Self::Recover(_) => Some(Fault::Recovery),
            Self::Revive => Some(Fault::Revival),
            _ => None,
        }
    }
}

impl State {
    pub(super) fn allows(&self, step: Step, bounds: &Bounds) -> bool {
        let nodes = &self.nodes;
        let leader = &nodes[self.leader];
        let is_voter = |at: usize| nodes[at].role == Role::Voter;
        let serves = |at: usize| is_voter(at) && nodes[at].is_running;
        let is_idle = |at: usize| serves(at) && matches!(nodes[at].sweep, SweepStage::Idle);
        match step {
            Step::NextDay => !self.has_abandoned_proposal,
            Step::Destroy => self.destroyed_ms.is_none(),
            Step::Revive => self.destroyed_ms.is_some(),
            Step::StartRound => {
                let is_due = |destroyed_ms| self.sweeps.is_round_due(destroyed_ms, self.now_ms);
                leader.is_running && self.destroyed_ms.is_some_and(is_due) && !self.is_erased()
            }
            Step::SaveJournal => {
                let is_adopted = self.repositories[leader.repository].is_adopted;
                leader.is_running && self.unsaved_ms.is_some() && is_adopted
            }
            Step::BackUpByHand => self.destroyed_ms.is_none() && !self.has_manual_backup,
            Step::Admit => leader.is_running && nodes[bounds.voters].role == Role::Spare,
            Step::AbandonedProposalArrives => self.has_abandoned_proposal,

            Step::BeginSweep(at) => {
                let waits =
                    nodes[at].has_proposal && bounds.flaw != Some(Flaw::ProposalsNotAwaited);
                is_idle(at) && !waits && self.find_turn(at).is_some()
            }
            Step::RewriteSnapshotAndCache(at) => {
                matches!(nodes[at].sweep, SweepStage::SegmentBegun { .. })
            }
            Step::DeleteOldSegments(at) => matches!(nodes[at].sweep, SweepStage::Rewritten { .. }),
            Step::RepeatSurvey(at) => {
                is_idle(at)
                    && self.sweeps.member(raft_id(at)).is_some_and(|own| {
                        let has_swept = own.round > 0 && own.round == self.round();
                        has_swept && (own.obstacle.is_some() || own.oldest_ms == 0)
                    })
            }
            Step::SurveyFiles(at) => {
                matches!(nodes[at].sweep, SweepStage::Purged { .. })
                    && nodes[at].backup_ms.is_none()
            }
            Step::Report(at) => matches!(nodes[at].sweep, SweepStage::Surveyed { .. }),

            Step::ProposeStaleCancel(at) => {
                nodes[at].is_running && nodes[at].is_stale && !nodes[at].has_proposal
            }
            Step::ProposalArrives(at) | Step::AbandonProposal(at) => nodes[at].has_proposal,

            Step::Crash(at) => nodes[at].is_running,
            Step::Start(at) => nodes[at].is_member() && !nodes[at].is_running,
            Step::Elect(at) => serves(at) && at != self.leader,
            Step::TakeOver(at) => serves(at) && !leader.is_running,
            Step::Remove(at) => nodes[at].is_member() && at != self.leader,
            Step::Join(at) => nodes[at].role == Role::Learner && nodes[at].is_running,
            Step::Recover(at) => is_voter(at),
            Step::DeleteOldFiles(at) => is_voter(at) && nodes[at].files.before_promotion,

            Step::BeginBackup(at) => serves(at) && nodes[at].backup_ms.is_none(),
            Step::EndBackup(at) => nodes[at].backup_ms.is_some(),
            Step::Expire(at) => {
                let has_key = self.repositories[nodes[at].repository].key_ms.is_some();
                is_voter(at) && has_key && self.destroyed_ms.is_some()
            }
            Step::SwapRepository(at) => is_voter(at) && nodes[at].backup_ms.is_none(),
        }
    }

    /// Takes a step that [`Self::allows`].
    pub(super) fn take(&mut self, step: Step, bounds: &Bounds) {
        let now_ms = self.now_ms;
        match step {
            Step::NextDay => self.now_ms += DAY_MS,
            Step::Destroy => {
                self.destroyed_ms = Some(now_ms);
                self.spread_key();
            }
            Step::Revive => {
                self.destroyed_ms = None;
                self.spread_key();
                self.unsaved_ms = self.unsaved_ms.or(bounds.has_journal.then_some(now_ms));
            }
            Step::StartRound => {
                let has_learners = self.has_learners();
                self.commit(self.leader, |sweeps, voters| {
                    sweeps.start_round(voters, has_learners, now_ms);
                });
            }
            Step::SaveJournal => {
                let repository = self.nodes[self.leader].repository;
                self.repositories[repository].add_key(self.unsaved_ms.take().unwrap());
            }
            Step::BackUpByHand => {
                self.has_manual_backup = true;
                self.seen.manual_backup_ms = now_ms;
            }
            Step::Admit => self.admit(bounds),
            Step::AbandonedProposalArrives => {
                self.has_abandoned_proposal = false;
                self.append_key();
            }

            Step::BeginSweep(at) => {
                let round = self.find_turn(at).unwrap();
                let node = &mut self.nodes[at];
                node.is_stale = false;
                node.files.old_segments |= take(&mut node.files.segment);
                node.sweep = SweepStage::SegmentBegun { round };
            }
            Step::RewriteSnapshotAndCache(at) => {
                let node = &mut self.nodes[at];
                let SweepStage::SegmentBegun { round } = node.sweep else { unreachable!() };
                let has_key = node.is_stale || self.destroyed_ms.is_none();
                let is_kept = node.files.cache && bounds.flaw == Some(Flaw::CacheKept);
                node.files.snapshot = has_key;
                node.files.cache = has_key || is_kept;
                node.sweep = SweepStage::Rewritten { round };
            }
            Step::DeleteOldSegments(at) => {
                let node = &mut self.nodes[at];
                let SweepStage::Rewritten { round } = node.sweep else { unreachable!() };
                node.files.old_segments &= bounds.flaw == Some(Flaw::SegmentKept);
                node.sweep = SweepStage::Purged { round, unsaved_ms: self.unsaved_ms };
            }
            Step::RepeatSurvey(at) => {
                let round = self.round();
                self.nodes[at].sweep = SweepStage::Purged { round, unsaved_ms: self.unsaved_ms };
            }
            Step::SurveyFiles(at) => self.survey_files(at),
            Step::Report(at) => self.report(at),

            Step::ProposeStaleCancel(at) => self.nodes[at].has_proposal = true,
            Step::ProposalArrives(at) => {
                self.nodes[at].has_proposal = false;
                self.append_key();
            }
            Step::AbandonProposal(at) => {
                self.nodes[at].has_proposal = false;
                self.has_abandoned_proposal = true;
            }

            Step::Crash(at) => self.stop(at),
            Step::Start(at) => self.nodes[at].is_running = true,
            Step::Elect(at) | Step::TakeOver(at) => self.leader = at,
            Step::Remove(at) => {
                self.leave(at);
                self.seen.former_node_ms = now_ms;
                if let Some(lenient) = self.lenient_sweeps.clone().filter(|_| at == 1) {
                    self.sweeps = lenient;
                }
            }
            Step::Join(at) => {
                let node = &mut self.nodes[at];
                node.role = Role::Voter;
                node.is_stale = false;
                node.added_ms = 0;
            }
            Step::Recover(at) => self.recover(at),
            Step::DeleteOldFiles(at) => self.nodes[at].files.before_promotion = false,

            Step::BeginBackup(at) => {
                let repository = self.nodes[at].repository;
                if bounds.flaw != Some(Flaw::RepositoryNotNoted) {
                    self.commit(at, |sweeps, _| {
                        sweeps.note_repository(raft_id(at), Some(describe(repository)), now_ms);
                    });
                }
                self.repositories[repository].is_adopted = true;
                self.nodes[at].backup_ms = self.destroyed_ms.is_none().then_some(now_ms);
            }
            Step::EndBackup(at) => {
                let node = &mut self.nodes[at];
                self.repositories[node.repository].add_key(node.backup_ms.take().unwrap());
            }
            Step::Expire(at) => self.repositories[self.nodes[at].repository].key_ms = None,
            Step::SwapRepository(at) => {
                self.nodes[at].repository = self.next_repository;
                self.next_repository += 1;
            }
        }
    }

    /// Asks so late in the day that no member waits for those before it.
    fn find_turn(&self, at: usize) -> Option<u64> {
        self.sweeps.find_turn(raft_id(at), self.now_ms + ROUND_GAP_MS / 2)
    }

    /// The node `at` changes the sweeps, and applies the log up to that change.
    fn commit(&mut self, at: usize, change: impl Fn(&mut Sweeps, &[u64])) {
        let mut voters = self.voter_ids();
        change(Rc::make_mut(&mut self.sweeps), &voters);
        if let Some(lenient) = &mut self.lenient_sweeps {
            voters.retain(|voter| *voter != raft_id(1));
            change(Rc::make_mut(lenient), &voters);
        }
        self.nodes[at].is_stale = false;
    }

    /// A stopped node gets the entry when it starts, and so before its next sweep.
    fn append_key(&mut self) {
        for node in self.nodes.iter_mut().filter(|node| node.is_member()) {
            node.files.segment = true;
        }
    }

    /// The retention and the journal are overdue after a day.
    fn survey_files(&mut self, at: usize) {
        let now_ms = self.now_ms;
        let node = &mut self.nodes[at];
        let SweepStage::Purged { round, unsaved_ms } = node.sweep else { unreachable!() };
        let dated = |time_ms: Option<u64>, kind: ObstacleKind| match time_ms {
            Some(oldest_ms) => {
                Survey { oldest_ms, obstacle: (oldest_ms < now_ms).then(|| (kind, String::new())) }
            }
            None => Survey::CLEAN,
        };
        let survey = dated(node.files.before_promotion.then_some(0), ObstacleKind::OldFiles)
            .and(dated(self.repositories[node.repository].key_ms, ObstacleKind::OverdueBackup))
            .and(dated(unsaved_ms, ObstacleKind::UnsavedChanges));
        node.sweep = SweepStage::Surveyed { round, survey, repository: node.repository };
    }

    fn report(&mut self, at: usize) {
        let now_ms = self.now_ms;
        let SweepStage::Surveyed { round, survey, repository } = take(&mut self.nodes[at].sweep)
        else {
            unreachable!()
        };
        let learner = self.nodes.iter().any(|node| node.role == Role::Learner).then_some(0);
        self.commit(at, |sweeps, voters| {
            let replicas: Vec<u64> = voters.iter().copied().chain(learner).collect();
            let mut changed = sweeps.clone();
            changed.note_repository(raft_id(at), Some(describe(repository)), now_ms);
            if changed.report(&replicas, raft_id(at), round, &survey, now_ms) {
                *sweeps = changed;
            }
        });
    }

    /// The learner gets the leader's snapshot, and then its log.
    fn admit(&mut self, bounds: &Bounds) {
        let sent = self.nodes[self.leader].files;
        let node = &mut self.nodes[bounds.voters];
        node.role = Role::Learner;
        node.is_running = true;
        node.is_stale = sent.snapshot && self.destroyed_ms.is_some();
        node.added_ms = self.now_ms;
        node.files.segment = sent.segment || sent.old_segments;
        node.files.snapshot = sent.snapshot;
        node.files.cache = sent.snapshot;
    }

    fn stop(&mut self, at: usize) {
        let node = &mut self.nodes[at];
        self.has_abandoned_proposal |= take(&mut node.has_proposal);
        node.is_running = false;
        node.sweep = SweepStage::Idle;
        node.backup_ms = None;
    }

    /// Of a former node, it only matters whether any file has the key.
    fn leave(&mut self, at: usize) {
        self.stop(at);
        let snapshot = self.nodes[at].files.find_key().is_some();
        let files = Files { snapshot, ..Files::default() };
        self.nodes[at] = Node { role: Role::Former, files, ..Node::default() };
    }

    fn recover(&mut self, at: usize) {
        for other in 0..NODES_MAX {
            if other != at && self.nodes[other].is_member() {
                self.leave(other);
            }
        }
        self.stop(at);
        self.leader = at;
        self.has_abandoned_proposal = false;
        self.unsaved_ms = None;
        self.seen.unwatched_ms = self.now_ms;
        let record = self.sweeps.stored().clone();
        let history = record.history + 1;
        self.sweeps = Rc::new(Sweeps::new(record, history));
        for repository in &mut self.repositories {
            repository.key_ms = repository.key_ms.map(|_| 0);
        }
        let node = &mut self.nodes[at];
        node.is_running = true;
        node.files.before_promotion = node.files.find_key().is_some();
        // A node that has missed the destruction brings the key back.
        if take(&mut node.is_stale) {
            self.destroyed_ms = None;
        }
    }
}

fn describe(repository: usize) -> ScheduledRepository {
    ScheduledRepository { id: vec![repository as u8], ..ScheduledRepository::default() }
}
