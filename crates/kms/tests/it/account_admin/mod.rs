//! The operations on accounts, and the people and credentials within an account.

mod approvals;
mod certificates;
mod life;
mod people;
mod sessions;
mod suspension;
mod trust_plans;
mod trust_terms;

use conclave_kms::access::{BuiltInRole, Settings, built_in_role};
use conclave_kms::identity::IdentityChange;
use conclave_kms::{AccountRefusal, Refusal, Request};
use conclave_proto::{Feature, audit, v1};
use conclave_store::Outcome;

use crate::authorization::identity::{terms, trust};
use crate::common::{CallResult, PRINCIPALS, Service};
use crate::replication::world::strings;

/// The id of the account `team`.
pub(crate) const TEAM: &str = "222222222222";
/// The id of the account `shop`.
const SHOP: &str = "333333333333";
const DENIED: &str = "AccessDeniedException";
const NOT_FOUND: &str = "NotFoundException";

/// The request for an account with the operators `NAME.olga` and `NAME.ben`.
pub(crate) fn new_account(name: &str, id: &str) -> v1::CreateAccountRequest {
    let operators = vec![format!("{name}.olga"), format!("{name}.ben")];
    v1::CreateAccountRequest {
        name: name.into(),
        id: id.into(),
        operators,
        keys_max: Some(50),
        ..Default::default()
    }
}

/// Creates an account that also has the principals of the first account, with its prefix.
pub(crate) fn add_staffed_account(service: &mut Service, name: &str, id: &str) {
    service.must("olga", new_account(name, id));
    for (person, role) in &PRINCIPALS[1..] {
        service.must(&format!("{name}.olga"), new_principal(&format!("{name}.{person}"), &[role]));
    }
}

/// Creates an account whose operators have deleted themselves.
pub(crate) fn add_empty_account(service: &mut Service, name: &str, id: &str) {
    service.must("olga", new_account(name, id));
    for person in ["ben", "olga"] {
        service.must(&format!("{name}.olga"), delete_principal(&format!("{name}.{person}")));
    }
}

pub(crate) fn new_principal(name: &str, roles: &[&str]) -> v1::CreatePrincipalRequest {
    v1::CreatePrincipalRequest { name: name.into(), roles: strings(roles), ..Default::default() }
}

pub(crate) fn delete_principal(name: &str) -> v1::DeletePrincipalRequest {
    v1::DeletePrincipalRequest { name: name.into() }
}

pub(crate) fn add_operator(name: &str, operator: &str) -> v1::AddAccountOperatorRequest {
    v1::AddAccountOperatorRequest { name: name.into(), operator: operator.into() }
}

pub(crate) fn suspend(name: &str) -> v1::SuspendAccountRequest {
    v1::SuspendAccountRequest { name: name.into(), reason: "an incident".into() }
}

pub(crate) fn resume(name: &str) -> v1::ResumeAccountRequest {
    v1::ResumeAccountRequest { name: name.into() }
}

/// A trust of the issuer `k8s`, which the share holders have signed for the further account `id`.
pub(crate) fn signed_trust(
    service: &mut Service,
    id: &str,
    role: &v1::RoleInfo,
    subject: &str,
) -> v1::AddTrustRequest {
    let trust = trust(subject);
    let change = IdentityChange::add_trust(terms(&trust.issuer), &trust, role).in_account(id);
    let approvals = service.approve_identity(&change);
    v1::AddTrustRequest { role: role.name.clone(), trust: Some(trust), approvals }
}

/// A plan that lets a subject take a role without policies.
pub(crate) fn plan_of(role: &str, subject: &str) -> v1::RequestTrustPlanRequest {
    let step = v1::PlannedStep {
        adds_trust: true,
        role: role.into(),
        trusts: vec![trust(subject)],
        ..Default::default()
    };
    v1::RequestTrustPlanRequest { steps: vec![step] }
}

fn new_service() -> Service {
    Service::with_default_settings()
}

/// A domain with the accounts `team` and `shop`.
fn with_teams() -> Service {
    let mut service = new_service();
    add_staffed_account(&mut service, "team", TEAM);
    add_staffed_account(&mut service, "shop", SHOP);
    service
}

fn info_of(role: BuiltInRole) -> &'static v1::RoleInfo {
    built_in_role(role.name()).unwrap().info()
}

/// The first change of the settings, with a threshold of one.
fn set_approvers(names: &[&str]) -> v1::PutAccessSettingsRequest {
    let mut settings = Settings::default().info().clone();
    settings.approvers = strings(names);
    settings.approval_threshold = 1;
    v1::PutAccessSettingsRequest { settings: Some(settings) }
}

fn remove_account(name: &str) -> v1::RemoveAccountRequest {
    v1::RemoveAccountRequest { name: name.into() }
}

/// `ok`, or the name of the exception.
fn outcome(result: CallResult) -> &'static str {
    result.reply.map_or_else(|refusal| refusal.name(), |_| "ok")
}

#[track_caller]
fn assert_refused(result: CallResult, expected: AccountRefusal) {
    assert_eq!(result.reply.unwrap_err(), expected.into());
}

fn parameter<'a>(entry: &'a audit::Entry, name: &str) -> Option<&'a str> {
    conclave_audit::parameters::parameter(entry, name)
}

/// A request of a principal, for [`assert_exclusive`].
struct Call {
    principal: &'static str,
    request: Request,
}

fn call_of(principal: &'static str, request: impl TryInto<Request, Error = Refusal>) -> Call {
    Call { principal, request: request.try_into().unwrap() }
}

/// Decides two requests over the same records. Each would succeed alone, but whichever commits first
/// makes the other conflict.
#[track_caller]
fn assert_exclusive(service: &mut Service, calls: [Call; 2]) {
    let bodies = calls.map(|call| {
        let caller = service.caller(call.principal);
        let plan = service.decide(&caller, &call.request);
        plan.reply.unwrap();
        plan.body
    });
    for first in [0, 1] {
        let mut store = service.store.clone();
        let committed = store.commit(bodies[first].clone(), service.now_ms);
        assert!(matches!(committed, Outcome::Committed(_)), "{committed:?}");
        let late = store.commit(bodies[1 - first].clone(), service.now_ms);
        assert!(matches!(late, Outcome::Conflict { .. }), "after request {first}: {late:?}");
    }
}
