//! Chooses how many calls leave together, and for which node, from the number of concurrent calls and
//! their duration. The caller passes the time.

use std::time::{Duration, Instant};

use conclave_proto::joined::CALLS_MAX;

/// Fewer concurrent calls never wait for each other.
const JOINING_MIN: usize = 8;
/// Many concurrent calls form so many groups. Larger groups would be cheaper, but the client, the
/// agent and the nodes would then work in turn instead of at the same time.
const GROUPS: usize = 4;
/// In a smaller group, the commit costs more than the calls. So a few calls form only two groups.
const SMALL_GROUP_LEN: usize = 8;
/// If the average call takes longer, the leader is busy or distant, and the followers take their share.
const FAST_CALL: Duration = Duration::from_millis(10);
/// The highest number of concurrent calls is remembered for one or two such periods.
const PERIOD: Duration = Duration::from_millis(25);

pub(super) struct Demand {
    running: usize,
    peak: usize,
    earlier_peak: usize,
    period_end: Instant,
    /// Of roughly the last 32 calls.
    average: Duration,
    /// Whether the rate limit of one node has ever been too low for this agent.
    was_throttled: bool,
}

/// How a call travels.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Dispatch {
    /// The size at which its group leaves.
    pub(super) group_len: usize,
    /// Forwarding a small group costs the nodes more than deciding it.
    pub(super) prefers_leader: bool,
}

impl Dispatch {
    pub(super) const ALONE: Self = Self { group_len: 1, prefers_leader: false };
}

impl Demand {
    pub(super) fn new(now: Instant) -> Self {
        Self {
            running: 0,
            peak: 0,
            earlier_peak: 0,
            period_end: now,
            average: Duration::ZERO,
            was_throttled: false,
        }
    }

    /// Counts a call until [`Self::end_call`].
    pub(super) fn begin_call(&mut self, now: Instant) -> Dispatch {
        if now >= self.period_end {
            let has_paused = now >= self.period_end + PERIOD;
            self.earlier_peak = if has_paused { 0 } else { self.peak };
            self.peak = 0;
            self.period_end = now + PERIOD;
        }
        self.running += 1;
        self.peak = self.peak.max(self.running);
        let calls = self.peak.max(self.earlier_peak);
        let group_len = match calls {
            ..JOINING_MIN => 1,
            _ => (calls / GROUPS).clamp(SMALL_GROUP_LEN.min(calls / 2), CALLS_MAX),
        };
        let prefers_leader =
            group_len <= SMALL_GROUP_LEN && self.average < FAST_CALL && !self.was_throttled;
        Dispatch { group_len, prefers_leader }
    }

    /// Spreads all later calls. Going back to the leader would use up its allowance again.
    pub(super) fn note_throttling(&mut self) {
        self.was_throttled = true;
    }

    pub(super) fn end_call(&mut self, duration: Duration) {
        self.running -= 1;
        self.average = (self.average * 31 + duration) / 32;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Begins and ends so many concurrent calls. Returns how the last one travels.
    fn run(demand: &mut Demand, calls: usize, now: Instant, duration: Duration) -> Dispatch {
        let all = Vec::from_iter((0..calls).map(|_| demand.begin_call(now)));
        (0..calls).for_each(|_| demand.end_call(duration));
        all[calls - 1]
    }

    fn burst(demand: &mut Demand, calls: usize, now: Instant) -> usize {
        run(demand, calls, now, Duration::ZERO).group_len
    }

    #[test]
    fn groups_grow_with_the_concurrent_calls_and_only_small_ones_prefer_the_leader() {
        let now = Instant::now();
        let sizes = [(1, 1), (7, 1), (8, 4), (16, 8), (35, 8), (36, 9), (64, 16), (999, CALLS_MAX)];
        for (calls, group_len) in sizes {
            let expected = Dispatch { group_len, prefers_leader: calls < 36 };
            assert_eq!(run(&mut Demand::new(now), calls, now, Duration::ZERO), expected, "{calls}");
        }
    }

    #[test]
    fn slow_calls_spread_over_the_nodes_until_they_are_fast_again() {
        let now = Instant::now();
        let mut demand = Demand::new(now);
        let mut prefers_leader_after = |calls: usize, duration| {
            (0..calls).for_each(|_| _ = run(&mut demand, 1, now, duration));
            run(&mut demand, 1, now, duration).prefers_leader
        };
        assert!(prefers_leader_after(1, 10 * FAST_CALL), "single slow calls change nothing");
        assert!(!prefers_leader_after(32, 2 * FAST_CALL));
        assert!(prefers_leader_after(32, FAST_CALL / 10));
        demand.note_throttling();
        assert!(!run(&mut demand, 1, now, Duration::ZERO).prefers_leader);
    }

    #[test]
    fn a_burst_is_soon_forgotten() {
        let now = Instant::now();
        let mut demand = Demand::new(now);
        burst(&mut demand, 16, now);
        assert_eq!(
            [0, 1, 2].map(|periods| burst(&mut demand, 1, now + periods * PERIOD)),
            [8, 8, 1]
        );
        burst(&mut demand, 16, now + 3 * PERIOD);
        assert_eq!(burst(&mut demand, 1, now + 5 * PERIOD), 1, "after a pause");
    }
}
