//! Which node a call tries first.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Instant;

use super::Client;
use crate::connect::Distance;
use crate::retry::RetryState;
use crate::routing::balance::order_nodes;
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
                let distances = self.distances();
                let next_turn = || self.nodes.balanced_calls.fetch_add(1, Ordering::Relaxed);
                let chosen = self.first_choice.and_then(|choice| choice.find_turn(&distances));
                order_nodes(&distances, chosen.or(self.turn).unwrap_or_else(next_turn))
            }
            None => (0..count).map(|offset| (preferred + offset) % count).collect(),
        }
    }

    /// Whether the next call would begin at the kind of node that the client has chosen.
    pub(crate) fn has_first_choice(&self) -> bool {
        self.first_choice.is_some_and(|choice| choice.find_turn(&self.distances()).is_some())
    }

    fn distances(&self) -> Vec<Option<Distance>> {
        self.nodes.list.iter().map(|node| node.health().distance()).collect()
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
