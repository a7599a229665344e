//! The limit on the audit entries of a refused credential, such as a revoked certificate.
//!
//! The first refused request is committed like any other. Later requests with the credential commit
//! nothing, and are summed up once a minute. No guard confirms their refusal, so they wait for the
//! shared read barrier, as requests with a wrong signature do.

use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use conclave_api::error::{RequestError, unavailable};
use conclave_kms::{Caller, Decision, Plan, Request};

use crate::execute::decide::decide_request;
use crate::execute::refresh::refresh_records;
use crate::hosted::HostedDomain;
use crate::node::Node;
use crate::node::refusal_log::RefusedCall;

/// Examines a request whose credential this node's records seem to refuse. After a success, the
/// request must be committed: this node was behind, or the refusal is the credential's first.
///
/// # Errors
/// The refusal, which is then counted. *Unavailable* if this node cannot catch up.
pub(super) async fn refuse_repetition(
    node: &Node,
    hosted: &HostedDomain,
    caller: &Caller,
    request: &Request,
) -> Result<(), RequestError> {
    refresh_records(node).await?;
    let now_ms = hosted.replica.now_ms();
    let now_ms = now_ms.ok_or_else(|| unavailable("cluster time is not known yet; retry"))?;
    let Decision::Plan(Plan { reply: Err(reason), refuses_credential: true, .. }) =
        decide_request(hosted, caller, Duration::ZERO, request, now_ms)?
    else {
        return Ok(());
    };
    let call =
        RefusedCall::by(caller.clone(), reason.clone(), hosted.accounts.holder_of(caller).group);
    if node.refusal_log.count_unless_first(call, Instant::now()) {
        return Ok(());
    }
    node.request_counters.refused.fetch_add(1, Ordering::Relaxed);
    Err(reason.into())
}
