//! Moves the leadership away from a node that is sealed, drained or short of disk space.

use std::sync::Arc;
use std::time::{Duration, Instant};

use conclave_replica::log::Room;

use crate::admin::drain::{is_leader, transfer_leadership};
use crate::hosted::HostedDomain;
use crate::node::Node;

/// How long a leader that cannot serve waits before it hands over. A node that is just opening keeps the leadership.
const UNHEALTHY_GRACE: Duration = Duration::from_secs(1);
/// The least time between two attempts to hand over.
const TRANSFER_RETRY_INTERVAL: Duration = Duration::from_secs(5);

/// Hands over the leadership if this node cannot serve. The keeper calls this in each round.
#[derive(Default)]
pub(crate) struct LeaderHealth {
    unhealthy_since: Option<Instant>,
    last_attempt: Option<Instant>,
}

impl LeaderHealth {
    /// Checks whether this node leads and cannot serve. If so, hands over in the background.
    pub(crate) fn check(&mut self, node: &Arc<Node>, hosted: &Arc<HostedDomain>) {
        let is_unhealthy = !hosted.is_open()
            || node.gate.closed_reason().is_some()
            || hosted.replica.status().log_room != Room::Enough;
        hosted.replica.set_reluctant(is_unhealthy);

        if !is_unhealthy || !is_leader(hosted) {
            self.unhealthy_since = None;
            return;
        }
        let since = *self.unhealthy_since.get_or_insert_with(Instant::now);
        let tried = self.last_attempt.is_some_and(|at| at.elapsed() < TRANSFER_RETRY_INTERVAL);
        if since.elapsed() < UNHEALTHY_GRACE || tried {
            return;
        }
        self.last_attempt = Some(Instant::now());
        let (node, hosted) = (Arc::clone(node), Arc::clone(hosted));
        tokio::spawn(async move {
            if let Err(reason) = transfer_leadership(&node, &hosted).await {
                tracing::debug!(reason, "this node leads though it cannot serve");
            }
        });
    }
}
