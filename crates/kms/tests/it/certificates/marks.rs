//! Under terms that name people, only marked principals count. `lone_person` searches for a way round.

use conclave_crypto::sha256;
use conclave_kms::MarkRefusal;
use conclave_kms::access::mark_action;
use conclave_pki::issuing::RenewalRequest;
use conclave_proto::record;
use prost::Message;

use super::*;
use crate::account_admin::{TEAM, add_operator, new_account};
use crate::common::approvals::{Signer, approval_id};

/// The operator olga, the auditor aud and the key user uma have marks. The administrator ada has none.
fn with_people() -> Service {
    let mut service = with_ca();
    service.must("olga", set_approvers(&[], 0));
    let terms = service.terms_with_people(&["aud", "olga", "uma"]);
    service.must("olga", terms);
    service.now_ms += 1_000;
    service
}

fn ask(
    service: &mut Service,
    name: &str,
    request: impl TryInto<Request, Error = Refusal>,
) -> CallResult {
    service.call_with(&client(name), request)
}

/// Sends a request as olga, and repeats it after the approval of aud.
#[track_caller]
fn send_together(
    service: &mut Service,
    request: impl TryInto<Request, Error = Refusal> + Clone,
) -> CallResult {
    let id = approval_id(ask(service, "olga", request.clone()));
    service.sign_approval(&Signer::new("aud"), &id);
    ask(service, "olga", request)
}

#[track_caller]
fn token_of(result: CallResult) -> Arc<Identity> {
    identity(&result.response::<v1::CreateEnrolmentTokenResponse>().chain_pem)
}

fn is_marked(service: &mut Service, name: &str) -> bool {
    let own: v1::GetCallerIdentityResponse =
        service.call(name, v1::GetCallerIdentityRequest {}).response();
    own.principal.unwrap().marked
}

fn mark_with_shares(service: &mut Service, name: &str) -> v1::SetPrincipalMarkRequest {
    service.now_ms += 1_000;
    v1::SetPrincipalMarkRequest {
        approvals: service.operator_approvals(&mark_action(name)),
        ..set_mark(name, true)
    }
}

#[test]
fn nothing_changes_until_the_share_holders_sign_the_people() {
    let mut service = with_ca();
    service.choose_enrolment("two-person").reply.unwrap();
    let signed = service.terms_with_people(&["aud", "olga"]);
    for people in [Vec::new(), vec!["ada".to_owned(), "olga".to_owned()]] {
        assert_denied(
            service.call("olga", v1::EnableIssuingCaRequest { people, ..signed.clone() }),
            "approvals of k operators",
        );
    }
    for few in [&["olga"][..], &["ada", "aud"]] {
        let terms = service.terms_with_people(few);
        assert_eq!(
            service.call("olga", terms).reply.unwrap_err(),
            MarkRefusal::TooFewPeople.into()
        );
    }
    let by_shares = mark_with_shares(&mut service, "ada");
    assert_eq!(service.call("olga", by_shares).reply.unwrap_err(), MarkRefusal::NotInTerms.into());
    service.must("olga", new_account("team", TEAM));
    assert!(!is_marked(&mut service, "team.olga") && !is_marked(&mut service, "olga"));
    let id = approval_id(ask(&mut service, "olga", token_request("shop")));
    service.sign_approval(&Signer::new("ada"), &id);
    let token = token_of(ask(&mut service, "olga", token_request("shop")));

    // The switch also reaches the tokens that are open.
    service.must("olga", signed);
    assert_denied(service.call_with(&token, enrolment()), "no longer counts");
}

#[test]
fn no_role_implies_the_mark_for_the_second_person_or_the_first() {
    let mut service = with_people();
    service.must("olga", set_roles("ada", &["operator", "key-administrator"]));
    let id = approval_id(ask(&mut service, "olga", token_request("shop")));
    let open = service.show_approval("aud", &id).unwrap();
    let ada = Signer::new("ada");
    assert_denied(service.call_with(&ada.certificate, ada.sign(&open)), "lacks the mark");
    assert_denied(ask(&mut service, "ada", token_request("shop")), "counts as the first");
    let token = token_of(send_together(&mut service, token_request("shop")));

    let before = service.store.clone();
    for name in ["aud", "olga"] {
        service.store = before.clone();
        let conflicts = service.decide_early(&token, enrolment());
        service.must("ada", set_mark(name, false));
        assert!(conflicts(&mut service));
        assert_denied(service.call_with(&token, enrolment()), "suspended");
    }
}

#[test]
fn the_token_of_a_person_enrols_only_the_key_that_the_second_person_has_confirmed() {
    let mut service = with_people();
    let own = enrolment();
    let fingerprint = sha256(&[&RenewalRequest::parse(&own.request_pem).unwrap().public_key()]);
    let request = v1::CreateEnrolmentTokenRequest {
        person_key_sha256: fingerprint.to_vec(),
        ..token_request("cy")
    };
    let id = approval_id(ask(&mut service, "olga", request.clone()));
    let aud = Signer::new("aud");
    let signed = aud.sign(&service.show_approval("aud", &id).unwrap());
    for (person_key_sha256, expected) in [
        (Vec::new(), Some(MarkRefusal::FingerprintMissing)),
        (vec![7; 32], Some(MarkRefusal::OtherFingerprint)),
        (fingerprint.to_vec(), None),
    ] {
        let approved = service.call_with(
            &aud.certificate,
            v1::ApproveRequest { person_key_sha256, ..signed.clone() },
        );
        assert_eq!(approved.reply.err(), expected.map(Refusal::from));
    }
    let token = token_of(ask(&mut service, "olga", request));
    assert_denied(service.call_with(&token, enrolment()), "bound to another key");
    service.call_with(&token, own).reply.unwrap();
    assert!(is_marked(&mut service, "cy"));
    assert_denied(ask(&mut service, "olga", replacement_request("cy")), "it is a marked person");

    // Two people can give the mark back, unless an unbound token has come in between.
    service.must("olga", set_mark("cy", false));
    let replacement = token_of(send_together(&mut service, replacement_request("cy")));
    send_together(&mut service, set_mark("cy", true)).reply.unwrap();
    assert_denied(service.call_with(&replacement, enrolment()), "has got the mark");
    service.must("olga", set_mark("cy", false));
    let early = mark_with_shares(&mut service, "cy");
    service.now_ms += 1_000;
    service.call_with(&replacement, enrolment()).reply.unwrap();
    assert_denied(ask(&mut service, "olga", set_mark("cy", true)), "only the share holders");
    assert_denied(service.call("olga", early), "approve again");
}

#[test]
fn only_share_holders_mark_a_principal_whose_credential_another_may_hold() {
    let mut service = with_people();
    let token = token_of(send_together(&mut service, token_request("shop")));
    service.call_with(&token, enrolment()).reply.unwrap();
    // ada is older than the marks.
    for name in ["shop", "ada"] {
        assert_denied(ask(&mut service, "olga", set_mark(name, true)), "only the share holders");
        let signed = mark_with_shares(&mut service, name);
        service.must("olga", signed.clone());
        assert!(is_marked(&mut service, name));
        service.must("olga", set_mark(name, false));
        assert_denied(service.call("olga", signed), "approve again");
    }
}

#[test]
fn the_rule_outlives_other_terms_and_the_ca_and_share_holders_restore_a_second_person() {
    let mut service = with_people();
    service.choose_enrolment("one-person").reply.unwrap();
    service.must("olga", v1::RetireIssuingCaRequest {});
    service.must("olga", set_mark("aud", false));
    service.add_principal("cy", &["operator"]);
    let id = approval_id(ask(&mut service, "olga", set_mark("cy", true)));
    for name in ["cy", "ada", "aud"] {
        assert_eq!(service.show_approval(name, &id), None);
    }
    let signed = mark_with_shares(&mut service, "aud");
    service.must("olga", signed);
    send_together(&mut service, set_mark("cy", true)).reply.unwrap();
    assert!(is_marked(&mut service, "cy"));
}

#[test]
fn two_people_give_a_team_marked_operators_who_then_work_alone() {
    let mut service = with_people();
    send_together(&mut service, new_account("team", TEAM)).reply.unwrap();
    send_together(&mut service, add_operator("team", "team.cy")).reply.unwrap();
    let id = approval_id(ask(&mut service, "team.olga", token_request("team.app")));
    assert_eq!(service.show_approval("aud", &id), None);
    service.sign_approval(&Signer::new("team.cy"), &id);
    ask(&mut service, "team.olga", token_request("team.app")).reply.unwrap();
    assert_eq!(
        service.call("olga", set_mark("team.cy", false)).reply.unwrap_err().name(),
        "NotFoundException"
    );
}

#[test]
fn approvers_have_marks_and_a_requester_without_one_needs_two_of_them() {
    let mut service = with_ca();
    service.must("olga", set_approvers(&["ada", "aud"], 1));
    let terms = service.terms_with_people(&["aud", "olga"]);
    assert_refused(service.call("olga", terms), "ada would be an approver without the mark");
    let terms = service.terms_with_people(&["ada", "aud", "olga"]);
    service.must("olga", terms);
    let request = v1::RequestRoleRequest {
        role: "auditor".to_owned(),
        duration_seconds: 60,
        reason: "an emergency".to_owned(),
    };
    send_together(&mut service, request.clone()).reply.unwrap();
    for (count, approver) in ["ada", "aud"].into_iter().enumerate() {
        let denial = ask(&mut service, "uma", request.clone());
        assert!(denial.entry.reason.contains(&format!("has {count} of 2 approvals")));
        service.sign_approval(&Signer::new(approver), &approval_id(denial));
    }
    ask(&mut service, "uma", request).reply.unwrap();
}

#[test]
fn golden_marks() {
    let approval =
        |action| seal::Approval { action: Some(action), ..Default::default() }.encode_to_vec();
    let terms = seal::EnableIssuingCa { people: vec!["a".to_owned()], ..Default::default() };
    let enrolment = Some(record::Enrolment { is_bound: true, ..Default::default() });
    let encoded = [
        approval(enable_ca_action(terms)),
        approval(mark_action("a")),
        record::Principal { enrolment, marked: true, mark_changed_ms: 2, ..Default::default() }
            .encode_to_vec(),
        record::EnrolmentTerms { person_key_sha256: vec![3], ..Default::default() }.encode_to_vec(),
        record::IssuingCa { marks_since_ms: 4, ..Default::default() }.encode_to_vec(),
    ];
    assert_eq!(
        encoded.map(hex::encode),
        ["a208032a0161", "aa08030a0161", "5a02180170017802", "520103", "4804"]
    );
}

#[test]
fn nobody_is_asked_if_a_requester_without_a_mark_cannot_get_two_approvers() {
    let request = v1::RequestRoleRequest {
        role: "auditor".into(),
        duration_seconds: 60,
        reason: "why".into(),
    };
    for (approvers, advice) in
        [(&["aud"][..], "counts as the first"), (&["aud", "olga", "uma"], "has 0 of 2 approvals")]
    {
        let mut service = with_ca();
        service.must("olga", set_approvers(approvers, 1));
        let terms = service.terms_with_people(&["aud", "olga", "uma"]);
        service.must("olga", terms);
        assert_denied(ask(&mut service, "ada", request.clone()), advice);
    }
}

#[test]
fn giving_a_mark_does_not_end_another_approval_to_give_it() {
    let mut service = with_people();
    service.must("olga", set_roles("uma", &["operator"]));
    service.add_principal("cy", &[]);
    let id = approval_id(ask(&mut service, "uma", set_mark("cy", true)));
    service.sign_approval(&Signer::new("aud"), &id);
    send_together(&mut service, set_mark("cy", true)).reply.unwrap();
    ask(&mut service, "uma", set_mark("cy", true)).reply.unwrap();
}
