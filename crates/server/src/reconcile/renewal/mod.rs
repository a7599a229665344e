//! The renewal of the node's own certificate by the domain's issuing CA.
//!
//! | file | job |
//! |---|---|
//! | `schedule` | when a certificate is due, and when a failed renewal is tried again |
//! | `renewer` | the loop that renews, and moves the connections to the new certificate |
//! | `ca_watch` | the finding about an issuing CA that ends |

mod ca_watch;
mod issuing_ca;
mod renewer;
mod schedule;

use std::sync::Arc;

use crate::hosted::HostedDomain;
use crate::node::Node;
use crate::node::domain_host::DomainHost;
use crate::tasks::Tasks;

/// Starts the loops in the group `tasks`.
pub(super) fn start_renewal(node: &Arc<Node>, hosted: &Arc<HostedDomain>, tasks: &Tasks) {
    let both = || DomainHost::new(node, hosted);
    tasks.keep_running("certificate renewal", both(), renewer::run_renewals);
    tasks.keep_running("issuing CA", both(), ca_watch::watch_issuing_ca);
}
