//! Two marked people bind the name of a marked colleague to a new key.

use std::time::{Duration, UNIX_EPOCH};

use conclave_audit::accounts::AccountView;
use conclave_kms::MarkRefusal;
use conclave_kms::access::mark_action;

use super::token_kinds::{confirm, enrol, new_key, person, principal, shop, token_of, with_kinds};
use super::*;
use crate::account_admin::{TEAM, delete_principal, resume, suspend};
use crate::common::approvals::{Signer, approval_id};
use crate::common::{ACCOUNT, encrypt};

fn replacing(name: &str, role: &str, key: &[u8]) -> v1::CreateEnrolmentTokenRequest {
    v1::CreateEnrolmentTokenRequest {
        roles: vec![role.to_owned()],
        person_key_sha256: key.into(),
        ..replacement_request(name)
    }
}

/// A certificate of the root that begins now.
fn present_signer(service: &Service, name: &str) -> Signer {
    let now = UNIX_EPOCH + Duration::from_millis(service.now_ms);
    let issued = ROOT.issue_client(&name.parse().unwrap(), 365, now).unwrap();
    Signer::from_pem(&issued.certificate_pem, issued.key_pem.expose())
}

/// The token that the first of `people` creates, and the second approves.
#[track_caller]
fn token_by(
    service: &mut Service,
    people: [&str; 2],
    request: v1::CreateEnrolmentTokenRequest,
) -> Arc<Identity> {
    let [creator, second] = people.map(|name| present_signer(service, name));
    let id = approval_id(service.call_with(&creator.certificate, request.clone()));
    let signed = second.sign(&service.show_approval(people[1], &id).unwrap());
    let person_key_sha256 = request.person_key_sha256.clone();
    let approval = v1::ApproveRequest { person_key_sha256, ..signed };
    service.call_with(&second.certificate, approval).reply.unwrap();
    token_of(service.call_with(&creator.certificate, request))
}

/// A token of olga and aud for uma, with the enrolment of her new key.
#[track_caller]
fn token_for_uma(service: &mut Service, role: &str) -> (Arc<Identity>, v1::EnrolClientRequest) {
    let (key, fingerprint) = new_key();
    (token_by(service, ["olga", "aud"], replacing("uma", role, &fingerprint)), key)
}

#[test]
fn a_person_returns_after_500_days_with_her_mark_her_roles_and_her_grants() {
    let mut service = with_kinds();
    service.must("olga", set_roles("uma", &["operator"]));
    let key_id = service.key("");
    let grant = v1::CreateGrantRequest {
        key_id: key_id.clone(),
        grantee_principal: "uma".to_owned(),
        operations: vec!["Encrypt".to_owned()],
        ..Default::default()
    };
    service.must("ada", grant);
    let laptop = service.seen("uma");
    service.now_ms += 500 * DAY_MS;
    assert_denied(service.call_with(&laptop, renewal()), "has expired");

    let (token, key) = token_for_uma(&mut service, "operator");
    assert_denied(service.call_with(&token, enrolment()), "bound to another key");
    let result = service.call_with(&token, key.clone());
    assert_eq!(
        ["ReplacedPerson", "TokenCreator", "TokenApprovers"].map(|it| parameter(&result.entry, it)),
        ["uma", "olga", "aud"]
    );
    let new = identity(&result.response::<v1::EnrolClientResponse>().chain_pem);
    let own = principal(&mut service, &new);
    assert!(own.marked && own.roles == ["operator"]);
    service.call_with(&new, encrypt(&key_id, b"x")).reply.unwrap();
    assert_denied(service.present(&laptop), "is revoked");

    let repeated = enrol(&mut service, &token, &key);
    assert!(service.works(&repeated), "a lost response burns nothing");
}

#[test]
fn the_second_factor_stays_and_every_credential_of_the_old_holder_ends() {
    let mut service = with_kinds();
    service.must("olga", set_roles("uma", &["operator"]));
    let laptop = service.seen("uma");
    let renewed = service.renew(&laptop);
    let access_key = v1::CreateAccessKeyRequest { nonce: vec![1; 16], for_xks: false };
    service.call_with(&laptop, access_key).reply.unwrap();
    let factor: v1::EnrollMfaResponse =
        service.call_with(&laptop, v1::EnrollMfaRequest { nonce: vec![1; 16] }).response();
    let secret = crate::credentials::decode_totp_secret(&factor.secret);
    let code =
        conclave_crypto::totp::code(&secret, service.now_ms / conclave_crypto::totp::STEP_MS);
    service.call_with(&laptop, v1::VerifyMfaRequest { code: format!("{code:06}") }).reply.unwrap();
    let until_ms = service.now_ms + HOUR_MS;
    let role = Request::role_from_operators("auditor".into(), "why".into(), until_ms, "1,2".into());
    let caller = service.holder(&laptop);
    service.call_as(&caller, &role.unwrap()).reply.unwrap();
    let created = token_by(&mut service, ["uma", "aud"], token_request("shop"));
    let approved = token_by(&mut service, ["olga", "uma"], token_request("web"));
    let (other_replacement, other_key) = token_for_uma(&mut service, "operator");
    let asked = approval_id(service.call_with(&laptop, token_request("cron")));
    let signed = approval_id(service.call_with(&client("olga"), token_request("mail")));
    service.sign_approval(&Signer::new("uma"), &signed);
    let before = principal(&mut service, &laptop);
    assert_eq!((before.access_keys.len(), before.temporary_roles.len()), (1, 1));

    let (token, key) = token_for_uma(&mut service, "operator");
    assert!(service.works(&laptop), "an unused token stops nobody");
    let new = enrol(&mut service, &token, &key);
    let after = principal(&mut service, &new);
    assert!(after.has_mfa && after.access_keys.is_empty() && after.temporary_roles.is_empty());
    for old in [laptop, renewed, client("uma")] {
        assert_denied(service.present(&old), "is revoked");
    }
    assert_denied(service.call_with(&created, enrolment()), "its creator is revoked");
    assert_denied(service.call_with(&approved, enrolment()), "second person no longer counts");
    assert_denied(service.call_with(&other_replacement, other_key), "another token has replaced");
    assert_eq!(service.show_approval("aud", &asked), None);
    assert_denied(
        service.call_with(&client("olga"), token_request("mail")),
        "needs a second person",
    );
}

#[test]
fn it_ends_the_unused_token_of_a_first_operator() {
    let mut service = with_kinds();
    let creator = client("olga");
    let [(olga, olga_key), (lost, lost_key), (new, new_fingerprint)] = [(); 3].map(|()| new_key());
    let request = shop([&olga_key, &lost_key]);
    let id = approval_id(service.call_with(&creator, request.clone()));
    confirm(&mut service, ["olga", "aud"], &id, &[&*olga_key, &*lost_key].concat()).reply.unwrap();
    service.call_with(&creator, request).reply.unwrap();
    let [of_olga, of_ben] = [("shop.olga", &olga_key), ("shop.ben", &lost_key)]
        .map(|(name, key)| token_of(service.call_with(&creator, person(name, key, false))));
    enrol(&mut service, &of_olga, &olga);

    let replacement = replacing("shop.ben", "operator", &new_fingerprint);
    let request = v1::CreateEnrolmentTokenRequest { successor: true, ..replacement };
    let token = token_by(&mut service, ["shop.olga", "olga"], request);
    enrol(&mut service, &token, &new);
    assert_denied(service.call_with(&of_ben, lost), "another token has replaced");
}

#[test]
fn neither_of_the_two_is_the_replaced_person_or_lacks_the_mark() {
    let mut service = with_kinds();
    service.must("olga", set_roles("ada", &["operator"]));
    let olga = client("olga");
    let of_olga = replacing("olga", "operator", &[1; 32]);
    assert_denied(service.call_with(&olga, of_olga), "it is your own name");
    let request = replacing("uma", "key-user", &[1; 32]);
    assert_denied(service.call_with(&client("ada"), request.clone()), "counts as the first");

    let id = approval_id(service.call_with(&olga, request.clone()));
    assert_eq!(service.show_approval("uma", &id), None);
    for unfit in ["uma", "olga", "ada", "team.olga"] {
        assert!(confirm(&mut service, ["olga", unfit], &id, &[1; 32]).reply.is_err(), "{unfit}");
    }
    let for_other_key = confirm(&mut service, ["olga", "aud"], &id, &[2; 32]);
    assert_eq!(for_other_key.reply.unwrap_err(), MarkRefusal::OtherFingerprint.into());
    assert_denied(service.call_with(&olga, request.clone()), "needs a second person");
    confirm(&mut service, ["olga", "aud"], &id, &[1; 32]).reply.unwrap();
    service.call_with(&olga, request).reply.unwrap();
}

#[test]
fn it_ends_when_the_person_changes_and_never_names_an_approver() {
    type Event = fn(&mut Service);
    let changes: [(Event, &str, &str); 4] = [
        (
            |it| it.must("olga", set_approvers(&["aud", "uma"], 1)),
            "the approvers",
            "is an approver",
        ),
        (|it| it.must("olga", set_mark("uma", false)), "the mark", "lacks the mark"),
        (|it| it.must("olga", set_roles("uma", &["operator"])), "the roles", "roles differ"),
        (|it| it.must("olga", delete_principal("uma")), "was removed", "was removed"),
    ];
    for (change, end, refusal) in changes {
        let mut service = with_kinds();
        let (token, key) = token_for_uma(&mut service, "key-user");
        let conflicts = service.decide_early(&token, key.clone());
        change(&mut service);
        assert!(conflicts(&mut service), "{end}");
        assert_eq!(service.listed(&token).state, "ended-token");
        assert_denied(service.call_with(&token, key), end);
        let again = replacing("uma", "key-user", &[1; 32]);
        assert_denied(service.call_with(&client("olga"), again), refusal);
    }
}

#[test]
fn it_stays_ended_when_the_mark_comes_back() {
    let mut service = with_kinds();
    let (token, key) = token_for_uma(&mut service, "key-user");
    service.must("olga", set_mark("uma", false));
    service.now_ms += 1_000;
    let approvals = service.operator_approvals(&mark_action("uma"));
    service.must("olga", v1::SetPrincipalMarkRequest { approvals, ..set_mark("uma", true) });
    assert_denied(service.call_with(&token, key), "the mark of its principal has changed");
}

#[test]
fn it_needs_its_kind_in_the_terms() {
    let mut service = with_kinds();
    let (token, key) = token_for_uma(&mut service, "key-user");
    let terms = service.terms_with_tokens(&[], &["first-operators", "machines", "successors"]);
    service.must("olga", terms);
    assert_denied(service.call_with(&token, key), "no longer allow its kind");
    let request = replacing("uma", "key-user", &[1; 32]);
    assert_denied(service.call_with(&client("olga"), request), "no tokens for replacements");
}

#[test]
fn it_and_its_kind_need_their_feature_level() {
    let level = format!("feature level {}", Feature::ReplacedPeople.level());
    let mut service = Service::before(Feature::ReplacedPeople);
    service.enable_new_ca();
    let people = ["aud", "olga", "uma"];
    let terms = service.terms_with_tokens(&people, &["replacements"]);
    assert_refused(service.call("olga", terms), &level);
    let terms = service.terms_with_tokens(&people, &["successors"]);
    service.must("olga", terms);
    let request = replacing("uma", "key-user", &[1; 32]);
    assert_denied(service.call_with(&client("olga"), request), &level);
}

#[test]
fn the_last_person_revokes_a_lost_laptop_first_and_the_second_person_sees_that() {
    let mut service = with_kinds();
    let laptop = service.seen("team.ben");
    let (key, fingerprint) = new_key();
    let replacement = replacing("team.ben", "operator", &fingerprint);
    let lead = client("team.olga");
    let id = approval_id(service.call_with(&lead, replacement.clone()));
    assert!(confirm(&mut service, ["team.olga", "olga"], &id, &fingerprint).reply.is_err());
    let request = v1::CreateEnrolmentTokenRequest { successor: true, ..replacement };
    assert_denied(service.call_with(&lead, request.clone()), "If it is lost, first revoke it");

    service.must("team.olga", revoke(&laptop));
    let id = approval_id(service.call_with(&lead, request.clone()));
    let open = service.show_approval("olga", &id).unwrap();
    let shown: serde_json::Value = open.documents[0].parse().unwrap();
    assert_eq!(
        ["person", "action", "caller"].map(|it| shown["departures"][0][it].clone()),
        ["team.ben", "RevokeCertificate", "team.olga"]
    );
    let token = token_by(&mut service, ["team.olga", "olga"], request);

    // The token waits while the colleague is back, or the account is suspended.
    let before = service.store.clone();
    service.seen("team.ben");
    assert_denied(service.call_with(&token, key.clone()), "no longer the last person");
    service.store = before;
    service.must("olga", suspend("team"));
    assert_denied(service.call_with(&token, key.clone()), "suspended");
    service.must("olga", resume("team"));

    let result = service.call_with(&token, key);
    let view = AccountView {
        account: TEAM.into(),
        name: "team".into(),
        first_account: ACCOUNT.into(),
        since_ms: 0,
    };
    let shown = view.show(result.entry.clone()).unwrap();
    let second_person = format!("account/{ACCOUNT}");
    assert_eq!(
        ["ReplacedPerson", "Successor", "TokenCreator", "TokenApprovers"]
            .map(|it| parameter(&shown, it)),
        ["team.ben", "true", "team.olga", second_person.as_str()]
    );
    let new = identity(&result.response::<v1::EnrolClientResponse>().chain_pem);
    assert!(principal(&mut service, &new).marked);
}
