//! Chooses the followers whose messages may wait while the cluster is busy with uses of keys.
//!
//! A commit needs only the fastest majority. The other near voters get several entries at a time,
//! for the price of one message and one sync.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use super::membership::is_membership_stable;
use crate::core::Core;
use crate::network::{HOLD_MAX, Hold};
use crate::types::RaftId;

/// A voter that is further behind may have failed, or be unable to keep up with its hold.
const LAG_MAX: Duration = HOLD_MAX.saturating_mul(3);

struct Voter {
    id: RaftId,
    /// From the append on the leader until it knows of this voter's sync.
    sync_time: Duration,
    is_near_follower: bool,
}

impl Core {
    /// Sets the holds, given the number of entries in the last `interval`.
    pub(super) fn adjust_pace(&self, entries: u64, interval: Duration) {
        let is_busy = u128::from(entries) * HOLD_MAX.as_millis() > interval.as_millis();
        let voters = is_busy.then(|| self.measure_voters()).flatten();
        self.peers.pace.set(voters.map(choose_holds).unwrap_or_default());
    }

    /// `None` unless this node leads, and all near voters keep up.
    fn measure_voters(&self) -> Option<Vec<Voter>> {
        let metrics = self.metrics();
        let matched = metrics.replication.as_ref().filter(|_| is_membership_stable(&metrics))?;
        let measure = |id: RaftId| {
            let keeps_up = self.log_tail.lag_behind(*matched.get(&id)?) <= LAG_MAX;
            if id == self.own_id() {
                let sync_time = self.log_backlog.write_time.get()?;
                return keeps_up.then_some(Voter { id, sync_time, is_near_follower: false });
            }
            let round_trips = self.peers.round_trips_to(&self.node(id)?);
            if round_trips.is_distant(Instant::now()) {
                return Some(Voter { id, sync_time: Duration::MAX, is_near_follower: false });
            }
            let sync_time = round_trips.appends.get()?;
            keeps_up.then_some(Voter { id, sync_time, is_near_follower: true })
        };
        metrics.membership_config.voter_ids().map(measure).collect()
    }
}

fn choose_holds(mut voters: Vec<Voter>) -> BTreeMap<RaftId, Hold> {
    voters.sort_by_key(|voter| voter.sync_time);
    let majority = voters.len() / 2 + 1;
    let mut holds = BTreeMap::new();
    for (rank, voter) in voters.iter().enumerate().filter(|(_, it)| it.is_near_follower) {
        holds.insert(voter.id, if rank < majority { Hold::CommitNotices } else { Hold::Entries });
    }
    holds
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Node 1 leads, and a node beyond 100 ms is distant.
    fn held_entries(sync_ms: &[u64]) -> Vec<RaftId> {
        let voters = (1..).zip(sync_ms).map(|(id, ms)| Voter {
            id,
            sync_time: Duration::from_millis(*ms),
            is_near_follower: id != 1 && *ms < 100,
        });
        let holds = choose_holds(voters.collect()).into_iter();
        holds.filter(|(_, hold)| *hold == Hold::Entries).map(|(id, _)| id).collect()
    }

    #[test]
    fn entries_wait_only_for_near_followers_outside_the_fastest_majority() {
        assert_eq!(held_entries(&[1, 3, 2]), [2]);
        assert_eq!(held_entries(&[1, 5, 4, 3, 2]), [2, 3]);
        assert_eq!(held_entries(&[1, 2, 3, 4]), [4]);
        assert_eq!(held_entries(&[9, 3, 2]), [0; 0], "the leader's disk is the slowest");
        assert_eq!(held_entries(&[1, 2]), [0; 0]);
        assert_eq!(held_entries(&[1, 2, 150]), [0; 0], "a standby never waits");
        assert_eq!(held_entries(&[1, 2, 150, 150, 150]), [0; 0]);
    }
}
