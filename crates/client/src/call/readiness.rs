//! What the health checks know about the cluster as a whole.

use super::Client;

impl Client {
    /// Whether a node has passed its last check by [`Client::check_health`]. Calls no node. Not part
    /// of the stable interface.
    #[doc(hidden)]
    pub fn has_ready_node(&self) -> bool {
        self.nodes.list.iter().any(|node| node.health().has_passed())
    }
}
