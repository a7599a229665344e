//! The suspension of a principal. `credentials/` has its effect on each kind of credential.

use conclave_proto::RefusalCause;

use super::*;
use crate::common::approvals::{Signer, approval_id};
use crate::common::encrypt;

pub(crate) fn suspend(name: &str) -> v1::SuspendPrincipalRequest {
    v1::SuspendPrincipalRequest { name: name.to_owned(), reason: "an incident".to_owned() }
}

pub(crate) fn resume(name: &str) -> v1::ResumePrincipalRequest {
    v1::ResumePrincipalRequest { name: name.to_owned() }
}

fn lend_role(service: &mut Service, name: &str, role: &str) {
    service.now_ms += 1;
    let until_ms = service.now_ms + 60_000;
    let lent = Request::role_from_operators(role.into(), "why".into(), until_ms, "1".into());
    let caller = service.caller(name);
    service.call_as(&caller, &lent.unwrap()).reply.unwrap();
}

#[test]
fn a_suspension_stops_roles_and_grants_until_its_end() {
    let mut service = Service::new();
    let key = service.key("");
    let (key_id, grantee_principal) = (key.clone(), user("aud"));
    let operations = strings(&["Encrypt"]);
    service.must(
        "ada",
        v1::CreateGrantRequest { key_id, grantee_principal, operations, ..Default::default() },
    );
    for name in ["uma", "aud"] {
        let (caller, request) = (service.caller(name), encrypt(&key, b"a").try_into().unwrap());
        let stale = service.decide(&caller, &request);
        let suspended_ms = service.now_ms;
        service.must("olga", suspend(name));
        let outcome = service.store.commit(stale.body, service.now_ms);
        assert!(matches!(outcome, conclave_store::Outcome::Conflict { .. }));

        service.now_ms += 1_000;
        service.must("olga", suspend(name));
        service.must(
            "olga",
            v1::SetPrincipalTagsRequest {
                name: name.into(),
                tags: [("a".into(), "b".into())].into(),
            },
        );
        let refusal = service.call(name, encrypt(&key, b"a")).reply.unwrap_err();
        assert_eq!(
            (refusal.name(), refusal.cause()),
            (DENIED, Some(RefusalCause::PrincipalSuspended))
        );
        let v1::GetCallerIdentityResponse { principal, .. } =
            service.call(name, v1::GetCallerIdentityRequest {}).response();
        assert_eq!(principal.unwrap().suspended_ms, suspended_ms);

        let resumed: v1::ResumePrincipalResponse = service.call("olga", resume(name)).response();
        assert_eq!(resumed.suspended_ms, suspended_ms);
        service.must(name, encrypt(&key, b"a"));
    }
}

#[test]
fn nobody_suspends_or_resumes_themselves() {
    let mut service = Service::new();
    service.add_principal("otto", &["operator"]);
    assert_eq!(service.outcome("olga", suspend("olga")), DENIED);
    service.must("otto", suspend("olga"));
    assert_eq!(service.outcome("olga", resume("olga")), DENIED);
    assert_eq!(service.outcome("olga", suspend("otto")), DENIED);
}

#[test]
fn only_the_operator_of_the_share_holders_overrides_a_suspension_and_no_thief_renews_it() {
    let mut service = Service::new();
    service.add_principal("thief", &["operator"]);
    service.must("thief", suspend("olga"));
    lend_role(&mut service, "olga", "auditor");
    assert_eq!(service.outcome("olga", resume("olga")), DENIED);
    assert_eq!(service.outcome("olga", v1::ListPrincipalsRequest::default()), DENIED);

    lend_role(&mut service, "olga", "operator");
    assert_eq!(service.outcome("thief", suspend("olga")), DENIED);
    lend_role(&mut service, "aud", "operator");
    service.must("olga", suspend("aud"));
    assert_eq!(service.outcome("aud", v1::ListPrincipalsRequest::default()), DENIED);
    service.must("olga", suspend("thief"));
    service.must("olga", resume("olga"));
    service.now_ms += 60_000;
    service.must("olga", v1::ListPrincipalsRequest::default());
}

#[test]
fn resuming_revives_no_approval_of_the_approver_or_for_the_requester() {
    for suspended in ["aud", "uma"] {
        let mut service = Service::new();
        let key = service.key("");
        let unapproved = json!({ "NumericLessThan": { "conclave:Approvals": 1 } });
        service.must("ada", key_policy(&key, "Deny", "kms:Encrypt", unapproved));
        service.must(
            "olga",
            settings(|it| (it.approvers, it.approval_threshold) = (strings(&["aud"]), 1)),
        );
        let id = approval_id(service.call("uma", encrypt(&key, b"a")));
        service.sign_approval(&Signer::new("aud"), &id);
        service.must("olga", suspend(suspended));
        service.must("olga", resume(suspended));

        let id = approval_id(service.call("uma", encrypt(&key, b"a")));
        service.sign_approval(&Signer::new("aud"), &id);
        service.must("uma", encrypt(&key, b"a"));
    }
}
