//! Approvals: m of n approvers sign the exact request.
//!
//! 1. A request is denied only for lack of approvals. The denial opens an *approval request*: a
//!    record whose id is a MAC of the requester and the whole request.
//! 2. Approvers sign the record's *statement* (`statement.rs`, `operations/access/approvals.rs`).
//! 3. The requester sends the same request again, so every client can use approvals unchanged. The
//!    decision verifies the signatures, and the transaction deletes the record.
//!
//! The statement contains the versions of all policies and of the settings. After a change, the
//! record is void, and the next attempt opens a new approval request. The same holds after a removal of
//! what the request gives (`removals.rs`). At the use, `consent.rs` checks each approver again.
//!
//! Under the issuing CA's two-person rule, some requests need a *second person*, whatever the
//! policies say: another operator or key administrator of the requester's account, who need not be an
//! approver of the settings. The approvers are in the first account, and decide for all accounts.
//!
//! Once the share holders' terms name people, only a principal with the *mark of a person* approves,
//! whatever its roles are. The requester then needs the mark too, or one person could ask with a
//! service's certificate and approve with their own.

mod advice;
mod demand;
mod open;
mod statement;
mod verdict;

use conclave_pki::Identity;
use conclave_proto::audit::Approval;
use conclave_proto::record;
use conclave_store::RecordId;
use prost::Message;

pub(super) use self::demand::Demand;
use self::open::open_request;
pub(crate) use self::statement::ROLE_POLICY_PARAMETER;
use self::statement::{describe_request, lifetime_ms};
use self::verdict::{Needs, Verdict, judge};
use super::check::{Check, evaluate_all};
use super::consent::{SecondPerson, Tally, tally};
use super::evaluation::Evaluation;
use super::removals::count_removals;
use super::subject::Subject;
use super::trust_plans;
use crate::engine::plan::DecideError;
use crate::engine::request::Request;
use crate::engine::txn_builder::{Abort, TxnBuilder};
use crate::model::access::{APPROVERS_MAX, verify_approval};
use crate::model::records::ApprovalRecord;

/// The checks of a request, evaluated with its approvals.
pub(super) struct Approved {
    pub(super) evaluations: Vec<Evaluation>,
    /// Whether the share holders' terms require further people.
    pub(super) lacks_people: bool,
    /// The advice for the denial's message, if further approvals would allow the request.
    pub(super) hint: Option<String>,
    /// The approval request that is open for the denied request.
    pub(super) approval_id: Option<[u8; 16]>,
}

/// The approval request of a request, and the approvals in it that count now.
struct Pending {
    id: RecordId,
    /// The stored approval request, if it is still valid.
    open: Option<ApprovalRecord>,
    /// The record for a new approval request.
    new: ApprovalRecord,
    /// Whether a removal has ended earlier approvals of the request.
    has_lost_approvals: bool,
    second_person: SecondPerson,
    tally: Tally,
}

/// Evaluates the checks with the approvals of the request. Uses the approvals up if they suffice,
/// and otherwise opens an approval request if that can help.
pub(super) fn evaluate(
    txn: &mut TxnBuilder<'_>,
    subject: &Subject,
    request: &Request,
    demand: Demand<'_>,
) -> Result<Approved, Abort> {
    let checks = demand.checks;
    let needs =
        Needs { approvals_min: demand.approvals_min, second_person: demand.needs_second_person };
    let Some(digest) = &request.digest else {
        let evaluations = evaluate_all(txn, subject, checks, 0)?;
        let lacks_people = needs.second_person || needs.approvals_min > 0;
        return Ok(Approved { evaluations, lacks_people, hint: None, approval_id: None });
    };
    let pending = find_pending(txn, subject, request, &digest.compute(), &demand)?;
    let count = pending.tally.for_policies();
    let evaluations = evaluate_all(txn, subject, checks, count)?;
    let policies_allow = evaluations.iter().all(Evaluation::is_allowed);
    let mut approved = Approved { evaluations, lacks_people: false, hint: None, approval_id: None };
    let lack = match judge(needs, &pending.tally, policies_allow) {
        Verdict::Allowed => {
            use_up(txn, pending, demand.steps);
            return Ok(approved);
        }
        Verdict::Lacks(lack) => lack,
    };
    approved.lacks_people = lack.people;
    let needed = match lack.approvals {
        true => needed_approvals(txn, subject, checks, needs.approvals_min.max(count + 1))?,
        false => Some(count),
    };
    let Some(needed) = needed else {
        if subject.is_session && is_allowed_with(txn, subject, checks, APPROVERS_MAX as u32)? {
            approved.hint = Some(advice::ONLY_FOR_PRINCIPALS.to_owned());
        } else if policies_allow {
            approved.hint = Some(advice::too_few_approvers(needs.approvals_min));
        }
        return Ok(approved);
    };
    let needed = if needed == 0 { 0 } else { needed.max(pending.tally.approvers_min()) };
    let is_hopeless = needs.second_person || needed > subject.approvals_max();
    if pending.tally.lacks_first_person && is_hopeless {
        approved.hint = Some(advice::LACKS_MARK.to_owned());
        return Ok(approved);
    }
    let Pending { id, open, new, has_lost_approvals, second_person, tally } = pending;
    let opened = match request.operation().check_before_approval(txn) {
        Err(Abort::Refused(refusal)) => {
            Err(format!("Nobody is asked, since it would fail: {refusal}"))
        }
        Err(failure) => return Err(failure),
        Ok(()) if open.is_some() => Ok(()),
        Ok(()) => open_request(txn, id, ApprovalRecord { needed, ..new })?.map_err(str::to_owned),
    };
    let opened = opened.map(|()| *id.id());
    approved.approval_id = opened.as_ref().ok().copied();
    let approvals = (tally.of_approvers, needed);
    let hint = advice::explain(txn, subject, lack, approvals, second_person, opened)?;
    approved.hint = Some(if has_lost_approvals { hint + advice::LOST_APPROVALS } else { hint });
    Ok(approved)
}

fn find_pending(
    txn: &mut TxnBuilder<'_>,
    subject: &Subject,
    request: &Request,
    request_digest: &[u8; 32],
    demand: &Demand<'_>,
) -> Result<Pending, Abort> {
    let needs_second_person = demand.needs_second_person;
    let (id, statement, documents) =
        describe_request(txn, subject, request, request_digest, demand)?;
    let removals = count_removals(txn, request.action(), &statement)?;
    let now_ms = txn.now_ms;
    let is_valid = |open: &ApprovalRecord| {
        !open.is_expired(now_ms)
            && open.steps.is_empty()
            && open.removals == removals
            && open.statement.policies_digest == statement.policies_digest
            && open.needs_second_person == needs_second_person
    };
    let stored = txn.reads.approval(id)?;
    let has_lost_approvals = stored.as_ref().is_some_and(|it| {
        it.removals != removals && it.steps.is_empty() && !it.approval.signatures.is_empty()
    });
    let open = stored.filter(is_valid);
    let plan = trust_plans::find_plan(txn, subject, &demand.steps, needs_second_person)?;
    let (id, mut open) = match plan {
        Some((id, plan)) => (id, Some(plan)),
        None => (id, open),
    };
    let second_person = SecondPerson::of(&statement.action, &statement.parameters);
    let mut tally = match &mut open {
        Some(open) => count_signatures(txn, open)?,
        None => tally(
            txn,
            &subject.principal.name,
            (&statement.action, &statement.parameters),
            Vec::new(),
            0,
        )?,
    };
    // A person's access key lives in tools, where others may reach it.
    tally.lacks_first_person |= txn.reads.requires_marks()? && txn.caller.access_key_id.is_some();
    let new = ApprovalRecord {
        approval: Approval { statement: statement.encode_to_vec(), signatures: Vec::new() },
        statement,
        documents,
        needed: 0,
        consents: Vec::new(),
        steps: Vec::new(),
        needs_second_person,
        removals,
    };
    Ok(Pending { id, open, new, has_lost_approvals, second_person, tally })
}

/// Deletes the approval request of an allowed request, or takes a step of its plan.
fn use_up(txn: &mut TxnBuilder<'_>, pending: Pending, steps: Vec<Vec<u8>>) {
    let Pending { id, open, tally, .. } = pending;
    match open {
        Some(open) if trust_plans::is_plan(txn) || !open.steps.is_empty() => {
            trust_plans::advance(txn, id, open, steps, tally.for_policies())
        }
        _ => {
            txn.delete(id);
            txn.entry.approval = open.map(|it| it.approval);
        }
    }
    txn.approvers = tally.consents;
}

/// The fewest approvals, from `min` on, that allow the request. A binary search keeps a denial cheap.
fn needed_approvals(
    txn: &mut TxnBuilder<'_>,
    subject: &Subject,
    checks: &[Check],
    mut min: u32,
) -> Result<Option<u32>, DecideError> {
    let (mut max, mut needed) = (subject.approvals_max(), None);
    while min <= max {
        let middle = min.midpoint(max);
        if is_allowed_with(txn, subject, checks, middle)? {
            (needed, max) = (Some(middle), middle - 1);
        } else {
            min = middle + 1;
        }
    }
    Ok(needed)
}

fn is_allowed_with(
    txn: &mut TxnBuilder<'_>,
    subject: &Subject,
    checks: &[Check],
    approvals: u32,
) -> Result<bool, DecideError> {
    Ok(evaluate_all(txn, subject, checks, approvals)?.iter().all(Evaluation::is_allowed))
}

/// Keeps only the genuine signatures that count now.
fn count_signatures(txn: &mut TxnBuilder<'_>, open: &mut ApprovalRecord) -> Result<Tally, Abort> {
    let Approval { statement, signatures } = &mut open.approval;
    signatures.retain(|signed| verify_approval(statement, signed));
    let tally = tally_request(txn, open)?;
    let counts = |name: &String| tally.consents.iter().any(|it| it.principal == *name);
    open.approval.signatures.retain(|signed| counts(&signed.approver));
    Ok(tally)
}

/// Counts the approvers of an open request, without verifying their signatures again.
pub(crate) fn tally_request(
    txn: &mut TxnBuilder<'_>,
    open: &ApprovalRecord,
) -> Result<Tally, Abort> {
    let mut consents = Vec::new();
    for signed in &open.approval.signatures {
        let certificate = Identity::from_der(&signed.certificate.as_slice().into());
        let stored = open.consents.iter().find(|it| it.principal == signed.approver);
        consents.push(record::Consent {
            principal: signed.approver.clone(),
            certificate_serial: certificate.map(|it| it.serial().to_owned()).unwrap_or_default(),
            circumstances: stored.and_then(|it| it.circumstances.clone()),
        });
    }
    let settings = txn.reads.settings()?;
    let opened_ms = open.statement.expires_ms.saturating_sub(lifetime_ms(&settings));
    let request = (open.statement.action.as_str(), &open.statement.parameters[..]);
    tally(txn, &open.statement.requester, request, consents, opened_ms)
}
