//! Audits throttled requests, with a summary for each principal once a minute.

use std::sync::Weak;
use std::time::Duration;

use conclave_kms::Caller;
use conclave_transport::shutdown_requested;
use tokio::sync::watch;
use tracing::warn;

use crate::execute::system_events::{SystemEvent, record_event};
use crate::node::Node;
use crate::node::throttle::Throttle;

pub(crate) const SUMMARY_INTERVAL: Duration = Duration::from_secs(60);

/// Writes the summaries until shutdown. After a failed commit, the counts carry over to the next
/// summary.
pub(crate) async fn audit_throttling(node: Weak<Node>, mut stop: watch::Receiver<bool>) {
    loop {
        tokio::select! {
            () = tokio::time::sleep(SUMMARY_INTERVAL) => {}
            () = shutdown_requested(&mut stop) => return,
        }
        let Some(node) = node.upgrade() else { return };
        for (throttle, limit) in [(&node.throttle, "requests"), (&node.unseal_throttle, "Unseal")] {
            for (principal, count) in throttle.unaudited() {
                audit_principal(&node, throttle, limit, principal, count).await;
            }
        }
    }
}

async fn audit_principal(
    node: &Node,
    throttle: &Throttle,
    limit: &str,
    principal: String,
    count: u64,
) {
    // Without a domain there is no audit log. The counts stay.
    let Some(hosted) = node.hosted().filter(|hosted| hosted.is_initialized()) else { return };
    let event = SystemEvent {
        caller: Some(Caller { principal: principal.clone(), ..Caller::node(&hosted.name) }),
        action: "Throttle",
        resources: vec![hosted.name.clone()],
        parameters: vec![("count", count.to_string()), ("of", limit.to_owned())],
        refused: format!("ThrottlingException: {count} rejected since the last such entry"),
    };
    match record_event(&hosted, &event).await {
        Ok(_) => throttle.mark_audited(&principal, count),
        Err(error) => warn!(
            count,
            reason = error.message,
            "cannot audit throttled requests, trying again in a minute"
        ),
    }
}
