//! `conclave standby resume`: lifts fences on the word of one operator.
//!
//! The called node verifies the statement, and passes it on in its answers to polls. Each fenced
//! member verifies the statement again. No node can commit yet, so the audit entries wait.

use std::sync::Arc;

use conclave_api::error::{RequestError, invalid, precondition};
use conclave_audit::action::AuditAction;
use conclave_audit::parameters::SHARES;
use conclave_kms::Caller;
use conclave_proto::seal::SignedApproval;
use conclave_proto::v1::{ListFencesResponse, NodeFence};
use conclave_replica::FenceStatus;
use conclave_seal::operator::resume::{self, ResumeStatement};
use tracing::warn;

use crate::execute::system_events::{SystemEvent, defer_event, has_spare_room};
use crate::hosted::HostedDomain;

const ACTION: &str = AuditAction::ResumeStandby.name();

/// The challenges that an operator must sign.
pub(crate) async fn list_fences(hosted: &HostedDomain) -> Result<ListFencesResponse, RequestError> {
    require_root(hosted)?;
    let outcome = hosted.replica.list_fences().await;
    let fence = |(name, challenge): (_, [u8; 32])| NodeFence { name, challenge: challenge.into() };
    Ok(ListFencesResponse {
        fences: outcome.challenges.into_iter().map(fence).collect(),
        silent_voters: outcome.silent_voters,
        is_majority: outcome.is_majority,
    })
}

/// Accepts a statement from the operator. This node itself need not be fenced.
pub(crate) fn resume_standby(
    hosted: &Arc<HostedDomain>,
    caller: &Caller,
    signed: SignedApproval,
) -> Result<(), RequestError> {
    let mut event = SystemEvent::by(caller, ACTION, vec![hosted.name.clone()]);
    let result = verify(hosted, &signed).and_then(|statement| {
        event.parameters = parameters(&statement);
        if statement.principal != caller.principal {
            return Err(invalid("the statement was signed for another principal"));
        }
        let lifted = lift(hosted, &statement, &mut event);
        match hosted.replica.fence() {
            None => Ok(lifted),
            Some(_) => Err(precondition(
                "the statement is older than this node's fence or than the survey of a promotion, or has expired; check that nobody has promoted, and run `conclave standby resume` again",
            )),
        }
    });
    if let Err(error) = &result {
        event.refused = error.audit_reason();
    }
    // A caller who repeats a statement must not displace the entry of a lifted fence.
    if !matches!(result, Ok(false)) || has_spare_room(hosted) {
        defer_event(hosted, event);
    }
    result.map(|_| hosted.replica.pass_on(signed))
}

/// Accepts a statement from a member. A statement for other fences has no effect.
pub(super) fn accept_passed_on(hosted: &Arc<HostedDomain>, signed: &SignedApproval) {
    let Ok(statement) = verify(hosted, signed) else { return };
    let mut event = SystemEvent {
        action: ACTION,
        resources: vec![hosted.name.clone()],
        parameters: parameters(&statement),
        ..SystemEvent::default()
    };
    if lift(hosted, &statement, &mut event) {
        defer_event(hosted, event);
    }
}

/// The root key has authenticated the disk, and with the disk the operators' public keys.
fn require_root(hosted: &HostedDomain) -> Result<(), RequestError> {
    match hosted.holds_root() {
        true => Ok(()),
        false => Err(precondition("this node lacks the root key; unseal a majority of the nodes")),
    }
}

fn verify(hosted: &HostedDomain, signed: &SignedApproval) -> Result<ResumeStatement, RequestError> {
    require_root(hosted)?;
    let record = hosted.operator_key()?;
    let record = record.ok_or_else(|| precondition("this node has no records yet"))?;
    resume::check(signed, hosted.domain_id(), &record).map_err(|error| invalid(error.to_string()))
}

/// Returns whether the statement has lifted a fence, and adds the fence's age to `event`.
fn lift(hosted: &HostedDomain, statement: &ResumeStatement, event: &mut SystemEvent) -> bool {
    let Some(FenceStatus { age, .. }) = hosted.replica.lift_fence(&statement.challenges) else {
        return false;
    };
    // A restart loses a waiting audit entry, so the log has the facts too.
    let ResumeStatement { principal, share, .. } = statement;
    warn!(principal, share, "an operator has lifted the fence");
    event.parameters.push(("fencedMs", age.as_millis().to_string()));
    true
}

fn parameters(statement: &ResumeStatement) -> Vec<(&'static str, String)> {
    vec![("principal", statement.principal.clone()), (SHARES, statement.share.to_string())]
}
