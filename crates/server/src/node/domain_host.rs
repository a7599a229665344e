//! A node together with the domain that it hosts.

use std::sync::Arc;

use crate::hosted::HostedDomain;
use crate::node::Node;

/// What a background loop or a procedure owns while it runs. The domain stays the same, even after
/// the node has abandoned it.
#[derive(Clone)]
pub(crate) struct DomainHost {
    pub(crate) node: Arc<Node>,
    pub(crate) hosted: Arc<HostedDomain>,
}

impl DomainHost {
    pub(crate) fn new(node: &Arc<Node>, hosted: &Arc<HostedDomain>) -> Self {
        Self { node: Arc::clone(node), hosted: Arc::clone(hosted) }
    }
}
