//! The order in which a balanced client tries the nodes. No I/O.
//!
//! Calls go in turn to the *near* nodes: the ready nodes whose round trip is within [`NEAR_MARGIN`]
//! of the best. So a node in a distant region gets a call only after all near nodes have failed.

use std::collections::VecDeque;
use std::time::Duration;

/// More than the round trip between the zones of a region, and less than between most regions.
const NEAR_MARGIN: Duration = Duration::from_millis(5);
/// The shortest of this many health checks counts as the round trip. Load and new connections make
/// single checks slow, but no check is faster than the network.
const SAMPLES_MAX: usize = 16;

/// The results of the health checks of a node.
pub(crate) struct Health {
    is_ready: bool,
    /// The durations of the newest successful checks.
    samples: VecDeque<Duration>,
}

impl Health {
    /// A node counts as ready until its first check.
    pub(crate) fn new() -> Self {
        Self { is_ready: true, samples: VecDeque::new() }
    }

    /// Records the duration of a check, or `None` for a failed check. Returns whether the node's
    /// readiness has changed.
    pub(crate) fn record(&mut self, duration: Option<Duration>) -> bool {
        self.samples.extend(duration);
        if self.samples.len() > SAMPLES_MAX {
            self.samples.pop_front();
        }
        std::mem::replace(&mut self.is_ready, duration.is_some()) != duration.is_some()
    }

    /// `None` if the node is not ready. A node without a successful check is the most distant.
    pub(crate) fn round_trip(&self) -> Option<Duration> {
        self.is_ready.then(|| self.samples.iter().copied().min().unwrap_or(Duration::MAX))
    }
}

/// The node indexes for call number `call`: the near nodes in turn, then the other ready nodes by
/// distance, and then the nodes that are not ready.
pub(crate) fn order_nodes(round_trips: &[Option<Duration>], call: usize) -> Vec<usize> {
    let best = round_trips.iter().flatten().min().copied().unwrap_or_default();
    let is_near = |node: &usize| round_trips[*node].is_some_and(|it| it - best <= NEAR_MARGIN);
    let (mut near, mut others): (Vec<_>, Vec<_>) = (0..round_trips.len()).partition(is_near);
    let first = call % near.len().max(1);
    near.rotate_left(first);
    others.sort_by_key(|node| (round_trips[*node].is_none(), round_trips[*node]));
    near.append(&mut others);
    near
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ms(ms: u64) -> Option<Duration> {
        Some(Duration::from_millis(ms))
    }

    #[test]
    fn calls_rotate_over_the_near_nodes_and_fall_back_by_distance() {
        let unchecked = Health::new().round_trip();
        for (round_trips, expected) in [
            (vec![ms(1), ms(2), ms(6)], ["012", "120", "201"]),
            (vec![ms(150), ms(1), ms(7), ms(6)], ["1320", "3120", "1320"]),
            (vec![None, ms(150), ms(40), ms(42)], ["2310", "3210", "2310"]),
            (vec![None, unchecked, ms(40)], ["210", "210", "210"]),
            (vec![unchecked, unchecked], ["01", "10", "01"]),
            (vec![None, None], ["01", "01", "01"]),
        ] {
            let order =
                |call| order_nodes(&round_trips, call).iter().map(usize::to_string).collect();
            let orders: [String; 3] = [0, 1, 2].map(order);
            assert_eq!(orders, expected, "{round_trips:?}");
        }
    }

    #[test]
    fn single_slow_checks_keep_a_node_near_and_one_failure_takes_it_out() {
        let mut health = Health::new();
        assert!(!health.record(ms(1)));
        for _ in 1..SAMPLES_MAX {
            health.record(ms(40));
        }
        assert_eq!(health.round_trip(), ms(1));
        health.record(ms(50));
        assert_eq!(health.round_trip(), ms(40));
        assert!(health.record(None) && !health.record(None));
        assert_eq!(health.round_trip(), None);
        assert!(health.record(ms(300)));
        assert_eq!(health.round_trip(), ms(40));
    }
}
