//! Which node a call tries first.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Instant;

use super::Client;
use crate::retry::RetryState;
use crate::routing::balance::{find_leader_turn, order_nodes};
use crate::routing::survey::find_faster_node;

impl Client {
    /// The node indexes for one round of attempts: the pinned node, or all nodes with the preferred
    /// node first. A balanced client follows [`order_nodes`].
    pub(super) fn node_order(&self) -> Vec<usize> {
        let count = self.nodes.list.len();
        let preferred = self.nodes.preferred.load(Ordering::Relaxed);
        match self.pinned {
            Some(node) => vec![node],
            None if self.is_balanced => {
                let nodes = self.nodes.list.iter();
                let distances: Vec<_> = nodes.map(|node| node.health().distance()).collect();
                let next_turn = || self.nodes.balanced_calls.fetch_add(1, Ordering::Relaxed);
                let leader = self.prefers_leader.then(|| find_leader_turn(&distances)).flatten();
                order_nodes(&distances, leader.or(self.turn).unwrap_or_else(next_turn))
            }
            None => (0..count).map(|offset| (preferred + offset) % count).collect(),
        }
    }

    /// Prefers the node that has answered after a failure, and looks for a faster node after slow
    /// calls. A first attempt leaves the preference alone, because a survey may have just changed it.
    pub(super) fn record_response(&self, node: usize, retries: &RetryState) {
        let is_fixed = self.pinned.is_some() || self.is_balanced;
        if is_fixed || retries.attempts > 0 {
            return self.nodes.preferred.store(node, Ordering::Relaxed);
        }
        let mut survey = self.nodes.survey.lock();
        if self.nodes.list.len() > 1 && survey.record_call(retries.elapsed(), Instant::now()) {
            let nodes = Arc::clone(&self.nodes);
            tokio::spawn(async move {
                let links: Vec<_> = nodes.list.iter().map(|node| node.link(false)).collect();
                if let Some(faster) = find_faster_node(&links, node).await {
                    nodes.preferred.store(faster, Ordering::Relaxed);
                }
            });
        }
    }
}
