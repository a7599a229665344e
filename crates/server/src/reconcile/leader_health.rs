//! Moves the leadership away from a node that is sealed (without keys), drained (taken out of
//! service) or short of disk space. `reconcile::keyring` calls `check` in each round.

use std::sync::Arc;
use std::time::{Duration, Instant};

use conclave_replica::log::DiskSpace;

use crate::admin::drain::{is_leader, probe_voters, transfer_leadership};
use crate::hosted::HostedDomain;
use crate::node::Node;
use crate::tasks::Tasks;

/// How long an unhealthy leader waits before a leadership transfer. A node in the middle of opening
/// should keep the leadership.
const UNHEALTHY_GRACE: Duration = Duration::from_secs(1);
const TRANSFER_RETRY_INTERVAL: Duration = Duration::from_secs(5);

/// Tracks how long this node has been a leader without being able to serve.
#[derive(Default)]
pub(crate) struct LeaderHealth {
    unhealthy_since: Option<Instant>,
    last_attempt: Option<Instant>,
}

impl LeaderHealth {
    /// Starts a leadership transfer in the background if this node is an unhealthy leader.
    pub(crate) fn check(&mut self, node: &Arc<Node>, hosted: &Arc<HostedDomain>, tasks: &Tasks) {
        let is_serving = hosted.is_open() && node.gate.closed_reason().is_none();
        let disk_space = hosted.replica.status().disk_space;
        let is_unhealthy = !is_serving || disk_space != DiskSpace::Enough;
        hosted.replica.set_yield_leadership(is_unhealthy);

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
        tasks.once("leadership transfer", async move {
            // Equal disks fill together, and the leadership would then go round in a circle.
            if is_serving
                && disk_space == DiskSpace::Low
                && !probe_voters(&node, &hosted, |_| true).await.iter().any(|it| it.is_healthy)
            {
                return;
            }
            if let Err(reason) = transfer_leadership(&node, &hosted).await {
                tracing::debug!(
                    reason,
                    "leadership transfer from this unhealthy leader failed, trying again"
                );
            }
        });
    }
}
