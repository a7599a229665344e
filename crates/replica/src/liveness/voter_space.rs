//! Whether a majority of the voters still has disk space. The caller passes the time.
//!
//! Each answer to AppendEntries tells the leader whether the member has released its reserve, and
//! the leader's reports carry the verdict to the followers. None of it needs a write to a disk.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use parking_lot::Mutex;

use crate::types::RaftId;

/// A voter that has been silent for longer is of no use, however much space it has.
const REPORT_AGE_MAX: Duration = Duration::from_secs(10);

/// What this node has heard about the disks of the members.
#[derive(Default)]
pub(crate) struct VoterSpace {
    /// Whether each member had released its reserve, and when it said so.
    reports: Mutex<BTreeMap<RaftId, (bool, Instant)>>,
    verdict: Mutex<Vec<RaftId>>,
}

impl VoterSpace {
    pub(crate) fn record_report(&self, member: RaftId, is_released: bool, now: Instant) {
        self.reports.lock().insert(member, (is_released, now));
    }

    /// Whether `member` had released its reserve at its last report.
    pub(crate) fn is_released(&self, member: RaftId) -> bool {
        self.reports.lock().get(&member).is_some_and(|(is_released, _)| *is_released)
    }

    /// The leader's verdict: the voters on their reserve, if no majority is left without them.
    /// `own_report` answers for the leader itself.
    pub(crate) fn judge(
        &self,
        voters: impl Iterator<Item = RaftId>,
        own_report: impl Fn(RaftId) -> Option<bool>,
        now: Instant,
    ) -> Vec<RaftId> {
        let reports = self.reports.lock();
        let mut full = Vec::new();
        let mut all = 0;
        let mut with_space = 0;
        for id in voters {
            all += 1;
            let fresh = reports.get(&id).filter(|(_, at)| now < *at + REPORT_AGE_MAX);
            match own_report(id).or(fresh.map(|(is_released, _)| *is_released)) {
                Some(true) => full.push(id),
                Some(false) => with_space += 1,
                None => {}
            }
        }
        if with_space * 2 > all { Vec::new() } else { full }
    }

    pub(crate) fn record_verdict(&self, full: &[RaftId]) {
        full.clone_into(&mut self.verdict.lock());
    }

    /// The last verdict of a leader.
    pub(crate) fn verdict(&self) -> Vec<RaftId> {
        self.verdict.lock().clone()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_disks_are_full_once_every_quorum_needs_a_voter_on_its_reserve() {
        // The first voter leads. R: released, s: has space, -: had space, but is silent.
        let cases: [(&str, &[RaftId]); 9] = [
            ("s", &[]),
            ("R", &[1]),
            ("Rss", &[]),
            ("sRR", &[2, 3]),
            ("sR-", &[2]),
            ("s--", &[]),
            ("ssRR", &[3, 4]),
            ("sssRR", &[]),
            ("sssR-", &[]),
        ];
        for (voters, expected) in cases {
            let space = VoterSpace::default();
            let earlier = Instant::now();
            let now = earlier + REPORT_AGE_MAX;
            for (id, voter) in (1..).zip(voters.chars()).skip(1) {
                space.record_report(id, voter == 'R', if voter == '-' { earlier } else { now });
            }
            let learner = 9;
            space.record_report(learner, true, now);
            let own = |id| (id == 1).then_some(voters.starts_with('R'));
            assert_eq!(space.judge(1..=voters.len() as u64, own, now), expected, "{voters}");
        }
    }
}
