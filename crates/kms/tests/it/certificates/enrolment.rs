//! A token creates one new principal once, and is good for nothing else.

use super::*;
use crate::every_request::every_request;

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
    service.call("olga", set_approvers(&["aud", "ada"], 2)).reply.unwrap();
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

#[test]
fn a_retry_gets_the_same_token_and_nobody_else_does() {
    let mut service = with_ca();
    let olga = client("olga");
    let caller = service.holder(&olga);
    let request = token_request("shop").try_into().unwrap();
    let attempt = |service: &mut Service, caller: &Caller| -> v1::CreateEnrolmentTokenResponse {
        service.call_as(caller, &request).response()
    };
    let count_open =
        |service: &mut Service| service.inventory().iter().filter(|it| it.state == "token").count();

    let concurrent = service.decide(&caller, &request);
    let first = attempt(&mut service, &caller);
    assert!(matches!(
        service.store.commit(concurrent.body, service.now_ms),
        Outcome::Conflict { .. }
    ));
    service.now_ms += 60_000;
    let second = attempt(&mut service, &caller);
    assert!(second.key_pem == first.key_pem && second.serial == first.serial);
    assert_eq!(count_open(&mut service), 1);

    let request_id = caller.request_id.clone();
    let other_certificate = Caller { request_id, ..service.holder(&client("olga")) };
    assert!(attempt(&mut service, &other_certificate).key_pem != first.key_pem);
    service.now_ms += 15 * 60_000;
    assert!(attempt(&mut service, &caller).key_pem != first.key_pem);
    service.call_with(&identity(&second.chain_pem), enrolment()).reply.unwrap();
    assert_eq!(count_open(&mut service), 0, "the name is taken");
}

#[test]
fn the_listings_tell_who_has_enrolled_whom() {
    let mut service = with_ca();
    let olga = client("olga");
    let token = new_token(&mut service, &olga, "shop");
    let listed = service.listed(&token).token.unwrap();
    let creator = listed.enrolment.clone().unwrap().creator.unwrap();
    assert_eq!(listed.roles, ["key-user"]);
    assert!(creator.principal == "olga" && creator.certificate_serial == olga.serial());

    let enrolled: v1::EnrolClientResponse = service.call_with(&token, enrolment()).response();
    service.call("olga", set_roles("shop", &["auditor"])).reply.unwrap();
    let mut certificate = identity(&enrolled.chain_pem);
    let own: v1::GetCallerIdentityResponse = service.present(&certificate).response();
    assert_eq!(own.principal.unwrap().enrolment, listed.enrolment);

    // The family forgets the token.
    let mut of_root = client("uma");
    for _ in 0..40 {
        service.now_ms += HOUR_MS / 2;
        certificate = service.renew(&certificate);
        of_root = service.renew(&of_root);
    }
    assert!(service.inventory().iter().all(|it| it.token.is_none()));
    assert!(service.listed(&certificate).descends_from_token);
    assert!(!service.listed(&of_root).descends_from_token);
}
