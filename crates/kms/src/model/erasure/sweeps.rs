//! The rounds, the members' reports, and the rule that says when a key is erased.

use conclave_input::time::DAY_MS;
use conclave_planted_bugs::Bug;
use conclave_proto::record::{
    self, Erasure, MemberSweep, ObstacleKind, ScheduledRepository, SweepObstacle, SweepRound,
};
use conclave_store::limits::MAX_DECISION_SKEW_MS;
use conclave_store::{Write, public};
use prost::Message;

/// The time from the start of one round to the start of the next.
pub const ROUND_INTERVAL_MS: u64 = DAY_MS;
/// The shortest time from the end of a round to the next. A proposal that has left a member before its
/// report must be in the log, or lost, by then.
pub const ROUND_GAP_MS: u64 = 60 * 60_000;
/// A member sweeps when those before it have reported, or waits this long for each of them.
const TURN_MS: u64 = 5 * 60_000;
/// Keeps the record small, whatever somebody has put into a repository.
const NAME_BYTES_MAX: usize = 300;
/// Stands for the learners in a round.
const NO_VOTER: u64 = 0;

/// The record of the sweeps in the present history.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Sweeps(record::Sweeps);

/// What a member has found in the files that a sweep does not rewrite.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Survey {
    /// No file has a record that was deleted before this time. 0 in case of doubt.
    pub oldest_ms: u64,
    /// What will not go away by itself, and the name of its file or location.
    pub obstacle: Option<(ObstacleKind, String)>,
}

/// Whether a destruction was committed before the start of a round. Both times are those of decisions.
pub fn precedes_round(destroyed_ms: u64, started_ms: u64) -> bool {
    destroyed_ms.saturating_add(2 * MAX_DECISION_SKEW_MS) < started_ms
}

impl Survey {
    /// The survey of a member without such files.
    pub const CLEAN: Self = Self { oldest_ms: u64::MAX, obstacle: None };

    /// A survey that blocks every erasure.
    pub fn doubt(kind: ObstacleKind, name: impl Into<String>) -> Self {
        Self { oldest_ms: 0, obstacle: Some((kind, name.into())) }
    }

    /// Both surveys together. The obstacle of `self` comes first.
    #[must_use]
    pub fn and(self, other: Self) -> Self {
        let oldest_ms = self.oldest_ms.min(other.oldest_ms);
        Self { oldest_ms, obstacle: self.obstacle.or(other.obstacle) }
    }
}

impl Sweeps {
    /// `history` is the first log index after the last recovery, which voids all reports.
    pub fn new(stored: record::Sweeps, history: u64) -> Self {
        match stored.history == history {
            true => Self(stored),
            false => Self(record::Sweeps { history, ..record::Sweeps::default() }),
        }
    }

    /// The content of the record.
    pub fn stored(&self) -> &record::Sweeps {
        &self.0
    }

    /// The write that stores the record.
    pub fn to_write(&self) -> Write {
        let record = Erasure { sweeps: Some(self.0.clone()), ..Erasure::default() };
        Write::put(public::SWEEPS.id, record.encode_to_vec())
    }

    /// What the record knows of a member.
    pub fn member(&self, raft_id: u64) -> Option<&MemberSweep> {
        self.0.members.iter().find(|member| member.raft_id == raft_id)
    }

    /// The longest retention that the record knows.
    pub fn retention_ms(&self) -> u64 {
        self.repositories().map(|(_, repository)| repository.retention_ms).max().unwrap_or(0)
    }

    /// Whether the leader should start a round for a key that was destroyed at `destroyed_ms`.
    pub fn is_round_due(&self, destroyed_ms: u64, now_ms: u64) -> bool {
        let is_over = |round: &SweepRound| {
            now_ms >= round.started_ms.saturating_add(ROUND_INTERVAL_MS)
                && now_ms >= self.0.completed_ms.saturating_add(ROUND_GAP_MS)
        };
        precedes_round(destroyed_ms, now_ms) && self.0.round.as_ref().is_none_or(is_over)
    }

    /// Starts the next round, and returns its number. An incomplete round ends without effect.
    pub fn start_round(&mut self, voters: &[u64], has_learners: bool, now_ms: u64) -> u64 {
        let number = self.0.round.as_ref().map_or(0, |round| round.number) + 1;
        // A learner's records may be stale too, and it cannot report.
        let awaited = voters.iter().copied().chain(has_learners.then_some(NO_VOTER)).collect();
        self.0.round = Some(SweepRound { number, started_ms: now_ms, awaited });
        for &voter in voters {
            let member = self.member_mut(voter);
            if member.asked_ms == 0 {
                member.asked_ms = now_ms;
            }
        }
        number
    }

    /// The round for which the member should sweep now. The members take turns, so that only one at a
    /// time is slowed down.
    pub fn find_turn(&self, raft_id: u64, now_ms: u64) -> Option<u64> {
        let round = self.0.round.as_ref()?;
        let has_swept = self.member(raft_id).is_some_and(|member| member.round == round.number);
        let before = round.awaited.iter().position(|id| *id == raft_id).unwrap_or(0) as u64;
        let is_turn = before == 0 || now_ms >= round.started_ms.saturating_add(before * TURN_MS);
        (!has_swept && is_turn).then_some(round.number)
    }

    /// Notes that a member has applied the start of the round `number`, and has swept since. Returns
    /// false if another round has begun. A member may repeat its report with a newer survey.
    /// `replicas` has the Raft id of each voter, and 0 for each learner.
    pub fn report(
        &mut self,
        replicas: &[u64],
        raft_id: u64,
        number: u64,
        survey: &Survey,
        now_ms: u64,
    ) -> bool {
        let Some(round) = self.0.round.as_mut().filter(|round| round.number == number) else {
            return false;
        };
        round.awaited.retain(|id| *id != raft_id);
        let started_ms = round.started_ms;
        let is_awaiting = !round.awaited.is_empty();
        let member = self.member_mut(raft_id);
        member.round = number;
        member.swept_ms = started_ms;
        member.asked_ms = 0;
        member.oldest_ms = survey.oldest_ms;
        let before = member.obstacle.take();
        member.obstacle = survey.obstacle.as_ref().map(|(kind, name)| SweepObstacle {
            kind: (*kind).into(),
            name: name[..name.floor_char_boundary(NAME_BYTES_MAX)].to_owned(),
            since_ms: before.filter(|it| it.kind() == *kind).map_or(now_ms, |it| it.since_ms),
        });
        // A node that was admitted during the round may have begun with an old snapshot.
        let has_reported = |id: &u64| self.member(*id).is_some_and(|member| member.round == number);
        let is_complete = !is_awaiting && replicas.iter().all(has_reported);
        if is_complete && self.0.complete_round < number {
            self.0.complete_round = number;
            self.0.completed_ms = now_ms;
            self.0.swept_twice_ms = std::mem::replace(&mut self.0.swept_once_ms, started_ms);
            if Bug::SecondRoundSkipped.is_active() {
                self.0.swept_twice_ms = started_ms;
            }
            self.forget_former_members(replicas, now_ms);
        }
        true
    }

    /// Whether the member may write to `repository` without [`Self::note_repository`]. Until its first
    /// backup or sweep, it is enough that another member has noted the same one.
    pub fn knows_repository(&self, raft_id: u64, repository: &ScheduledRepository) -> bool {
        match self.member(raft_id).and_then(|member| member.repository.as_ref()) {
            Some(own) => is_same(own, repository),
            None => self.repositories().any(|(_, other)| is_same(other, repository)),
        }
    }

    /// Notes a member's repository. The member must commit this before it writes a backup there.
    pub fn note_repository(
        &mut self,
        raft_id: u64,
        mut repository: Option<ScheduledRepository>,
        now_ms: u64,
    ) {
        let member = self.member_mut(raft_id);
        let before = member.repository.take();
        let mut left = None;
        match (before, &mut repository) {
            (Some(before), Some(now)) if is_same(&before, now) => {
                // The old versions stay when a bucket's versioning is suspended.
                now.keeps_versions |= before.keeps_versions;
            }
            (None, None) => {}
            (before, now) => {
                let both = before.as_ref().zip(now.as_ref());
                if both.is_some_and(|(before, now)| before.location_sha256 == now.location_sha256) {
                    member.emptied_ms = now_ms;
                }
                // The last survey has seen another place.
                member.oldest_ms = 0;
                left = before;
            }
        }
        member.repository = repository;
        if let Some(left) = left {
            self.note_former_repository(&left, now_ms);
        }
    }

    /// Whether the files of all members are free of a key that was destroyed at `destroyed_ms`.
    pub fn is_erased(&self, destroyed_ms: u64, voters: &[u64], has_learners: bool) -> bool {
        let is_clean = |member: &MemberSweep| {
            member.round >= self.0.complete_round && !may_hold(member, destroyed_ms)
        };
        precedes_round(destroyed_ms, self.0.swept_twice_ms)
            && !has_learners
            && voters.iter().all(|voter| self.member(*voter).is_some_and(is_clean))
    }

    /// Whether the member has swept at least once since `destroyed_ms`.
    pub fn has_swept(&self, raft_id: u64, destroyed_ms: u64) -> bool {
        self.member(raft_id).is_some_and(|member| precedes_round(destroyed_ms, member.swept_ms))
    }

    /// The repositories of removed members that no voter uses.
    pub(super) fn orphaned_repositories<'a>(
        &'a self,
        voters: &'a [u64],
    ) -> impl Iterator<Item = &'a ScheduledRepository> {
        let is_used = |wanted: &ScheduledRepository| {
            self.repositories().any(|(id, it)| voters.contains(&id) && is_same(it, wanted))
        };
        self.repositories().map(|(_, repository)| repository).filter(move |it| !is_used(it))
    }

    pub(super) fn repositories(&self) -> impl Iterator<Item = (u64, &ScheduledRepository)> {
        self.0.members.iter().filter_map(|it| Some((it.raft_id, it.repository.as_ref()?)))
    }

    fn forget_former_members(&mut self, voters: &[u64], now_ms: u64) {
        let orphaned: Vec<_> = self.orphaned_repositories(voters).cloned().collect();
        for repository in &orphaned {
            self.note_former_repository(repository, now_ms);
        }
        if self.repositories().any(|(id, it)| it.keeps_versions && !voters.contains(&id)) {
            self.0.former_versions_ms = now_ms;
        }
        self.0.members.retain(|member| voters.contains(&member.raft_id));
    }

    fn note_former_repository(&mut self, repository: &ScheduledRepository, now_ms: u64) {
        self.0.former_repository_ms = now_ms;
        if repository.keeps_versions {
            self.0.former_versions_ms = now_ms;
        }
    }

    fn member_mut(&mut self, raft_id: u64) -> &mut MemberSweep {
        let members = &mut self.0.members;
        let at = members.partition_point(|member| member.raft_id < raft_id);
        if members.get(at).is_none_or(|member| member.raft_id != raft_id) {
            members.insert(at, MemberSweep { raft_id, ..MemberSweep::default() });
        }
        &mut members[at]
    }
}

/// Whether the member's last survey has found a state from before the destruction.
pub(super) fn may_hold(member: &MemberSweep, destroyed_ms: u64) -> bool {
    member.oldest_ms <= destroyed_ms.saturating_add(MAX_DECISION_SKEW_MS)
}

fn is_same(a: &ScheduledRepository, b: &ScheduledRepository) -> bool {
    a.id == b.id && a.location_sha256 == b.location_sha256
}
