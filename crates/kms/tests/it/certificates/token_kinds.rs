//! Tokens for several machines, for the first operators of an account, and for a successor.

use conclave_crypto::sha256;
use conclave_kms::access::TokenKind;
use conclave_kms::certificates::comes_from_token;
use conclave_pki::issuing::RenewalRequest;

use super::*;
use crate::account_admin::{
    TEAM, add_staffed_account, delete_principal, new_account, resume, suspend,
};
use crate::common::approvals::{Signer, approval_id};

pub(super) fn with_kinds() -> Service {
    let mut service = with_ca();
    add_staffed_account(&mut service, "team", TEAM);
    let terms = service.terms_with_tokens(
        &["aud", "olga", "team.ben", "team.olga", "uma"],
        &TokenKind::ALL.map(TokenKind::name),
    );
    service.must("olga", terms);
    service.now_ms += 1_000;
    service
}

pub(super) fn new_key() -> (v1::EnrolClientRequest, Vec<u8>) {
    let request = enrolment();
    let fingerprint = sha256(&[&RenewalRequest::parse(&request.request_pem).unwrap().public_key()]);
    (request, fingerprint.to_vec())
}

fn machines(name: &str, machines: u32, extend: bool) -> v1::CreateEnrolmentTokenRequest {
    v1::CreateEnrolmentTokenRequest { machines, extend, ..token_request(name) }
}

pub(super) fn person(name: &str, key: &[u8], successor: bool) -> v1::CreateEnrolmentTokenRequest {
    v1::CreateEnrolmentTokenRequest {
        roles: vec!["operator".into()],
        person_key_sha256: key.into(),
        successor,
        ..token_request(name)
    }
}

pub(super) fn shop(keys: [&[u8]; 2]) -> v1::CreateAccountRequest {
    v1::CreateAccountRequest {
        operator_keys_sha256: keys.map(Vec::from).into(),
        ..new_account("shop", "")
    }
}

pub(super) fn confirm(
    service: &mut Service,
    [requester, approver]: [&str; 2],
    id: &str,
    keys: &[u8],
) -> CallResult {
    let signer = Signer::new(approver);
    let signed = signer.sign(&service.show_approval(requester, id).unwrap());
    service.call_with(
        &signer.certificate,
        v1::ApproveRequest { person_key_sha256: keys.into(), ..signed },
    )
}

#[track_caller]
pub(super) fn token_of(result: CallResult) -> Arc<Identity> {
    identity(&result.response::<v1::CreateEnrolmentTokenResponse>().chain_pem)
}

#[track_caller]
fn team_token(
    service: &mut Service,
    approver: &str,
    request: v1::CreateEnrolmentTokenRequest,
) -> Arc<Identity> {
    let creator = client("team.olga");
    let id = approval_id(service.call_with(&creator, request.clone()));
    confirm(service, ["team.olga", approver], &id, &request.person_key_sha256).reply.unwrap();
    token_of(service.call_with(&creator, request))
}

#[track_caller]
pub(super) fn enrol(
    service: &mut Service,
    token: &Arc<Identity>,
    key: &v1::EnrolClientRequest,
) -> Arc<Identity> {
    identity(&service.call_with(token, key.clone()).response::<v1::EnrolClientResponse>().chain_pem)
}

pub(super) fn principal(service: &mut Service, certificate: &Arc<Identity>) -> v1::PrincipalInfo {
    service.present(certificate).response::<v1::GetCallerIdentityResponse>().principal.unwrap()
}

#[test]
fn each_kind_is_off_unless_the_signed_terms_name_it() {
    let mut service = with_kinds();
    let token = team_token(&mut service, "team.ben", machines("team.web", 2, false));
    let keeping = service.terms_with_people(&[]);
    service.must("olga", keeping);
    enrol(&mut service, &token, &enrolment());
    let ending = service.terms_with_tokens(&[], &["none"]);
    service.must("olga", ending);
    assert_denied(service.call_with(&token, enrolment()), "no longer allow its kind");
    let smuggled = v1::EnableIssuingCaRequest {
        tokens: vec!["machines".into()],
        ..service.terms_with_people(&[])
    };
    assert_denied(service.call("olga", smuggled), "approval");
    assert_denied(
        service.call_with(&client("team.olga"), machines("team.uma", 2, true)),
        "no tokens for machines",
    );
    assert_denied(
        service.call_with(&client("team.olga"), person("team.cy", &[1; 32], true)),
        "no tokens for successors",
    );
    assert_denied(
        service.call_with(&client("olga"), shop([&[1; 32], &[2; 32]])),
        "no tokens for first-operators",
    );
}

#[test]
fn a_token_enrols_exactly_its_number_of_machines() {
    let replacing =
        v1::CreateEnrolmentTokenRequest { replace: true, ..machines("team.uma", 3, false) };
    for request in [machines("team.web", 3, false), machines("team.uma", 3, true), replacing] {
        let mut service = with_kinds();
        let older = service.seen("team.uma");
        let token = team_token(&mut service, "team.ben", request.clone());
        let keys = [(); 3].map(|()| enrolment());
        let mut enrolled = Vec::new();
        for key in &keys {
            let conflicts = service.decide_early(&token, enrolment());
            enrolled.push(enrol(&mut service, &token, key));
            assert!(conflicts(&mut service));
            enrolled.push(enrol(&mut service, &token, &keys[0]));
        }
        assert_denied(service.call_with(&token, enrolment()), "all its machines");
        assert!(
            enrolled
                .iter()
                .all(|it| service.works(it) && comes_from_token(token.lineage(), it.lineage()))
        );
        assert_eq!(service.works(&older), !request.replace);

        service.revoke(&enrolled[0]);
        assert_eq!(
            Vec::from_iter(enrolled.iter().map(|it| service.works(it))),
            [false, false, true, false, true, false]
        );
        assert_denied(service.call_with(&token, keys[0].clone()), "used already");
        assert_eq!(
            service.revoke(&token).machine_serials,
            [0, 2, 4].map(|at| enrolled[at].serial())
        );
        assert!(service.works(&enrolled[2]));
    }
}

#[test]
fn the_first_serial_of_a_machine_stops_it_alone_after_many_renewals() {
    let mut service = with_kinds();
    let token = team_token(&mut service, "team.ben", machines("team.web", 2, false));
    let first = [(); 2].map(|()| enrol(&mut service, &token, &enrolment()));
    let mut present = first.clone();
    for _ in 0..40 {
        service.now_ms += HOUR_MS / 2;
        present = present.map(|it| service.renew(&it));
    }
    service.revoke(&first[0]);
    assert_eq!(present.map(|it| service.works(&it)), [false, true]);
}

#[test]
fn machines_never_become_a_person_or_join_an_operator() {
    let mut service = with_kinds();
    let operator = client("team.olga");
    let of_operator = v1::CreateEnrolmentTokenRequest {
        roles: vec!["operator".into()],
        ..machines("team.new", 1, false)
    };
    assert!(Request::try_from(of_operator).is_err());
    assert_denied(service.call_with(&operator, machines("team.uma", 1, false)), "omit --role");
    assert_denied(service.call_with(&operator, machines("team.ben", 1, true)), "a marked person");
    service.must("team.olga", set_roles("team.ada", &["operator"]));
    assert_denied(service.call_with(&operator, machines("team.ada", 1, true)), "it is an operator");
    assert_denied(
        service.call_with(&client("olga"), machines("uma", 1, true)),
        "it is a marked person",
    );

    let token = team_token(&mut service, "team.ben", machines("team.uma", 3, true));
    let machine = enrol(&mut service, &token, &enrolment());
    let by = principal(&mut service, &machine).enrolment.unwrap().extended_by;
    assert!(by.iter().map(|it| &it.principal).eq(["team.olga", "team.ben"]));
    assert_denied(
        service.call_with(&operator, set_mark("team.uma", true)),
        "only the share holders",
    );
    service.must("olga", suspend("team"));
    assert_denied(service.call_with(&token, enrolment()), "suspended");
    service.must("olga", resume("team"));
    service.must("team.olga", set_roles("team.uma", &["auditor"]));
    assert_denied(service.call_with(&token, enrolment()), "have changed");
}

#[test]
fn no_later_request_makes_machines_operators_or_approvers() {
    for (name, extend) in [("web", false), ("ivy", true)] {
        let mut service = with_kinds();
        service.must("olga", set_roles("ivy", &["key-user"]));
        let (creator, request) = (client("olga"), machines(name, 2, extend));
        let id = approval_id(service.call_with(&creator, request.clone()));
        confirm(&mut service, ["olga", "aud"], &id, &[]).reply.unwrap();
        let token = token_of(service.call_with(&creator, request));
        let machine = enrol(&mut service, &token, &enrolment());

        assert_refused(
            service.call("olga", set_roles(name, &["operator"])),
            "cannot be an operator",
        );
        let mut settings: v1::GetAccessSettingsResponse =
            service.call("olga", v1::GetAccessSettingsRequest {}).response();
        let info = settings.settings.as_mut().unwrap();
        (info.approvers, info.approval_threshold) = (vec![name.into()], 1);
        let mut put = v1::PutAccessSettingsRequest { settings: settings.settings };
        assert_refused(service.call("olga", put.clone()), "cannot be an approver");
        put.settings.as_mut().unwrap().approvers = vec!["aud".into(), "uma".into()];
        put.settings.as_mut().unwrap().approval_threshold = 2;
        service.must("olga", put);
        let (role, reason) = ("operator".to_owned(), "an incident".to_owned());
        let request = v1::RequestRoleRequest { role, duration_seconds: 60, reason };
        assert_denied(service.call_with(&machine, request), "cannot be an operator");
        service.must("olga", set_roles(name, &["key-user", "auditor"]));
    }
}

#[test]
fn the_first_account_enrols_operators_only_with_a_new_account() {
    let mut service = with_kinds();
    let creator = client("olga");
    let [(olga, olga_key), (ben, ben_key)] = [new_key(), new_key()];
    assert!(Request::try_from(shop([&olga_key, &olga_key])).is_err());
    let id = approval_id(service.call_with(&creator, shop([&olga_key, &ben_key])));
    assert_refused(
        confirm(&mut service, ["olga", "aud"], &id, &olga_key),
        "not for exactly the keys",
    );
    confirm(&mut service, ["olga", "aud"], &id, &[&*ben_key, &*olga_key].concat()).reply.unwrap();
    service.call_with(&creator, shop([&olga_key, &ben_key])).reply.unwrap();

    service.now_ms += DAY_MS;
    let fetch = |service: &mut Service, name, key: &[u8]| {
        service.call_with(&creator, person(name, key, false))
    };
    let token = token_of(fetch(&mut service, "shop.olga", &olga_key));
    assert_denied(service.call_with(&token, ben.clone()), "bound to another key");
    let enrolled = enrol(&mut service, &token, &olga);
    let own = principal(&mut service, &enrolled);
    assert!(own.marked && own.roles == ["operator"]);

    let token = token_of(fetch(&mut service, "shop.ben", &ben_key));
    assert_eq!(service.listed(&token).state, "token");
    service.call_with(&enrolled, revoke(&token)).reply.unwrap();
    assert_denied(service.call_with(&token, ben), "revoked");
    for (name, key) in [
        ("shop.olga", &olga_key),
        ("shop.ben", &ben_key),
        ("shop.ben", &olga_key),
        ("shop.cy", &ben_key),
        ("team.ben", &ben_key),
    ] {
        assert_denied(fetch(&mut service, name, key), "Nobody is asked");
    }
}

#[test]
fn the_approvers_of_the_domain_agree_to_first_operators() {
    let mut service = with_kinds();
    let mut settings = service
        .call("aud", v1::GetAccessSettingsRequest {})
        .response::<v1::GetAccessSettingsResponse>()
        .settings
        .unwrap();
    (settings.approvers, settings.approval_threshold) = (vec!["uma".into()], 1);
    service.must("olga", v1::PutAccessSettingsRequest { settings: Some(settings) });
    let operators = Vec::from_iter((0..8).map(|it| format!("shop.p{it}")));
    let (requests, keys): (Vec<_>, Vec<_>) = (0..8).map(|_| new_key()).unzip();
    let request = v1::CreateAccountRequest {
        operators,
        operator_keys_sha256: keys.clone(),
        ..new_account("shop", "")
    };
    for approver in ["aud", "uma"] {
        let id = approval_id(service.call_with(&client("olga"), request.clone()));
        confirm(&mut service, ["olga", approver], &id, &keys.concat()).reply.unwrap();
    }
    service.call_with(&client("olga"), request).reply.unwrap();
    let token = token_of(service.call_with(&client("olga"), person("shop.p7", &keys[7], false)));
    enrol(&mut service, &token, &requests[7]);
}

#[test]
fn the_second_person_of_a_successor_sees_who_has_removed_the_others() {
    for action in ["RevokeCertificate", "SetPrincipalMark", "DeletePrincipal"] {
        let mut service = with_kinds();
        let laptop = service.seen("team.ben");
        let (key, fingerprint) = new_key();
        let request = person("team.cy", &fingerprint, true);
        assert_denied(
            service.call_with(&client("team.olga"), request.clone()),
            "team.ben is a marked person with a valid",
        );
        match action {
            "RevokeCertificate" => service.call("team.olga", revoke(&laptop)),
            "SetPrincipalMark" => service.call("team.olga", set_mark("team.ben", false)),
            _ => service.call("team.olga", delete_principal("team.ben")),
        }
        .reply
        .unwrap();
        let id = approval_id(service.call_with(&client("team.olga"), request.clone()));
        let listed: v1::ListApprovalsResponse =
            service.call("olga", v1::ListApprovalsRequest::default()).response();
        let shown: serde_json::Value = listed.requests[0].documents[0].parse().unwrap();
        assert_eq!(
            ["person", "action", "caller"].map(|it| shown["departures"][0][it].clone()),
            ["team.ben", action, "team.olga"]
        );
        for unfit in ["aud", "ada", "team.ada", "team.olga"] {
            assert!(
                confirm(&mut service, ["team.olga", unfit], &id, &fingerprint).reply.is_err(),
                "{unfit}"
            );
        }

        let token = team_token(&mut service, "olga", request);
        let (other_key, other_fingerprint) = new_key();
        let other = team_token(&mut service, "olga", person("team.di", &other_fingerprint, true));
        let conflicts = service.decide_early(&other, other_key.clone());
        let successor = enrol(&mut service, &token, &key);
        assert!(principal(&mut service, &successor).marked && conflicts(&mut service));
        assert_denied(service.call_with(&other, other_key), "no longer the last person");
    }
}

#[test]
fn nobody_outside_a_team_asks_for_its_successor_or_approves_its_other_tokens() {
    let mut service = with_kinds();
    for name in ["cy", "team.cy"] {
        assert_denied(
            service.call_with(&client("olga"), person(name, &[1; 32], true)),
            "Nobody is asked",
        );
    }
    let id =
        approval_id(service.call_with(&client("team.olga"), person("team.cy", &[1; 32], false)));
    assert!(service.show_approval("olga", &id).is_none());
    assert!(confirm(&mut service, ["team.olga", "olga"], &id, &[1; 32]).reply.is_err());
}

#[test]
fn an_approver_who_is_no_operator_is_not_the_second_person_of_a_successor() {
    let mut service = with_kinds();
    let read: v1::GetAccessSettingsResponse =
        service.call("aud", v1::GetAccessSettingsRequest {}).response();
    let mut settings = read.settings.unwrap();
    (settings.approvers, settings.approval_threshold) = (vec!["aud".into()], 1);
    service.must("olga", v1::PutAccessSettingsRequest { settings: Some(settings) });
    service.must("team.olga", delete_principal("team.ben"));
    let (creator, request) = (client("team.olga"), person("team.cy", &[1; 32], true));
    let id = approval_id(service.call_with(&creator, request.clone()));
    confirm(&mut service, ["team.olga", "aud"], &id, &[1; 32]).reply.unwrap();
    assert_denied(
        service.call_with(&creator, request.clone()),
        "needs a second person. A marked operator of the first account can run",
    );
    confirm(&mut service, ["team.olga", "olga"], &id, &[1; 32]).reply.unwrap();
    service.call_with(&creator, request).reply.unwrap();
}
