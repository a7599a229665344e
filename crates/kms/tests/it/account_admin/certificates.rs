//! Certificates and tokens belong to the account of their name, with or without a principal.

use std::sync::Arc;

use conclave_kms::Caller;
use conclave_kms::certificates::{CertificateRefusal, find_principal_refusal, read_certificates};
use conclave_pki::Identity;

use super::*;
use crate::certificates::{enrolment, renewal, replacement_request, revoke, token_request};
use crate::common::approvals::{Signer, approval_id};
use crate::common::certificates::{client, identity};

fn present(service: &mut Service, certificate: &Arc<Identity>) -> CallResult {
    service.call_with(certificate, v1::GetCallerIdentityRequest {})
}

/// Each certificate as `NAME STATE`, sorted.
fn inventory(service: &mut Service, viewer: &str, all_accounts: bool) -> Vec<String> {
    let request = v1::ListCertificatesRequest { all_accounts, ..Default::default() };
    let page: v1::ListCertificatesResponse = service.call(viewer, request).response();
    let mut lines: Vec<_> =
        page.certificates.iter().map(|it| format!("{} {}", it.name, it.state)).collect();
    lines.sort();
    lines
}

fn token_of(result: CallResult) -> Arc<Identity> {
    identity(&result.response::<v1::CreateEnrolmentTokenResponse>().chain_pem)
}

/// A token of `team.olga`, with `team.ben` as the second person.
fn approved_token(
    service: &mut Service,
    request: v1::CreateEnrolmentTokenRequest,
) -> Arc<Identity> {
    let creator = client("team.olga");
    let id = approval_id(service.call_with(&creator, request.clone()));
    service.sign_approval(&Signer::new("team.ben"), &id);
    token_of(service.call_with(&creator, request))
}

fn enrol(service: &mut Service, token: &Arc<Identity>) -> Arc<Identity> {
    identity(&service.call_with(token, enrolment()).response::<v1::EnrolClientResponse>().chain_pem)
}

#[test]
fn two_operators_enrol_renew_and_replace_a_service_without_anybody_from_outside() {
    let mut service = with_teams();
    service.enable_new_ca();
    service.choose_enrolment("two-person").reply.unwrap();
    let token = approved_token(&mut service, token_request("team.app"));
    assert_eq!(
        inventory(&mut service, "team.aud", false),
        ["team.app token", "team.ben valid", "team.olga valid"]
    );
    let first = enrol(&mut service, &token);
    let renewed: v1::RenewCertificateResponse = service.call_with(&first, renewal()).response();
    let renewed = identity(&renewed.chain_pem);
    assert_eq!(
        present(&mut service, &renewed).response::<v1::GetCallerIdentityResponse>().account,
        TEAM
    );

    let token = approved_token(&mut service, replacement_request("team.app"));
    // The node's own view of the inventory, which is in the first account, judges the token alike.
    let store = service.store.clone();
    let node = Caller::node("node-1");
    let (all, _) = read_certificates(&mut service.ctx(&store, &node), None).unwrap();
    assert_eq!(all.iter().find(|it| it.serial == token.serial()).unwrap().state, "token");
    let replacement = enrol(&mut service, &token);
    assert_eq!(outcome(present(&mut service, &replacement)), "ok");
    assert_eq!(outcome(present(&mut service, &renewed)), DENIED);
    let store = service.store.clone();
    assert!(find_principal_refusal(&mut service.ctx(&store, &node), &renewed).unwrap().is_some());
    for viewer in ["aud", "shop.aud"] {
        assert_eq!(inventory(&mut service, viewer, false), [""; 0], "{viewer}");
    }
}

#[test]
fn no_token_has_a_name_of_another_account() {
    let mut service = with_teams();
    service.enable_new_ca();
    service.must("shop.olga", delete_principal("shop.ivy"));
    let [team, first] = ["team.olga", "olga"].map(client);
    for name in ["new", "uma", "shop.uma", "shop.ivy", "shop.new"] {
        let lacks = AccountRefusal::LacksPrefix { account: "team".into(), name: name.into() };
        assert_refused(service.call_with(&team, token_request(name)), lacks.clone());
        let denial = service.call_with(&team, replacement_request(name)).reply.unwrap_err();
        assert!(denial.message().ends_with(&lacks.to_string()), "{denial}");
    }
    let reserved = AccountRefusal::PrefixReserved { account: "shop".into() };
    assert_refused(service.call_with(&first, token_request("shop.new")), reserved.clone());
    let denial = service.call_with(&first, replacement_request("shop.uma")).reply.unwrap_err();
    assert!(denial.message().ends_with(&reserved.to_string()), "{denial}");
}

#[test]
fn a_token_that_is_older_than_the_account_of_its_name_ends_and_stays_with_its_creator() {
    let mut service = new_service();
    service.enable_new_ca();
    let token = token_of(service.call_with(&client("olga"), token_request("team.app")));
    let holder = service.holder(&token);
    let late = service.decide(&holder, &enrolment().try_into().unwrap());
    late.reply.unwrap();
    add_staffed_account(&mut service, "team", TEAM);
    assert!(matches!(service.store.commit(late.body, service.now_ms), Outcome::Conflict { .. }));

    let void = CertificateRefusal::TokenVoid("its name now belongs to another account");
    assert_eq!(service.call_with(&token, enrolment()).reply.unwrap_err(), void.into());
    assert_eq!(inventory(&mut service, "team.aud", false), [""; 0]);
    assert_eq!(inventory(&mut service, "aud", false), ["olga valid", "team.app ended-token"]);
}

#[test]
fn a_certificate_without_a_principal_has_no_rights_and_belongs_to_the_account_of_its_name() {
    let mut service = new_service();
    let early = client("team.kim");
    assert_eq!(outcome(present(&mut service, &early)), DENIED);
    let backup = service.store.clone();
    add_staffed_account(&mut service, "team", TEAM);
    let denied = present(&mut service, &early);
    assert_eq!(parameter(&denied.entry, "CallerAccount"), Some(TEAM));
    assert_eq!(outcome(denied), DENIED);
    assert_eq!(inventory(&mut service, "team.aud", false), ["team.kim valid"]);
    assert_eq!(inventory(&mut service, "aud", false), [""; 0]);

    service.must("team.olga", new_principal("team.kim", &[]));
    assert_eq!(outcome(present(&mut service, &early)), "ok");
    service.must("team.olga", delete_principal("team.kim"));
    assert_eq!(outcome(present(&mut service, &early)), DENIED);
    assert_eq!(inventory(&mut service, "team.aud", false), ["team.kim principal-removed"]);

    // A restore that has lost the account does not move its people into the first account.
    service.store = backup;
    service.mark_recovery();
    let operator = client("team.olga");
    assert_eq!(outcome(present(&mut service, &operator)), DENIED);
    service.must("olga", new_account("team", TEAM));
    assert_eq!(outcome(present(&mut service, &operator)), "ok");
}

#[test]
fn a_further_account_revokes_only_its_own_names_and_learns_nothing_of_other_serials() {
    let mut service = with_teams();
    for name in ["uma", "shop.uma"] {
        let certificate = client(name);
        let unseen = service.call("team.olga", revoke(&certificate)).reply.unwrap_err();
        assert_eq!(outcome(present(&mut service, &certificate)), "ok");
        let request = v1::RevokeCertificateRequest { allow_unseen: true, ..revoke(&certificate) };
        assert_eq!(service.call("team.olga", request.clone()).reply.unwrap_err(), unseen);
        assert_eq!(unseen.name(), DENIED);
        // The serial of another name stops nothing under an own name.
        service
            .must("team.olga", v1::RevokeCertificateRequest { name: "team.uma".into(), ..request });
        assert_eq!(outcome(present(&mut service, &certificate)), "ok");
    }
    let of_node = v1::RevokeCertificateRequest {
        kind: "node".into(),
        allow_unseen: true,
        ..revoke(&client("team.n1"))
    };
    assert_eq!(outcome(service.call("team.olga", of_node)), DENIED);
    let all = v1::ListCertificatesRequest { all_accounts: true, ..Default::default() };
    assert_eq!(outcome(service.call("team.olga", all)), DENIED);
}

#[test]
fn the_first_account_finds_and_revokes_the_stolen_certificate_of_another_accounts_operator() {
    let mut service = with_teams();
    let stolen = client("team.olga");
    let request = v1::CreateAccessKeyRequest { nonce: vec![1; 16], for_xks: false };
    let key: v1::CreateAccessKeyResponse = service.call_with(&stolen, request).response();
    assert_eq!(inventory(&mut service, "olga", true), ["team.olga valid"]);

    let revoked = service.call("olga", revoke(&stolen));
    assert_eq!(parameter(&revoked.entry, "Account"), Some(TEAM));
    assert_eq!(
        revoked.response::<v1::RevokeCertificateResponse>().deleted_access_keys,
        [key.access_key_id]
    );
    assert_eq!(outcome(present(&mut service, &stolen)), DENIED);
    assert_eq!(inventory(&mut service, "team.aud", false), ["team.olga revoked"]);
    service.must("team.olga", new_principal("team.new", &[]));
}
