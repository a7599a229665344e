//! The server's part of RevokeCertificate.
//!
//! The commit alone stops every KMS decision. Status, metrics and health have no guard, so the
//! response also waits until each member has applied the commit.

use std::time::{Duration, Instant};

use conclave_api::ExecutedRequest;
use conclave_api::error::{RequestError, internal, precondition, unavailable, unfinished};
use conclave_audit::action::AuditAction;
use conclave_kms::{Caller, Request, Response};
use conclave_proto::peer::NodeStatusRequest;
use conclave_proto::record::Member;
use conclave_proto::v1::RevokeCertificateRequest;
use conclave_seal::RaftId;
use conclave_store::ReadError;
use conclave_transport::call;
use futures::future::join_all;
use tokio::time::{sleep, timeout};

use super::inventory::flush_uses;
use crate::execute::commit::wait_applied;
use crate::execute::decide::would_succeed;
use crate::execute::refresh::refresh_records;
use crate::execute::request::execute_request;
use crate::execute::system_events::{SystemEvent, record_event};
use crate::hosted::HostedDomain;
use crate::node::Node;
use crate::peer::client::{STATUS_TIMEOUT, look_up_peer};
use crate::peer::dialer::RequiredProof;

/// Counts from the client's first attempt, and leaves the client time to get the response.
const CONFIRM_TIMEOUT: Duration = Duration::from_secs(5);
/// Even a late retry waits this long.
const CONFIRM_TIMEOUT_MIN: Duration = Duration::from_secs(1);
const POLL_INTERVAL: Duration = Duration::from_millis(20);
/// A member that is down or sealed fails at once, and is not worth the whole wait.
const FAILURES_MAX: u32 = 3;

pub(crate) async fn revoke_certificate(
    node: &Node,
    caller: &Caller,
    age: Duration,
    request: Request,
) -> Result<ExecutedRequest, RequestError> {
    let hosted = node.require_quorum()?;
    let message = &request.revocation().ok_or_else(|| internal("the request is no revocation"))?;
    if !message.allow_unseen {
        flush_uses(node).await;
    }
    if message.kind == "node" && hosted.is_open() {
        refresh_records(node).await?;
        if would_succeed(&hosted, caller, &request)? {
            refuse_certificate_in_use(node, &hosted, caller, message).await?;
        }
    }
    let mut executed = execute_request(node, caller, age, request).await?;
    if let Response::RevokeCertificate(response) = &mut executed.response {
        let index = executed.revision.log_index.0;
        let deadline =
            Instant::now() + CONFIRM_TIMEOUT.saturating_sub(age).max(CONFIRM_TIMEOUT_MIN);
        let unconfirmed = find_unconfirmed(node, &hosted, index, deadline).await;
        response.unconfirmed_nodes = unconfirmed.map_err(|error| unfinished(error.into()))?;
    }
    Ok(executed)
}

/// The revocation would cut the member off, and might cost the quorum. A member that does not
/// answer may be stolen, so its certificate can be revoked.
async fn refuse_certificate_in_use(
    node: &Node,
    hosted: &HostedDomain,
    caller: &Caller,
    message: &RevokeCertificateRequest,
) -> Result<(), RequestError> {
    let name = &message.name;
    let Some(member) = members(hosted)?.into_iter().find(|it| it.name == *name) else {
        return Ok(());
    };
    let in_use = if *name == node.name {
        node.certificates.active().material.identity().clone()
    } else {
        let _ = look_up_peer(&member.peer).await;
        let fetched = timeout(STATUS_TIMEOUT, node.dialer.fetch_identity(name, &member.peer)).await;
        let Ok(Ok(identity)) = fetched else { return Ok(()) };
        identity
    };
    let is_covered = Request::would_revoke(&hosted.replica.view(), message, &in_use);
    if !is_covered.map_err(|error| unavailable(error.to_string()))? {
        return Ok(());
    }
    let error = precondition(format!(
        "the member {name} now uses the certificate {}, which this revocation would stop; first \
         give {name} new files from `conclave pki issue node`, or run `conclave node remove {name}`",
        in_use.serial()
    ));
    let event = SystemEvent {
        parameters: vec![("Serial", message.serial.clone())],
        refused: error.audit_reason(),
        ..SystemEvent::by(
            caller,
            AuditAction::RevokeCertificate.name(),
            vec![format!("node/{name}")],
        )
    };
    record_event(hosted, &event).await?;
    Err(error)
}

/// The names of the members that have not applied the log entry `index` by `deadline`.
async fn find_unconfirmed(
    node: &Node,
    hosted: &HostedDomain,
    index: u64,
    deadline: Instant,
) -> Result<Vec<String>, ReadError> {
    // First this node, which then knows all members of that time.
    let is_applied_here = wait_applied(hosted, index, deadline).await.is_ok();
    let calls = members(hosted)?.into_iter().map(|member| async move {
        let is_confirmed = if member.name == node.name {
            is_applied_here
        } else {
            let left = deadline.saturating_duration_since(Instant::now());
            timeout(left, confirm(node, hosted, &member, index)).await.unwrap_or(false)
        };
        (!is_confirmed).then_some(member.name)
    });
    Ok(join_all(calls).await.into_iter().flatten().collect())
}

/// Only an open member can confirm, because the attacker with a TLS key could answer for any other.
async fn confirm(node: &Node, hosted: &HostedDomain, member: &Member, index: u64) -> bool {
    let to = Some((hosted.domain_id(), RaftId(member.raft_id)));
    let Ok(mut client) = node.dialer.client(&member.name, &member.peer, to, RequiredProof::Open)
    else {
        return false;
    };
    let (request, mut failures) =
        (NodeStatusRequest { requester: hosted.raft_id().0, is_survey: false }, 0);
    while failures < FAILURES_MAX {
        match call(CONFIRM_TIMEOUT, client.node_status(request)).await {
            Ok(report) if report.applied_index >= index => return true,
            Ok(_) => {}
            Err(_) => failures += 1,
        }
        sleep(POLL_INTERVAL).await;
    }
    false
}

fn members(hosted: &HostedDomain) -> Result<Vec<Member>, ReadError> {
    let (roster, admissions) = (hosted.roster()?, hosted.admissions()?);
    Ok(roster.replicas(&admissions).map(|(member, _)| member.clone()).collect())
}
