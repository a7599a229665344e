//! Authorization: the key policy and the caller's identity policies must allow a request.
//!
//! `decide` calls [`authorize`] after [`check_certificate`], before an operation runs. The steps are:
//!
//! 1. `subject.rs` reads the caller's principal, the caller's roles and the domain's settings.
//! 2. `check.rs` turns each resource of the request into a *check*, and evaluates the check.
//! 3. If a check fails only for lack of approvals, `approvals.rs` counts the approvals of the
//!    request, or opens an approval request.
//!
//! Each record read is a guard. After a concurrent change of a policy, a role or a grant, the
//! request's transaction conflicts, and the server decides the request again.

mod approvals;
mod certificate;
mod check;
mod denial;
mod level_changes;
mod operators;
mod planned;
pub(crate) mod session;
mod subject;

use conclave_proto::audit::AccessCheck;

pub(crate) use self::approvals::APPROVALS_MAX;
pub(crate) use self::certificate::check_certificate;
use self::check::{Check, evaluate_all};
pub use self::level_changes::find_policy_changes;
pub(crate) use self::operators::use_operator_approvals;
pub(crate) use self::planned::{allows_policy_change, allows_use_of_new_key};
pub(crate) use self::subject::MFA_SESSION_MS;
use self::subject::Subject;
use super::audit_fields::AccessTargets;
use super::plan::DecideError;
use super::request::Request;
use super::txn_builder::{Abort, TxnBuilder};
use crate::model::access::BuiltInRole;
use crate::model::refusal::Refusal;

/// Authorizes a request, and records the decision in the audit entry.
pub(crate) fn authorize(
    txn: &mut TxnBuilder<'_>,
    request: &Request,
    targets: AccessTargets,
) -> Result<(), Abort> {
    let subject = Subject::read(txn)?;
    // An unknown principal is held too, because the recovery may have lost its record.
    if txn.reads.are_clients_held() && !subject.as_ref().is_some_and(is_operator) {
        txn.entry.decided_by = vec!["clients:held".to_owned()];
        return Err(Refusal::ClientsHeld.into());
    }
    let Some(subject) = subject else {
        return Err(denial::unknown_principal(txn, request.action()).into());
    };
    subject.describe(&mut txn.entry);
    let checks = Check::resolve_all(txn, &subject, request.action(), targets.required)?;
    txn.entry.checks = checks.iter().map(Check::to_audit).collect();
    let mut evaluations = evaluate_all(txn, &subject, &checks, 0)?;
    let mut approval_hint = None;
    if evaluations.iter().any(|it| !it.is_allowed())
        && evaluations.iter().any(|it| it.reads_approvals())
    {
        (evaluations, approval_hint) =
            approvals::evaluate(txn, &subject, &checks, request, targets.documents)?;
    }
    let mut refusal = None;
    for (position, (check, mut evaluation)) in checks.iter().zip(evaluations).enumerate() {
        let mut explanation = String::new();
        if !evaluation.is_allowed() && refusal.is_none() {
            explanation = check.explain(txn, &subject, &mut evaluation)?;
            let hint = approval_hint.take();
            refusal = Some(denial::denied(txn, &subject, check, &evaluation, hint));
        }
        let (allowed, values) = (evaluation.is_allowed(), evaluation.audit_values());
        let named = std::mem::take(&mut txn.entry.checks[position]);
        txn.entry.checks[position] = AccessCheck { allowed, values, explanation, ..named };
        for reason in evaluation.into_reasons() {
            if !txn.entry.decided_by.contains(&reason) {
                txn.entry.decided_by.push(reason);
            }
        }
    }
    txn.authorized_keys = checks.iter().filter_map(Check::key_id).collect();
    refusal.map_or(Ok(()), |refusal| Err(refusal.into()))
}

/// Whether the caller has valid credentials, is not held, and is the user or holds the role `arn`.
pub(crate) fn acts_as(txn: &mut TxnBuilder<'_>, arn: &str) -> Result<bool, DecideError> {
    let Some(subject) = Subject::read(txn)? else { return Ok(false) };
    let is_named = txn.domain.principal_arn(&txn.caller.principal) == arn
        || subject.role_names.iter().any(|role| txn.domain.role_arn(role) == arn);
    Ok(is_named && !txn.reads.are_clients_held())
}

fn is_operator(subject: &Subject) -> bool {
    !subject.is_session
        && subject.role_names.iter().any(|role| role == BuiltInRole::Operator.name())
}
