//! One approval for the steps of a plan.
//!
//! The approval request of RequestTrustPlan outlasts its use, and then holds a digest for each step.
//! A request with such a digest counts the plan's signatures as they stand at that moment, and uses
//! the digest up. Each digest covers the state that its step meets, so the order does not matter.

use conclave_audit::parameters::{PLAN, PLAN_APPROVALS};
use conclave_crypto::sha256;
use conclave_proto::Feature;
use conclave_store::RecordId;

use super::subject::Subject;
use crate::engine::plan::DecideError;
use crate::engine::txn_builder::TxnBuilder;
use crate::model::action::Action;
use crate::model::records::{APPROVALS_MAX, ApprovalRecord};

pub(super) fn is_plan(txn: &TxnBuilder<'_>) -> bool {
    txn.entry.action == Action::RequestTrustPlan.name()
}

/// Stands in for the digest of all policies, since the steps themselves change roles.
pub(super) fn rights_digest(subject: &Subject) -> Vec<u8> {
    let versions = format!(
        "plan {} {} {}",
        subject.settings.info().version,
        subject.principal.rights_version,
        subject.role_names.join(",")
    );
    sha256(&[versions.as_bytes()]).to_vec()
}

/// A plan of the caller that has begun, and still has all `steps`.
pub(super) fn find_plan(
    txn: &mut TxnBuilder<'_>,
    subject: &Subject,
    steps: &[Vec<u8>],
    needs_second_person: bool,
) -> Result<Option<(RecordId, ApprovalRecord)>, DecideError> {
    if steps.is_empty() || subject.is_session || !txn.reads.has(Feature::TrustPlans)? {
        return Ok(None);
    }
    for id in txn.reads.approvals_of(&subject.principal.name, APPROVALS_MAX) {
        let Some(open) = txn.reads.unguarded_approval(id)? else { continue };
        if open.statement.policies_digest != rights_digest(subject) || open.is_expired(txn.now_ms) {
            continue;
        }
        // Also before the plan has begun, or a node that lags would refuse its first step.
        txn.reads.guard(id);
        if (open.needs_second_person || !needs_second_person)
            && steps.iter().all(|step| open.steps.contains(step))
        {
            return Ok(Some((id, open)));
        }
    }
    Ok(None)
}

/// Begins the approved plan `open`, or uses one of its steps up. The signatures fit only the entry of
/// the beginning, to which the other entries refer.
pub(super) fn advance(
    txn: &mut TxnBuilder<'_>,
    id: RecordId,
    mut open: ApprovalRecord,
    steps: Vec<Vec<u8>>,
    approvals: u32,
) {
    txn.add_parameter(PLAN, hex::encode(id.id()));
    if open.steps.is_empty() {
        txn.entry.approval = Some(open.approval.clone());
        open.steps = steps;
    } else {
        txn.add_parameter(PLAN_APPROVALS, approvals.to_string());
        if !is_plan(txn) {
            open.steps.retain(|step| !steps.contains(step));
        }
    }
    match open.steps.is_empty() {
        true => txn.delete(id),
        false => txn.put(id, &open.encode()),
    }
}
