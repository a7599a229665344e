//! Turns a request into a plan. Every request is authorized, performed and audited, in this order.
//!
//! The server calls [`decide`] on the node's own, possibly stale records. The resulting *plan* is a
//! transaction and a reply. The transaction holds the writes, the audit entry, and *guards*:
//! conditions that the records read are unchanged. The server commits the transaction through Raft,
//! and only then sends the reply. If a guard fails, the server calls [`decide`] again.
//!
//! For example, a lagging node decides an Encrypt under a key that was just disabled. The guard on
//! the key's record fails, so the caller never sees the ciphertext. The next decision refuses the
//! request. A refusal has a plan too, with an audit entry but without writes.

use conclave_crypto::Secret;

use super::audit_fields::AccessTargets;
use super::authorize::limits::Matches;
use super::authorize::removals::record_removal;
use super::authorize::session::check_session;
use super::authorize::{
    acts_as, authorize, check_access_key, check_certificate, check_suspension,
    deny_outside_first_account,
};
use super::computation::Computation;
use super::context::RequestContext;
use super::link_question::LinkQuestion;
use super::managed_key::{create_managed_key, find_first_use};
use super::plan::{DecideError, Plan};
use super::reads::CallerAccount;
use super::request::{Request, RequestKind};
use super::response::Response;
use super::store_question::StoreQuestion;
use super::txn_builder::{Abort, OperationOutput, TxnBuilder};
use crate::model::access_key::AccessKeyId;
use crate::model::action::{Action, Scope};
use crate::model::refusal::Refusal;
use crate::model::refusal::certificate::CertificateRefusal;

/// The result of [`decide`].
#[derive(Debug)]
#[expect(clippy::large_enum_variant, reason = "callers destructure the value at once")]
pub enum Decision {
    /// The transaction to commit, and the reply to send afterwards.
    Plan(Plan),
    /// Run the computation, then decide the request again.
    Compute(Computation),
    /// Ask the other domain, store the answer, then decide the request again.
    AskLink(Box<LinkQuestion>),
    /// Ask the key store, keep the answer, then decide the request again.
    AskStore(Box<StoreQuestion>),
    /// Let other requests run, then decide the request again. It keeps its progress.
    Continue,
}

/// Decides a request and runs slow computations on the current thread. For tests and benchmarks.
/// No other domain and no key store answers.
///
/// # Errors
/// See [`decide`].
pub fn decide_blocking(
    ctx: &mut RequestContext<'_>,
    request: &Request,
) -> Result<Plan, DecideError> {
    decide_with_devices(ctx, request, &mut |question| question.fail("no device"))
}

/// Like [`decide_blocking`], and `ask` answers the questions for key stores.
///
/// # Errors
/// See [`decide`].
pub fn decide_with_devices(
    ctx: &mut RequestContext<'_>,
    request: &Request,
    ask: &mut dyn FnMut(StoreQuestion),
) -> Result<Plan, DecideError> {
    loop {
        match decide(ctx, request)? {
            Decision::Plan(plan) => return Ok(plan),
            Decision::Compute(computation) => computation.run(),
            Decision::AskLink(question) => question.answer(Err("no network".to_owned())),
            Decision::AskStore(question) => ask(*question),
            Decision::Continue => {}
        }
    }
}

/// Decides a request.
///
/// # Errors
/// [`DecideError`] if the node cannot decide. The server must then skip the commit and report an
/// internal error.
pub fn decide(ctx: &mut RequestContext<'_>, request: &Request) -> Result<Decision, DecideError> {
    let home = CallerAccount::find(ctx, request.operation().chosen_account())?;
    let mut txn = TxnBuilder::in_account(ctx, &home);
    txn.store_answers = Some(&request.store_answers);
    let reply = match admit_and_perform(&mut txn, request) {
        Ok(output) => Ok(output),
        Err(Abort::Refused(refusal)) => Err(refusal),
        Err(Abort::Failed(error)) => return Err(error),
        Err(Abort::NeedsComputation(computation)) => return Ok(Decision::Compute(computation)),
        Err(Abort::NeedsAnswer(question)) => return Ok(Decision::AskLink(question)),
        // A dry run has passed every check but the device's.
        Err(Abort::NeedsStore(_)) if txn.is_dry_run => Err(Refusal::DryRun),
        Err(Abort::NeedsStore(question)) => return Ok(Decision::AskStore(question)),
        Err(Abort::NeedsTurn) => return Ok(Decision::Continue),
    };
    let refuses_credential = match &reply {
        Ok(_) => false,
        Err(refusal) => lacks_credential(&txn, request, refusal)?,
    };
    match &reply {
        // Skips the uses of keys, which must stay cheap.
        Ok(_) if request.action().scope() != Scope::Domain => {}
        Ok(_) => txn.add_bound_accounts()?,
        Err(_) => txn.add_key_owner(&request.audit_fields(txn.domain).targets)?,
    }
    let plan = txn.finish(request.fingerprint(), reply)?;
    Ok(Decision::Plan(Plan { refuses_credential, ..plan }))
}

/// Predicts [`Plan::refuses_credential`] from the node's own records, without the work of the
/// request. Only the enrolment itself judges a token.
///
/// # Errors
/// [`DecideError`] if a record cannot be read.
pub fn may_refuse_credential(
    ctx: &mut RequestContext<'_>,
    request: &Request,
) -> Result<bool, DecideError> {
    let home = CallerAccount::find(ctx, request.operation().chosen_account())?;
    let txn = &mut TxnBuilder::in_account(ctx, &home);
    match identify(txn, request) {
        Err(Abort::Failed(error)) => Err(error),
        Err(Abort::Refused(refusal)) => lacks_credential(txn, request, &refusal),
        _ if request.action() == Action::EnrolClient => Ok(true),
        _ => txn.reads.unguarded_is_removed(&txn.caller.principal),
    }
}

/// Checks the caller's roles against the node's own records, for example before the server
/// generates an RSA key for the caller. The result is only advisory: [`decide`] checks again, with
/// guards.
///
/// # Errors
/// [`DecideError`] if the principal's record cannot be read.
pub fn is_authorized(ctx: &mut RequestContext<'_>, request: &Request) -> Result<bool, DecideError> {
    let home = CallerAccount::find(ctx, request.operation().chosen_account())?;
    let txn = &mut TxnBuilder::in_account(ctx, &home);
    match identify(txn, request).and_then(|targets| admit(txn, request, targets)) {
        Err(Abort::Failed(error)) => Err(error),
        admitted => Ok(admitted.is_ok()),
    }
}

/// The name of an access key's principal and the key's secret, from the node's own records. The
/// server needs both to verify a signature. [`decide`] checks again that the key exists, with guards.
///
/// # Errors
/// [`DecideError`] if the principal's record cannot be read.
pub fn find_access_key(
    ctx: &mut RequestContext<'_>,
    id: AccessKeyId,
) -> Result<Option<(String, Secret)>, DecideError> {
    let Some(owner) = TxnBuilder::new(ctx).reads.principal_at(id.principal_record())? else {
        return Ok(None);
    };
    Ok(owner.access_key(id).map(|key| (owner.name.clone(), key.secret.duplicate())))
}

/// Whether `refusal` goes to a caller without a valid credential. A token that does not enrol proves
/// nothing, whatever the cause. The certificate of a name that has never been a principal is valid.
fn lacks_credential(
    txn: &TxnBuilder<'_>,
    request: &Request,
    refusal: &Refusal,
) -> Result<bool, DecideError> {
    let has_token =
        request.action() == Action::EnrolClient && *refusal != CertificateRefusal::NotToken.into();
    Ok(has_token
        || refusal.is_of_credential()
        || txn.reads.unguarded_is_removed(&txn.caller.principal)?)
}

fn admit_and_perform(
    txn: &mut TxnBuilder<'_>,
    request: &Request,
) -> Result<OperationOutput, Abort> {
    let targets = identify(txn, request)?;
    if !request.is_mutation()
        && let Some(planned) = find_first_use(txn, &targets)?
    {
        return Ok((Response::ManagedKeyCreated(create_managed_key(txn, planned)?), None));
    }
    let matches = admit(txn, request, targets)?;
    let output = perform(txn, request)?;
    record_removal(txn, request.action())?;
    matches.count(txn)?;
    Ok(output)
}

/// Describes the request in the audit entry, and checks the caller's credential.
fn identify(txn: &mut TxnBuilder<'_>, request: &Request) -> Result<AccessTargets, Abort> {
    let targets = txn.describe(request.action(), request.audit_fields(txn.domain));
    if !matches!(request.kind, RequestKind::Scheduled(_) | RequestKind::Linked(_)) {
        check_certificate(txn, request)?;
        check_access_key(txn)?;
        check_session(txn, request.action())?;
        // A login names any account, and learns its state only once a trust admits it.
        if request.action() != Action::AssumeRoleWithWebIdentity {
            txn.check_own_account(request.action())?;
        }
        // The share holders' word counts for a suspended principal too.
        if !matches!(request.kind, RequestKind::Approved(_)) {
            check_suspension(txn, request.action())?;
        }
    }
    Ok(targets)
}

/// Authorizes the request.
fn admit(
    txn: &mut TxnBuilder<'_>,
    request: &Request,
    targets: AccessTargets,
) -> Result<Matches, Abort> {
    let reason = match request.kind {
        RequestKind::Scheduled(_) => "schedule",
        RequestKind::Linked(_) => "link",
        RequestKind::HealthCheck(_)
            if acts_as(txn, &txn.domain.principal_arn(&txn.caller.principal))? =>
        {
            "health-check"
        }
        RequestKind::Approved(_) => {
            if request.action().scope() == Scope::Domain {
                deny_outside_first_account(txn, request.action())?;
            }
            "approval:operators"
        }
        _ if request.action() == Action::EnrolClient => "enrolment-token",
        _ if request.action() == Action::AssumeRoleWithWebIdentity => "trust",
        _ => return authorize(txn, request, targets),
    };
    txn.entry.decided_by = vec![reason.to_owned()];
    Ok(Matches::default())
}

fn perform(txn: &mut TxnBuilder<'_>, request: &Request) -> Result<OperationOutput, Abort> {
    match &request.kind {
        RequestKind::Read(operation)
        | RequestKind::List(operation)
        | RequestKind::Scheduled(operation)
        | RequestKind::Linked(operation)
        | RequestKind::HealthCheck(operation)
        | RequestKind::Approved(operation) => Ok((operation.perform(txn)?, None)),
        RequestKind::Write(operation, _) => {
            let outcome = operation.perform(txn)?;
            Ok((operation.response(&outcome, txn.domain), Some(outcome)))
        }
    }
}
