//! Audits the refusals of credentials that have no entry of their own, with one entry a minute for
//! each credential.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use conclave_audit::action::AuditAction;
use conclave_kms::Refusal;
use conclave_kms::certificates::{CertificateRefusal, CertificateStatus};
use conclave_pki::Identity;

use super::check::{catch_up, local_status};
use crate::execute::system_events::{SystemEvent, record_event};
use crate::hosted::HostedDomain;
use crate::node::Node;
use crate::node::refusal_log::{REFUSAL_INTERVAL, Refusals, RefusedCall};

const ACTION: &str = AuditAction::RejectCertificate.name();
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// Refusals wait in memory until the node is open and has a quorum.
pub(crate) async fn audit_refusals(node: Arc<Node>) {
    let log = &node.refusal_log;
    let mut unlisted_due = Instant::now();
    loop {
        tokio::time::sleep(POLL_INTERVAL).await;
        let due = log.due(Instant::now());
        let unlisted = log.unlisted.load(Ordering::Relaxed);
        let has_unlisted = unlisted > 0 && unlisted_due <= Instant::now();
        let Some(hosted) = node.hosted().filter(|_| has_unlisted || !due.is_empty()) else {
            continue;
        };
        if !catch_up(&node).await {
            continue;
        }
        for refusals in due {
            if !was_behind(&node, &refusals.last)
                && record_event(&hosted, &event(&hosted, &refusals)).await.is_err()
            {
                break;
            }
            log.mark_audited(&refusals, Instant::now());
        }
        if has_unlisted && record_event(&hosted, &summary(&hosted, unlisted)).await.is_ok() {
            log.unlisted.fetch_sub(unlisted, Ordering::Relaxed);
            unlisted_due = Instant::now() + REFUSAL_INTERVAL;
        }
    }
}

/// A node that was behind has only asked the caller to try elsewhere.
fn was_behind(node: &Node, RefusedCall { caller, reason, .. }: &RefusedCall) -> bool {
    let is_good = |it: &Identity| matches!(local_status(node, it), Ok(CertificateStatus::Good));
    matches!(reason, Refusal::Certificate(CertificateRefusal::Unrecorded { .. }))
        && caller.certificate.as_deref().is_some_and(is_good)
}

fn event(hosted: &HostedDomain, refusals: &Refusals) -> SystemEvent {
    let RefusedCall { caller, reason, listener, is_key_proved, .. } = &refusals.last;
    let mut parameters =
        vec![("count", refusals.count.to_string()), ("listener", (*listener).to_owned())];
    if !is_key_proved {
        parameters.push(("keyProved", false.to_string()));
    }
    let action = if caller.certificate.is_some() { ACTION } else { "RejectSignature" };
    SystemEvent {
        parameters,
        refused: reason.reason(),
        ..SystemEvent::by(caller, action, vec![hosted.name.clone()])
    }
}

fn summary(hosted: &HostedDomain, count: u64) -> SystemEvent {
    SystemEvent {
        caller: None,
        action: ACTION,
        resources: vec![hosted.name.clone()],
        parameters: vec![("count", count.to_string())],
        refused: format!("AccessDeniedException: {count} refusals of further credentials"),
    }
}
