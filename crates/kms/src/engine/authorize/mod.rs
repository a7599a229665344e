//! Authorization: the key policy and the caller's identity policies must allow a request.
//!
//! `decide` calls [`authorize`] after [`check_certificate`], before an operation runs. The steps are:
//!
//! 1. `subject.rs` reads the caller's principal, the caller's roles and the domain's settings.
//!    The action's *scope* must admit the caller's account, whatever the policies say.
//! 2. `check.rs` turns each resource of the request into a *check*, and evaluates the check.
//!    `sharing.rs` admits a key of another account to a check.
//!    `limits.rs` compares an allowed check with the limits on uses, and finds its alerts.
//! 3. If a check fails only for lack of approvals, or the request needs a second person,
//!    `approvals` counts the approvals of the request, or opens an approval request.
//!
//! Each record read is a guard. After a concurrent change of a policy, a role or a grant, the
//! request's transaction conflicts, and the server decides the request again.

mod access_key;
mod approvals;
mod certificate;
mod check;
pub(crate) mod consent;
mod denial;
mod evaluation;
mod grants;
mod key_details;
mod level_changes;
pub(crate) mod limits;
mod operators;
mod planned;
pub(crate) mod removals;
pub(crate) mod session;
mod sharing;
mod subject;
mod suspension;
mod trust_plans;

use conclave_proto::audit::AccessCheck;

pub(crate) use self::access_key::check_access_key;
use self::approvals::{Approved, Demand};
pub(crate) use self::approvals::{ROLE_POLICY_PARAMETER, tally_request};
pub(crate) use self::certificate::check_certificate;
use self::check::{Check, evaluate_all};
pub(crate) use self::denial::deny_outside_first_account;
use self::evaluation::Evaluation;
pub(crate) use self::key_details::{DetailRights, KeyDetail};
pub use self::level_changes::find_policy_changes;
use self::limits::Matches;
pub(crate) use self::operators::use_operator_approvals;
pub(crate) use self::planned::{allows_use_of_new_key, check_lockout};
pub(crate) use self::subject::MFA_SESSION_MS;
use self::subject::Subject;
pub(crate) use self::suspension::check_suspension;
use super::audit_fields::AccessTargets;
use super::plan::DecideError;
use super::request::Request;
use super::txn_builder::{Abort, TxnBuilder};
use crate::model::access::{BuiltInRole, EnrolmentRule};
use crate::model::action::{Action, Scope};
use crate::model::refusal::Refusal;

/// Authorizes a request, and records the decision in the audit entry. Returns the limits and alerts
/// that match it.
pub(crate) fn authorize(
    txn: &mut TxnBuilder<'_>,
    request: &Request,
    targets: AccessTargets,
) -> Result<Matches, Abort> {
    let subject = Subject::read(txn)?;
    // An unknown principal is held too, because the recovery may have lost its record.
    let passes = |subject| passes_hold(subject, request.action());
    if txn.reads.are_clients_held() && !subject.as_ref().is_some_and(passes) {
        txn.entry.decided_by = vec!["clients:held".to_owned()];
        return Err(Refusal::ClientsHeld.into());
    }
    let Some(subject) = subject else {
        return Err(denial::unknown_principal(txn, request.action()).into());
    };
    subject.describe(&mut txn.entry);
    if request.action().scope() == Scope::Domain {
        deny_outside_first_account(txn, request.action())?;
    }
    let checks = Check::resolve_all(txn, &subject, request.action(), targets.required)?;
    txn.entry.checks = checks.iter().map(Check::to_audit).collect();
    let Approved { evaluations, lacks_people, mut hint, approval_id } =
        evaluate_with_approvals(txn, &subject, request, &checks, targets.documents)?;
    let mut refusal = None;
    let mut matches = Matches::default();
    for (position, (check, mut evaluation)) in checks.iter().zip(evaluations).enumerate() {
        let mut explanation = String::new();
        if !evaluation.is_allowed() && refusal.is_none() {
            explanation = check.explain(txn, &subject, &mut evaluation)?;
            let cause = hint.take().or(check.explain_destruction(txn, &subject)?);
            refusal = Some(denial::denied(txn, &subject, check, &evaluation, cause, approval_id));
        }
        let (allowed, values) = (evaluation.is_allowed(), evaluation.audit_values());
        let named = std::mem::take(&mut txn.entry.checks[position]);
        txn.entry.checks[position] = AccessCheck { allowed, values, explanation, ..named };
        matches.0.append(&mut evaluation.matches);
        for reason in evaluation.into_reasons() {
            if !txn.entry.decided_by.contains(&reason) {
                txn.entry.decided_by.push(reason);
            }
        }
    }
    if lacks_people && refusal.is_none() {
        refusal = Some(denial::lacks_people(txn, &checks[0], hint, approval_id));
    }
    txn.authorized_keys = checks.iter().filter_map(Check::key_id).collect();
    let shared = checks.iter().filter(|check| check.other_account.is_some());
    txn.shared_keys = shared.filter_map(Check::key_id).collect();
    if let Some(refusal) = refusal {
        matches.report_denials(txn);
        return Err(refusal.into());
    }
    sharing::check_owners(txn, request.action(), &checks)?;
    Ok(matches)
}

fn evaluate_with_approvals(
    txn: &mut TxnBuilder<'_>,
    subject: &Subject,
    request: &Request,
    checks: &[Check],
    documents: Vec<String>,
) -> Result<Approved, Abort> {
    let earlier = request.operation().approvals_of_first_attempt(txn)?;
    let evaluations = evaluate_all(txn, subject, checks, earlier.unwrap_or(0))?;
    let needs_second_person = earlier.is_none() && needs_second_person(txn, subject, request)?;
    let mut demand = Demand {
        checks,
        documents,
        needs_second_person,
        approvals_min: 0,
        state: Vec::new(),
        steps: Vec::new(),
    };
    if earlier.is_none()
        && let Some(delegation) = request.operation().delegation(txn)?
    {
        txn.is_delegated = true;
        demand.needs_second_person |= delegation.needs_second_person;
        demand.approvals_min = subject.settings.info().approval_threshold;
        demand.state = delegation.documents;
        demand.steps = delegation.steps;
    }
    let approvals_matter = match evaluations.iter().all(Evaluation::is_allowed) {
        true => demand.needs_second_person || demand.approvals_min > 0,
        false => earlier.is_none() && evaluations.iter().any(Evaluation::reads_approvals),
    };
    if !approvals_matter {
        return Ok(Approved { evaluations, lacks_people: false, hint: None, approval_id: None });
    }
    approvals::evaluate(txn, subject, request, demand)
}

/// An operator whom k operators have appointed changes the settings alone, but enrols nobody alone.
fn needs_second_person(
    txn: &mut TxnBuilder<'_>,
    subject: &Subject,
    request: &Request,
) -> Result<bool, Abort> {
    let is_exempt = request.action() == Action::PutAccessSettings
        && subject.has_from_operators(BuiltInRole::Operator, txn.now_ms);
    if request.operation().is_never_for_one_person(txn)? {
        return Ok(true);
    }
    Ok(!is_exempt
        && request.operation().is_for_two_people(txn)?
        && txn.reads.issuing_ca()?.enrolment == EnrolmentRule::TwoPerson.name())
}

/// Whether the caller has valid credentials, is not held, and is the user or holds the role `arn`.
pub(crate) fn acts_as(txn: &mut TxnBuilder<'_>, arn: &str) -> Result<bool, DecideError> {
    let Some(subject) = Subject::read(txn)? else { return Ok(false) };
    let is_named = txn.domain.principal_arn(&txn.caller.principal) == arn
        || subject.role_names.iter().any(|role| txn.domain.role_arn(role) == arn);
    Ok(is_named && !txn.reads.are_clients_held())
}

/// The operators of a further account must repeat their own revocations. They reach no key, because
/// the recovery may have undone the end of its sharing.
fn passes_hold(subject: &Subject, action: Action) -> bool {
    (subject.account.is_first() || !action.is_about_keys())
        && !subject.is_session
        && BuiltInRole::Operator.is_in(&subject.role_names)
}
