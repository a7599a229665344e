//! The count of the uses in the last hour, for a limit in a policy.
//!
//! Time is divided into *steps* of five minutes. A use counts during its own step and the next
//! twelve, that is for 60 to 65 minutes, so no hour has more uses than a limit allows. All times
//! are those of decisions, because a decision and its guard must agree at the edge of a step.

use conclave_proto::store as proto;

use crate::TimeMs;
use crate::limits::{MAX_DECISION_SKEW_MS, MAX_LIMITS_PER_GROUP};

const STEP_MS: u64 = 5 * 60_000;
/// The steps in which a use counts.
const WINDOW_STEPS: u64 = 13;
/// Decisions commit in another order than their times, so one may ask about the step before the
/// newest.
const KEPT_STEPS: usize = WINDOW_STEPS as usize + 1;
const _: () = assert!(2 * MAX_DECISION_SKEW_MS < STEP_MS);

/// Names a counter. Both parts are MACs, so a disk shows no names.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct CounterId {
    /// Stands for a key, or for a role and its holder.
    pub group: [u8; 16],
    /// Stands for one limit of that key or role.
    pub limit: u64,
}

/// The effect of a use on one group of counters. It names all limits of the group, and the state
/// drops the group's other counters. So edits of a policy cannot multiply the counters.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CountedUse {
    /// See [`CounterId::group`].
    pub group: [u8; 16],
    /// The limits whose count rises by one. Never empty.
    pub matched: Vec<u64>,
    /// The limits whose count stays.
    pub unmatched: Vec<u64>,
}

/// The uses in each recent step.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct UseCounter {
    pub(crate) newest_step: u64,
    /// Newest first.
    pub(crate) counts: [u32; KEPT_STEPS],
}

impl UseCounter {
    /// The uses that count for a decision at this Unix time, including those of a later time.
    pub fn uses(&self, decided_ms: u64) -> u32 {
        let steps = (self.newest_step + WINDOW_STEPS).saturating_sub(decided_ms / STEP_MS);
        let counts = self.counts.iter().take(usize::try_from(steps).unwrap_or(KEPT_STEPS));
        counts.fold(0, |sum, count| sum.saturating_add(*count))
    }

    /// Counts a use that was decided at this Unix time.
    pub fn add(&mut self, decided_ms: u64) {
        let step = decided_ms / STEP_MS;
        let passed = step.saturating_sub(self.newest_step).min(KEPT_STEPS as u64) as usize;
        self.counts.rotate_right(passed);
        self.counts[..passed].fill(0);
        self.newest_step = self.newest_step.max(step);
        let age = usize::try_from(self.newest_step - step).unwrap_or(KEPT_STEPS);
        if let Some(count) = self.counts.get_mut(age) {
            *count = count.saturating_add(1);
        }
    }

    /// Whether no decision that can still commit sees a use.
    pub(crate) fn is_idle(&self, now: TimeMs) -> bool {
        self.uses(now.0.saturating_sub(MAX_DECISION_SKEW_MS)) == 0
    }

    pub(crate) fn to_proto(self, id: &CounterId) -> proto::SnapshotCounter {
        let Self { newest_step, counts } = self;
        proto::SnapshotCounter { id: Some(id.to_proto()), newest_step, counts: counts.to_vec() }
    }

    /// `None` unless a state with the cluster time `now` can have this counter.
    pub(crate) fn parse(item: &proto::SnapshotCounter, now: TimeMs) -> Option<(CounterId, Self)> {
        let counter =
            Self { newest_step: item.newest_step, counts: item.counts.as_slice().try_into().ok()? };
        let is_past = counter.newest_step <= now.0.saturating_add(MAX_DECISION_SKEW_MS) / STEP_MS;
        is_past.then_some((CounterId::parse(item.id.as_ref()?)?, counter))
    }
}

impl CounterId {
    pub(crate) fn to_proto(self) -> proto::CounterId {
        proto::CounterId { group: self.group.to_vec(), limit: self.limit }
    }

    pub(crate) fn parse(message: &proto::CounterId) -> Option<Self> {
        Some(Self { group: message.group.as_slice().try_into().ok()?, limit: message.limit })
    }
}

impl CountedUse {
    /// Whether it matches a limit, names none twice, and names no more than a group can have.
    pub(crate) fn is_valid(&self) -> bool {
        let limits = || self.matched.iter().chain(&self.unmatched);
        !self.matched.is_empty()
            && limits().count() <= MAX_LIMITS_PER_GROUP
            && limits().enumerate().all(|(at, limit)| limits().take(at).all(|it| it != limit))
    }

    pub(crate) fn to_proto(&self) -> proto::CountedUse {
        let Self { group, matched, unmatched } = self.clone();
        proto::CountedUse { group: group.to_vec(), matched, unmatched }
    }

    pub(crate) fn parse(message: proto::CountedUse) -> Option<Self> {
        let proto::CountedUse { group, matched, unmatched } = message;
        Some(Self { group: group.try_into().ok()?, matched, unmatched }).filter(Self::is_valid)
    }
}
