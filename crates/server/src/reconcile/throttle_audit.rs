//! Audits throttled requests and invalid signatures, with summaries once a minute. An entry for
//! each request would let the sender fill the disks.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use conclave_audit::action::AuditAction;
use conclave_audit::parameters::CALLER_ACCOUNT;
use conclave_kms::Caller;
use conclave_transport::QuotaGroup;
use tracing::warn;

use crate::execute::restriction::RATIONS;
use crate::execute::system_events::{SystemEvent, record_event};
use crate::node::Node;
use crate::node::throttle::Throttle;

pub(crate) const SUMMARY_INTERVAL: Duration = Duration::from_secs(60);

/// Writes the summaries. After a failed commit, the counts carry over to the next summary.
pub(crate) async fn audit_throttling((node, audited_signatures): (Arc<Node>, Arc<AtomicU64>)) {
    for (throttle, limit) in [
        (&node.throttles.requests, "requests"),
        (&node.throttles.unseal, "Unseal"),
        (&node.throttles.untrusted_tokens, "untrusted tokens"),
        (&*RATIONS, "full disks"),
    ] {
        for (principal, count) in throttle.unaudited() {
            audit_principal(&node, throttle, limit, principal, count).await;
        }
    }
    let added = audit_signatures(&node, audited_signatures.load(Ordering::Relaxed)).await;
    audited_signatures.fetch_add(added, Ordering::Relaxed);
}

/// Audits the invalid signatures after the first `audited`. Returns the number in the new entry.
async fn audit_signatures(node: &Node, audited: u64) -> u64 {
    let count = node.request_counters.unauthenticated.load(Ordering::Relaxed) - audited;
    let Some(hosted) = node.hosted().filter(|hosted| count > 0 && hosted.is_open()) else {
        return 0;
    };
    let event = SystemEvent {
        caller: None,
        action: AuditAction::RejectSignature.name(),
        resources: vec![hosted.name.clone()],
        parameters: vec![("count", count.to_string())],
        refused: format!("UnrecognizedClientException: {count} rejected since the last such entry"),
    };
    record_event(&hosted, &event).await.map_or(0, |_| count)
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
    let mut parameters = vec![("count", count.to_string()), ("of", limit.to_owned())];
    let mut name = principal.clone();
    if let Some(QuotaGroup::Account(number) | QuotaGroup::Refused(number)) =
        hosted.accounts.holder(&principal).group
    {
        let account = format!("{number:012}");
        // The quota name of a session has the account, and an entry's principal has not.
        name = name.replacen(&format!("{account}/"), "", 1);
        parameters.push((CALLER_ACCOUNT, account));
    }
    let event = SystemEvent {
        caller: Some(Caller { principal: name, ..Caller::node(&hosted.name) }),
        action: AuditAction::Throttle.name(),
        resources: vec![hosted.name.clone()],
        parameters,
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
