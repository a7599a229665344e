//! The health checks of a balanced client.

use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;

use super::Client;
use crate::endpoint::Endpoint;
use crate::routing::node::Node;

/// The pause between two health checks of a node, for a balanced client.
const HEALTH_INTERVAL: Duration = Duration::from_millis(250);

impl Client {
    /// Checks the readiness of all nodes until the future is dropped. Calls `on_change` with the
    /// reason when a node stops being ready, and with `None` when the node is ready again.
    pub async fn check_health(&self, on_change: impl Fn(&Endpoint, Option<&str>)) {
        let check_node = async |node: &Node| {
            let mut checked_link = Arc::downgrade(&node.link(false));
            loop {
                let link = node.link(false);
                if !std::mem::replace(&mut checked_link, Arc::downgrade(&link))
                    .ptr_eq(&checked_link)
                {
                    // The handshake with a new certificate may take longer than a check.
                    let _ = link.check_ready().await;
                }
                let checked = link.check_ready().await;
                if node.health().record(checked.as_ref().ok().copied()) {
                    on_change(&node.dialer.endpoint, checked.err().as_deref());
                }
                tokio::time::sleep(HEALTH_INTERVAL).await;
            }
        };
        join_all(self.nodes.list.iter().map(check_node)).await;
    }

    /// Whether a node has passed its last check by [`Client::check_health`]. Calls no node. Not part
    /// of the stable interface.
    #[doc(hidden)]
    pub fn has_ready_node(&self) -> bool {
        self.nodes.list.iter().any(|node| node.health().has_passed())
    }
}
