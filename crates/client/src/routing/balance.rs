//! The order in which a client tries the nodes. No I/O.
//!
//! A request travels to a node, and from there to the leader. The *near* nodes are the ready nodes
//! with the shortest such way, and among equals the nodes closest to the client. So a request leaves
//! the client's region only for a gain in time, or after all near nodes have failed.

use std::collections::VecDeque;
use std::time::Duration;

use crate::connect::Distance;

/// More than the round trip between the zones of a region, and less than between most regions.
const NEAR_MARGIN: Duration = Duration::from_millis(5);
/// Long ways also count as equal within this fraction, because their jitter is larger.
const JITTER_DIVISOR: u32 = 10;
/// The shortest of this many health checks counts as the round trip. Load and new connections make
/// single checks slow, but no check is faster than the network.
const SAMPLES_MAX: usize = 16;

/// The results of the health checks of a node.
pub(crate) struct Health {
    is_ready: bool,
    /// The newest successful checks.
    samples: VecDeque<Distance>,
}

impl Health {
    /// A node counts as ready until its first check.
    pub(crate) fn new() -> Self {
        Self { is_ready: true, samples: VecDeque::new() }
    }

    /// Records a check, or `None` for a failed check. Returns whether the node's readiness has
    /// changed.
    pub(crate) fn record(&mut self, check: Option<Distance>) -> bool {
        self.samples.extend(check);
        if self.samples.len() > SAMPLES_MAX {
            self.samples.pop_front();
        }
        std::mem::replace(&mut self.is_ready, check.is_some()) != check.is_some()
    }

    /// Whether the node has had a check, and has passed the last one.
    pub(crate) fn has_passed(&self) -> bool {
        self.is_ready && !self.samples.is_empty()
    }

    /// `None` if the node is not ready. A node without a successful check is the most distant.
    pub(crate) fn distance(&self) -> Option<Distance> {
        let newest = self.samples.back().copied().unwrap_or(Distance::UNKNOWN);
        let to_node = self.samples.iter().map(|it| it.to_node).min().unwrap_or(newest.to_node);
        self.is_ready.then_some(Distance { to_node, ..newest })
    }
}

/// The indexes of the near nodes.
pub(crate) fn near_nodes(distances: &[Option<Distance>]) -> Vec<usize> {
    let ready = || (0..).zip(distances).filter_map(|(node, distance)| Some((node, (*distance)?)));
    let fastest = ready().map(|(_, it)| it.to_leader_and_back()).min().unwrap_or_default();
    let margin = NEAR_MARGIN.max(fastest / JITTER_DIVISOR);
    let fast = || ready().filter(|(_, it)| it.to_leader_and_back() - fastest <= margin);
    let closest = fast().map(|(_, it)| it.to_node).min().unwrap_or_default();
    fast().filter(|(_, it)| it.to_node - closest <= NEAR_MARGIN).map(|(node, _)| node).collect()
}

/// The node indexes for call number `call` of a balanced client: the near nodes in turn, then the
/// other ready nodes by distance, and then the nodes that are not ready.
pub(crate) fn order_nodes(distances: &[Option<Distance>], call: usize) -> Vec<usize> {
    let mut order = near_nodes(distances);
    let first = call % order.len().max(1);
    order.rotate_left(first);
    let mut others: Vec<_> = (0..distances.len()).filter(|node| !order.contains(node)).collect();
    others.sort_by_key(|node| (distances[*node].is_none(), distances[*node].map(|it| it.to_node)));
    order.append(&mut others);
    order
}

/// The kind of node at which a call should begin.
#[derive(Clone, Copy)]
pub(crate) enum FirstChoice {
    Leader,
    Follower,
}

impl FirstChoice {
    /// The number of a call that [`order_nodes`] sends to such a node. `None` unless that node and the
    /// leader are near, or if several nodes seem to lead, as they do shortly after an election.
    pub(crate) fn find_turn(self, distances: &[Option<Distance>]) -> Option<usize> {
        let leads = |node: &usize| distances[*node].is_some_and(|it| !it.forwards);
        let mut leaders = (0..distances.len()).filter(leads);
        let leader = leaders.next().filter(|_| leaders.next().is_none())?;
        let near = near_nodes(distances);
        let turn = near.iter().position(|node| *node == leader)?;
        match self {
            Self::Leader => Some(turn),
            Self::Follower => (near.len() > 1).then_some(turn + 1),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn way(to_node: u64, node_to_leader: u64) -> Option<Distance> {
        let forwards = node_to_leader > 0;
        let [to_node, node_to_leader] = [to_node, node_to_leader].map(Duration::from_millis);
        Some(Distance { to_node, node_to_leader, forwards })
    }

    fn ms(ms: u64) -> Option<Distance> {
        way(ms, 0)
    }

    #[test]
    fn calls_rotate_over_the_near_nodes_and_fall_back_by_distance() {
        let unchecked = Health::new().distance();
        for (distances, expected) in [
            (vec![ms(1), ms(2), ms(6)], ["012", "120", "201"]),
            (vec![ms(150), ms(1), ms(7), ms(6)], ["1320", "3120", "1320"]),
            (vec![None, ms(150), ms(40), ms(42)], ["2310", "3210", "2310"]),
            (vec![None, unchecked, ms(40)], ["210", "210", "210"]),
            (vec![unchecked, unchecked], ["01", "10", "01"]),
            (vec![None, None], ["01", "01", "01"]),
        ] {
            let order = |call| order_nodes(&distances, call).iter().map(usize::to_string).collect();
            let orders: [String; 3] = [0, 1, 2].map(order);
            assert_eq!(orders, expected, "{distances:?}");
        }
    }

    #[test]
    fn the_way_to_the_leader_counts_and_a_tie_stays_in_the_region() {
        assert_eq!(near_nodes(&[way(20, 40), way(25, 0), way(20, 40)]), [1]);
        assert_eq!(near_nodes(&[way(1, 1), way(1, 0), way(1, 1)]), [0, 1, 2]);
        assert_eq!(near_nodes(&[way(40, 0), way(1, 42), way(40, 40)]), [1]);
        assert_eq!(near_nodes(&[way(150, 0), way(1, 160), way(1, 158)]), [1, 2]);
    }

    #[test]
    fn only_a_near_and_certain_leader_is_preferred() {
        let order =
            |nodes: &[_]| FirstChoice::Leader.find_turn(nodes).map(|turn| order_nodes(nodes, turn));
        assert_eq!(order(&[None, way(1, 1), way(1, 0), way(1, 1)]), Some(vec![2, 3, 1, 0]));
        assert_eq!(order(&[way(1, 42), way(40, 0)]), None);
        assert_eq!(order(&[way(1, 0), way(1, 0), way(1, 1)]), None);
        assert_eq!(order(&[None, way(1, 1), Health::new().distance()]), None);

        let nodes = [way(1, 1), way(1, 1), way(1, 0)];
        let follower = FirstChoice::Follower.find_turn(&nodes);
        assert_eq!(follower.map(|turn| order_nodes(&nodes, turn)), Some(vec![0, 1, 2]));
        assert_eq!(FirstChoice::Follower.find_turn(&[way(1, 0), way(40, 40)]), None);
    }

    #[test]
    fn single_slow_checks_keep_a_node_near_and_one_failure_takes_it_out() {
        let mut health = Health::new();
        assert!(!health.has_passed());
        assert!(!health.record(ms(1)));
        assert!(health.has_passed());
        for _ in 1..SAMPLES_MAX {
            health.record(ms(40));
        }
        assert_eq!(health.distance(), ms(1));
        health.record(ms(50));
        assert_eq!(health.distance(), ms(40));
        assert!(health.record(None) && !health.record(None));
        assert_eq!(health.distance(), None);
        assert!(!health.has_passed());
        assert!(health.record(way(300, 7)));
        assert_eq!(health.distance(), way(40, 7));
    }
}
