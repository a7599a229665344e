//! Chooses how many calls leave together, from the number of concurrent calls. The caller passes the time.

use std::time::{Duration, Instant};

use conclave_proto::joined::CALLS_MAX;

/// The concurrent calls form so many groups. Larger groups would be cheaper, but the client, the
/// agent and the nodes would then work in turn instead of at the same time.
const GROUPS: usize = 4;
/// The highest number of concurrent calls is remembered for one or two such periods.
const PERIOD: Duration = Duration::from_millis(25);

pub(super) struct Demand {
    running: usize,
    peak: usize,
    earlier_peak: usize,
    period_end: Instant,
}

impl Demand {
    pub(super) fn new(now: Instant) -> Self {
        Self { running: 0, peak: 0, earlier_peak: 0, period_end: now }
    }

    /// Counts a call until [`Self::end_call`], and returns the size at which its group leaves.
    pub(super) fn begin_call(&mut self, now: Instant) -> usize {
        if now >= self.period_end {
            let has_paused = now >= self.period_end + PERIOD;
            self.earlier_peak = if has_paused { 0 } else { self.peak };
            self.peak = 0;
            self.period_end = now + PERIOD;
        }
        self.running += 1;
        self.peak = self.peak.max(self.running);
        (self.peak.max(self.earlier_peak) / GROUPS).clamp(1, CALLS_MAX)
    }

    pub(super) fn end_call(&mut self) {
        self.running -= 1;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Begins and ends so many concurrent calls. Returns the size of the last one's group.
    fn burst(demand: &mut Demand, calls: usize, now: Instant) -> usize {
        let sizes = Vec::from_iter((0..calls).map(|_| demand.begin_call(now)));
        (0..calls).for_each(|_| demand.end_call());
        sizes[calls - 1]
    }

    #[test]
    fn a_group_has_a_quarter_of_the_concurrent_calls_within_the_limit_of_a_message() {
        let now = Instant::now();
        for (calls, size) in [(1, 1), (7, 1), (8, 2), (16, 4), (1_000, CALLS_MAX)] {
            assert_eq!(burst(&mut Demand::new(now), calls, now), size, "{calls} calls");
        }
    }

    #[test]
    fn a_burst_is_soon_forgotten() {
        let now = Instant::now();
        let mut demand = Demand::new(now);
        burst(&mut demand, 16, now);
        assert_eq!(
            [0, 1, 2].map(|periods| burst(&mut demand, 1, now + periods * PERIOD)),
            [4, 4, 1]
        );
        burst(&mut demand, 16, now + 3 * PERIOD);
        assert_eq!(burst(&mut demand, 1, now + 5 * PERIOD), 1, "after a pause");
    }
}
