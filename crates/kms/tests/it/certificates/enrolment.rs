//! A token creates one new principal once, and is good for nothing else.

use conclave_kms::access::Settings;

use super::*;
use crate::every_request::every_request;

fn token_request(name: &str) -> v1::CreateEnrolmentTokenRequest {
    let roles = vec!["key-user".to_owned()];
    v1::CreateEnrolmentTokenRequest { name: name.to_owned(), roles, lifetime_seconds: 0 }
}

pub(super) fn new_token(
    service: &mut Service,
    creator: &Arc<Identity>,
    name: &str,
) -> Arc<Identity> {
    let token: v1::CreateEnrolmentTokenResponse =
        service.call_with(creator, token_request(name)).response();
    identity(&token.chain_pem)
}

pub(super) fn enrolment() -> v1::EnrolClientRequest {
    v1::EnrolClientRequest { request_pem: new_request() }
}

#[test]
fn a_token_enrols_one_key_and_does_nothing_else() {
    let (mut service, olga) = (with_ca(), client("olga"));
    let key = service.key("");
    let token = new_token(&mut service, &olga, "billing");
    let rival = new_token(&mut service, &olga, "billing");
    let conflicts = service.decide_early(&token, enrolment());
    let request = enrolment();
    let enrolled: v1::EnrolClientResponse = service.call_with(&token, request.clone()).response();
    let enrolled = identity(&enrolled.chain_pem);
    assert_eq!(enrolled.to_string(), "spiffe://test/client/billing");
    service.call_with(&enrolled, crate::common::encrypt(&key, b"x")).reply.unwrap();
    assert_eq!(service.listed(&token).state, "used-token");

    assert!(conflicts(&mut service));
    assert_denied(service.call_with(&token, enrolment()), "was used already");
    assert_refused(service.call_with(&rival, enrolment()), "needs a new name");
    assert_denied(service.call_with(&enrolled, enrolment()), "not an enrolment token");
    for other in every_request(&key, &key, b"x") {
        let caller = service.holder(&token);
        if other.action() != conclave_kms::Action::EnrolClient {
            assert_denied(service.call_as(&caller, &other), "good only for");
        }
    }

    // The response was lost.
    service.call_with(&token, request.clone()).reply.unwrap();
    service.revoke(&enrolled);
    assert_denied(service.call_with(&token, request), "was used already");
}

#[test]
fn a_token_never_has_a_name_with_a_meaning() {
    let (mut service, olga) = (with_ca(), client("olga"));
    service.call("olga", v1::DeletePrincipalRequest { name: "ivy".to_owned() }).reply.unwrap();
    for name in ["olga", "uma", "ivy", "node-1"] {
        assert_refused(service.call_with(&olga, token_request(name)), "needs a new name");
    }
    assert_denied(service.call_with(&client("uma"), token_request("new")), "CreateEnrolmentToken");
}

#[test]
fn in_a_domain_with_approvers_no_single_operator_enrols() {
    let (mut service, olga) = (with_ca(), client("olga"));
    let mut settings = Settings::default().info().clone();
    (settings.approvers, settings.approval_threshold) = (vec!["aud".into(), "ada".into()], 2);
    service.call("olga", v1::PutAccessSettingsRequest { settings: Some(settings) }).reply.unwrap();
    assert_denied(service.call_with(&olga, token_request("puppet")), "0 of 2 approvals");
}

#[test]
fn a_token_ends_with_its_time_its_creator_and_its_ca() {
    let mut service = with_ca();
    service.set_principal("otto", "operator");
    let (olga, leaked, otto) = (client("olga"), client("olga"), client("otto"));
    let [expiring, revoked, of_leaked, of_otto, of_old_ca] =
        [&olga, &olga, &leaked, &otto, &olga].map(|by| new_token(&mut service, by, "new"));
    service.revoke(&revoked);
    assert_denied(service.call_with(&revoked, enrolment()), "is revoked");
    service.revoke(&leaked);
    assert_denied(service.call_with(&of_leaked, enrolment()), "its creator is revoked");
    service.call("olga", v1::DeletePrincipalRequest { name: "otto".to_owned() }).reply.unwrap();
    assert_denied(service.call_with(&of_otto, enrolment()), "its creator was removed");
    service.enable_new_ca();
    assert_denied(service.call_with(&of_old_ca, enrolment()), "CA was replaced");
    service.now_ms += HOUR_MS;
    assert_denied(service.call_with(&expiring, enrolment()), "has expired");
}
