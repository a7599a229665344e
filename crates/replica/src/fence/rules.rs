//! When a node is fenced, and what lifts the fence. The caller passes the time.
//!
//! An unfenced node holds a lease, which only a quorum renews. The end of the lease is the start of
//! the fence. So a paused process wakes up fenced, before any of its tasks has run.
//!
//! - The goal counts as soon as it is in the log. A node saves its commit index late, so a start
//!   also reads the unapplied entries. A majority has every committed change of the goal in its
//!   logs. A running node begins its lease when it applies the goal, and drops the lease with the
//!   goal. A change of the goal lifts no fence.
//! - The voters come from the newest configuration in the log, with both halves of a joint
//!   configuration. The voters in a member's newer log count too. Older logs do not count, because
//!   a removed voter would never answer.
//! - A new node starts unfenced, because its log is empty. The lease needs only contact with a
//!   quorum, so a long transfer of a snapshot does not end the lease. A single voter answers its
//!   own poll.
//! - A promotion relies on the fences of the members that answer its survey. So an answer ends all
//!   challenges, and with them every statement of `standby resume` that is still on its way.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use conclave_crypto::sha256;
use conclave_planted_bugs::Bug;

use crate::types::{LogId, RaftId};

/// A node fences itself after this long without a quorum. Much longer than an election.
pub const FENCE_TIMEOUT: Duration = Duration::from_secs(30);
/// Answers count for this long after the start of their poll. A promotion waits for longer, so the
/// last answer of the standby has expired by then.
pub const POLL_WINDOW: Duration = Duration::from_secs(2);
/// A challenge is valid in its own period and in the next period.
const CHALLENGE_PERIOD: Duration = Duration::from_secs(30);

/// The time since the start of the machine.
pub type BootTime = Duration;

/// An unpredictable name of one fence of one process. An operator signs the name, so the signature
/// is newer than the fence, whatever the operator's clock says.
pub type Challenge = [u8; 32];

/// The fence of a fenced node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FenceStatus {
    /// How long the node has been fenced without a break.
    pub age: Duration,
    /// Whether the node started fenced. Otherwise the node has lost its quorum.
    pub is_since_start: bool,
}

/// The fence of one process.
#[derive(Clone)]
pub struct Fence {
    timeout: Duration,
    secret: [u8; 32],
    /// The node is fenced from this time on. `None` while the domain needs no fence.
    fenced_from: Option<BootTime>,
    is_since_start: bool,
}

impl Fence {
    /// The state of a node that needs no fence. `secret` must be random.
    pub fn new(timeout: Duration, secret: [u8; 32]) -> Self {
        Self { timeout, secret, fenced_from: None, is_since_start: false }
    }

    /// Fences a starting node, which cannot know what has happened in its absence.
    pub fn raise_at_start(&mut self, now: BootTime) {
        (self.fenced_from, self.is_since_start) = (Some(now), true);
    }

    /// `None` unless the node is fenced.
    pub fn status(&self, now: BootTime) -> Option<FenceStatus> {
        let age = now.checked_sub(self.fenced_from?)?;
        Some(FenceStatus { age, is_since_start: self.is_since_start })
    }

    /// Starts, renews or drops the lease of an unfenced node. Never lifts a fence: after a pause of
    /// the process, `has_quorum` is stale.
    pub fn renew(&mut self, is_needed: bool, has_quorum: bool, now: BootTime) {
        if self.status(now).is_some() {
            return;
        }
        if !is_needed {
            self.fenced_from = None;
        } else if has_quorum || self.fenced_from.is_none() {
            self.start_lease(now);
        }
    }

    /// Lifts the fence if `poll` shows that nobody has promoted a standby. Returns the reason.
    pub fn lift_by_poll(&mut self, poll: &Poll, now: BootTime) -> Option<&'static str> {
        if self.status(now).is_none() || now > poll.began + POLL_WINDOW {
            return None;
        }
        let reason = if poll.answers.values().any(|answer| answer.has_quorum) {
            "a member has a quorum"
        } else if poll.silent_voters().is_empty() {
            "all voters have answered"
        } else {
            return None;
        };
        self.start_lease(now);
        Some(reason)
    }

    /// The value that an operator must sign. `None` unless the node is fenced.
    pub fn challenge(&self, now: BootTime) -> Option<Challenge> {
        let period = self.status(now)?.age.as_secs() / CHALLENGE_PERIOD.as_secs();
        let fenced_from = self.fenced_from?.as_nanos().to_be_bytes();
        Some(sha256(&[&self.secret, &fenced_from, &period.to_be_bytes()]))
    }

    /// Lifts the fence if an operator has signed a valid challenge. Returns the lifted fence.
    pub fn lift_by_operator(&mut self, signed: &[Challenge], now: BootTime) -> Option<FenceStatus> {
        let status = self.status(now)?;
        let previous = now.checked_sub(CHALLENGE_PERIOD).and_then(|then| self.challenge(then));
        let valid = [self.challenge(now), previous];
        if !valid.iter().flatten().any(|challenge| signed.contains(challenge)) {
            return None;
        }
        self.start_lease(now);
        Some(status)
    }

    /// Draws a new challenge, so that no earlier signature lifts the fence. Must be called before
    /// [`Self::status`] is read for the survey of a promotion.
    pub fn answer_survey(&mut self) {
        if !Bug::ResumeSurvivesSurvey.is_active() {
            self.secret = sha256(&[&self.secret]);
        }
    }

    fn start_lease(&mut self, now: BootTime) {
        (self.fenced_from, self.is_since_start) = (Some(now + self.timeout), false);
    }
}

/// What a member says about itself, with a proof of the root key and under its own Raft id.
#[derive(Clone, Debug)]
pub struct PollResponse {
    /// Whether the member has seen a commit that began after the poll.
    pub has_quorum: bool,
    /// The end of the member's log. `None` for an empty log.
    pub last_log_id: Option<LogId>,
    /// The voters in the newest configuration of the member's log.
    pub voters: BTreeSet<RaftId>,
}

/// One round of questions to all members.
#[derive(Clone, Debug)]
pub struct Poll {
    began: BootTime,
    own_log_id: Option<LogId>,
    answers: BTreeMap<RaftId, PollResponse>,
}

impl Poll {
    /// Must be called before the first question is sent.
    pub fn begin(own_id: RaftId, own: PollResponse, now: BootTime) -> Self {
        Self { began: now, own_log_id: own.last_log_id, answers: BTreeMap::from([(own_id, own)]) }
    }

    /// Adds the answer of the member `id`.
    pub fn record(&mut self, id: RaftId, answer: PollResponse) {
        self.answers.insert(id, answer);
    }

    /// The voters without an answer. A newer log may name further voters. An older log does not
    /// count, because its voters may have been removed.
    pub fn silent_voters(&self) -> BTreeSet<RaftId> {
        let current = self.answers.values().filter(|it| it.last_log_id >= self.own_log_id);
        let voters = current.flat_map(|answer| &answer.voters);
        voters.filter(|id| !self.answers.contains_key(id)).copied().collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::types::Leader;

    const fn at(second: u64) -> BootTime {
        Duration::from_secs(second)
    }

    fn started(second: u64) -> Fence {
        let mut fence = Fence::new(FENCE_TIMEOUT, [7; 32]);
        fence.raise_at_start(at(second));
        fence
    }

    fn answer(log_index: u64, voters: &[RaftId]) -> PollResponse {
        let last_log_id = Some(LogId::new(Leader { term: 1, node_id: 1 }, log_index));
        PollResponse { has_quorum: false, last_log_id, voters: voters.iter().copied().collect() }
    }

    #[test]
    fn the_lease_follows_the_goal_and_the_quorum_and_a_lapsed_lease_stays_lapsed() {
        let mut fence = Fence::new(FENCE_TIMEOUT, [7; 32]);
        for (second, is_needed, has_quorum, age) in [
            (100, false, false, None),
            (200, true, false, None),
            (229, false, false, None),
            (300, true, false, None),
            (329, true, true, None),
            (358, true, false, None),
            // The process was paused, and still believes in its quorum.
            (400, true, true, Some(41)),
            (401, false, true, Some(42)),
        ] {
            fence.renew(is_needed, has_quorum, at(second));
            assert_eq!(fence.status(at(second)).map(|it| it.age.as_secs()), age, "at {second}");
        }
    }

    #[test]
    fn a_poll_lifts_only_with_a_quorum_or_all_voters_and_only_in_time() {
        let lifts = |answers: &[(RaftId, PollResponse)], second| {
            let mut poll = Poll::begin(1, answer(5, &[1, 2, 3]), at(10));
            answers.iter().for_each(|(id, answer)| poll.record(*id, answer.clone()));
            started(0).lift_by_poll(&poll, at(second)).is_some()
        };
        let same = || answer(5, &[1, 2, 3]);
        let with_quorum = || PollResponse { has_quorum: true, ..same() };
        assert!(!lifts(&[(2, same())], 10));
        assert!(!lifts(&[(2, same()), (9, same())], 10), "a learner replaces no voter");
        assert!(lifts(&[(2, same()), (3, same())], 12));
        assert!(!lifts(&[(2, same()), (3, same())], 13));
        assert!(lifts(&[(2, with_quorum())], 12));
        assert!(!lifts(&[(2, with_quorum())], 13));
        assert!(!lifts(&[(2, same()), (3, answer(6, &[1, 2, 3, 4]))], 10), "4 was added");
        assert!(lifts(&[(2, same()), (3, answer(4, &[1, 2, 3, 4]))], 10), "4 was removed");
    }

    #[test]
    fn a_single_voter_lifts_its_own_fence() {
        let poll = Poll::begin(1, answer(5, &[1]), at(0));
        assert!(started(0).lift_by_poll(&poll, at(0)).is_some());
    }

    #[test]
    fn a_signature_lifts_one_fence_of_one_process_for_a_minute_at_most() {
        let signed = [started(100).challenge(at(100)).unwrap()];
        assert!(started(100).lift_by_operator(&signed, at(159)).is_some());
        assert!(started(100).lift_by_operator(&signed, at(160)).is_none());
        assert!(started(100).lift_by_operator(&[], at(100)).is_none());

        let mut other_process = Fence::new(FENCE_TIMEOUT, [8; 32]);
        other_process.raise_at_start(at(100));
        assert!(other_process.lift_by_operator(&signed, at(100)).is_none());

        let mut fence = started(100);
        assert!(fence.lift_by_operator(&signed, at(101)).is_some());
        assert_eq!((fence.status(at(130)), fence.challenge(at(130))), (None, None));
        assert!(fence.lift_by_operator(&signed, at(131)).is_none(), "the next fence");
        assert!(fence.status(at(131)).is_some_and(|it| !it.is_since_start));
    }
}
