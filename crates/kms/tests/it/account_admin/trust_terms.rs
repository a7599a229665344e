//! An issuer's terms leave its trusts to the people of an account.

use conclave_kms::MarkRefusal;
use conclave_kms::identity::TrustTerms;
use serde_json::json;

use super::*;
use crate::authorization::identity::{distrust, remove_issuer};
use crate::common::approvals::{Signer, approval_id};
use crate::common::{created, pairs};

const NEEDS_SHARES: &str = "approvals of k operators";

pub(super) fn policy(action: &str) -> String {
    json!({ "Statement": { "Effect": "Allow", "Action": action, "Resource": "*" } }).to_string()
}

/// Each account has the role `app`, and marked people. The issuer `k8s` has no terms for trusts.
pub(super) fn with_people() -> Service {
    let mut service = with_teams();
    assert_eq!(
        service.set_trust_terms("two-person", &[], "").reply.unwrap_err(),
        MarkRefusal::NotInTerms.into()
    );
    service.enable_new_ca();
    let terms = service.terms_with_people(&[
        "aud",
        "olga",
        "shop.ben",
        "shop.olga",
        "team.ben",
        "team.olga",
    ]);
    service.must("olga", terms);
    service.put_issuer("k8s", &[1]);
    for operator in ["olga", "team.olga", "shop.olga"] {
        let policies = pairs(&[("first", &policy("kms:Encrypt"))]);
        service.must(
            operator,
            v1::CreateRoleRequest { name: "app".into(), policies, ..Default::default() },
        );
    }
    service
}

pub(super) fn add(subject: &str) -> v1::AddTrustRequest {
    v1::AddTrustRequest { role: "app".into(), trust: Some(trust(subject)), approvals: Vec::new() }
}

pub(super) fn widen(action: &str) -> v1::UpdateRoleRequest {
    v1::UpdateRoleRequest {
        name: "app".into(),
        attach: pairs(&[("more", &policy(action))]),
        ..Default::default()
    }
}

/// Opens the request as `team.olga`, and lets `name` approve it.
#[track_caller]
pub(super) fn approve(
    service: &mut Service,
    name: &str,
    request: impl TryInto<Request, Error = Refusal>,
) {
    let id = approval_id(service.call("team.olga", request));
    service.sign_approval(&Signer::new(name), &id);
}

#[track_caller]
pub(super) fn assert_needs(result: CallResult, text: &str) {
    assert!(result.entry.reason.contains(text), "{}", result.entry.reason);
}

#[test]
fn the_share_holders_stay_in_charge_beyond_the_terms_that_they_have_signed() {
    let mut service = with_people();
    assert_needs(service.call("team.olga", add("ns:team:a")), NEEDS_SHARES);
    let trust_terms = Some(v1::TrustTerms { rule: "one-person".into(), ..Default::default() });
    let smuggled = v1::PutIssuerRequest { trust_terms, ..service.issuer_request("k8s", &[1]) };
    assert_needs(service.call("olga", smuggled), NEEDS_SHARES);
    assert_needs(service.set_trust_terms("one-person", &["444444444444"], ""), "does not exist");

    service
        .set_trust_terms("one-person", &[TEAM, crate::common::ACCOUNT], "ns:{account}:")
        .reply
        .unwrap();
    // New keys keep the terms.
    service.put_issuer("k8s", &[1, 2]);
    service.must("team.olga", add("ns:team:*"));
    service.must("team.olga", widen("kms:Decrypt"));
    for (operator, subject) in [
        ("team.olga", "ns:shop:a"),
        ("team.olga", "ns:team*"),
        ("shop.olga", "ns:shop:a"),
        ("olga", "ns::a"),
    ] {
        assert_needs(service.call(operator, add(subject)), NEEDS_SHARES);
    }
    let listed = ["team.aud", "shop.aud"].map(|name| {
        let mut listed: v1::ListIssuersResponse =
            service.call(name, v1::ListIssuersRequest {}).response();
        listed.issuers.remove(0).trust_terms.map(|terms| (terms.accounts, terms.subject_prefix))
    });
    assert_eq!(listed, [Some((strings(&[TEAM]), "ns:team:".to_owned())), None]);

    service.must("olga", remove_issuer());
    service.put_issuer("k8s", &[1]);
    assert_needs(service.call("team.olga", add("ns:team:a")), NEEDS_SHARES);
}

#[test]
fn the_strictest_issuer_of_a_role_decides_about_its_policies() {
    let mut service = with_people();
    service.set_trust_terms("one-person", &[], "").reply.unwrap();
    service.put_issuer("strict", &[2]);
    service.add_trust("app", v1::TrustInfo { issuer: "strict".into(), ..trust("pod:b") });
    service.must("olga", add("pod:a"));
    assert_needs(service.call("olga", widen("*")), NEEDS_SHARES);
    service.must("olga", v1::RemoveIssuerRequest { name: "strict".into() });
    service.must("olga", widen("*"));
}

#[test]
fn an_approval_works_once_and_only_for_the_subjects_and_rights_that_it_has_shown() {
    let mut service = with_people();
    service.set_trust_terms("two-person", &[], "").reply.unwrap();
    approve(&mut service, "team.ben", add("pod:a"));
    service.must("team.olga", widen("kms:Decrypt"));
    approve(&mut service, "team.ben", add("pod:a"));
    service.must("team.olga", add("pod:a"));
    service.log_in(&format!("arn:aws:iam::{TEAM}:role/app"), "pod:a");

    approve(&mut service, "team.ben", widen("*"));
    approve(&mut service, "team.ben", add("pod:b"));
    assert_exclusive(
        &mut service,
        [call_of("team.olga", widen("*")), call_of("team.olga", add("pod:b"))],
    );
    service.must("team.olga", add("pod:b"));
    approve(&mut service, "team.ben", widen("*"));
    service.must("team.olga", widen("*"));

    service.must("team.ben", distrust("pod:b"));
    approve(&mut service, "team.ben", add("pod:b"));
    service.must("olga", remove_issuer());
    service.set_trust_terms("two-person", &[], "").reply.unwrap();
    assert_needs(service.call("team.olga", add("pod:b")), "needs a second person");
}

#[test]
fn the_second_person_sees_the_subjects_the_policies_and_what_names_the_role() {
    let mut service = with_people();
    service.set_trust_terms("two-person", &[], "").reply.unwrap();
    let role = format!("arn:aws:iam::{TEAM}:role/app");
    let statement = json!({ "Effect": "Allow", "Principal": { "AWS": [TEAM, &role] }, "Action": "kms:*", "Resource": "*" });
    let key_id = created(service.call("team.ada", v1::CreateKeyRequest::default())).key_id;
    let text = json!({ "Statement": statement }).to_string();
    service.must(
        "team.ada",
        v1::PutKeyPolicyRequest { key_id: key_id.clone(), policy: text, ..Default::default() },
    );
    service.must(
        "team.ada",
        v1::CreateGrantRequest {
            key_id,
            grantee_principal: role,
            operations: strings(&["Decrypt"]),
            ..Default::default()
        },
    );
    approve(&mut service, "team.ben", add("pod:a"));
    service.must("team.olga", add("pod:a"));

    let id = approval_id(service.call("team.olga", widen("kms:Sign")));
    let request = v1::ListApprovalsRequest { id, with_name_uses: true, ..Default::default() };
    let shown: v1::ListApprovalsResponse = service.call("team.ben", request).response();
    let documents = shown.requests[0].documents.concat();
    assert!(
        ["pod:a", "kms:Encrypt", "kms:Sign"].iter().all(|it| documents.contains(it)),
        "{documents}"
    );
    let uses: Vec<_> = shown.name_uses.unwrap().uses.into_iter().map(|it| it.detail).collect();
    assert_eq!(uses, ["Allow kms:*", "Decrypt"]);
}

#[test]
fn the_approvers_of_the_domain_must_agree_too() {
    for (rule, people) in [
        ("one-person", &["aud"][..]),
        ("two-person", &["team.ben", "aud"]),
        ("two-person", &["aud", "team.ben"]),
    ] {
        let mut service = with_people();
        service.must("olga", set_approvers(&["aud"]));
        service.set_trust_terms(rule, &[], "").reply.unwrap();
        for name in people {
            approve(&mut service, name, add("pod:a"));
        }
        service.must("team.olga", add("pod:a"));
        assert_needs(service.call("team.olga", widen("*")), "has 0 of 1 approvals");
    }
}

#[test]
fn golden_trust_terms_and_prefixes_that_cannot_mean_what_they_say() {
    let parse = |prefix: &str| {
        TrustTerms::parse(v1::TrustTerms {
            rule: "two-person".into(),
            accounts: strings(&[SHOP, TEAM]),
            subject_prefix: prefix.into(),
        })
    };
    for prefix in ["ns:*", "ns:{team}:", "ns:{account}", "ns:{account}-"] {
        assert!(parse(prefix).is_err(), "{prefix}");
    }
    let change = IdentityChange::PutIssuer { issuer: terms("k8s"), keys: Vec::new() };
    let signed = serde_json::to_string(&change.with_trust_terms(parse("ns:").ok())).unwrap();
    let expected = r#"{"with_trust_terms":{"trust_terms":{"rule":"two-person","accounts":["222222222222","333333333333"],"subject_prefix":"ns:"},"change":{"put_issuer":"#;
    assert!(signed.starts_with(expected), "{signed}");
}

#[test]
fn the_only_approver_learns_that_a_trust_needs_another() {
    let mut service = with_people();
    service.set_trust_terms("one-person", &[], "").reply.unwrap();
    service.add_principal("otto", &["operator"]);
    service.must("otto", set_approvers(&["olga"]));
    assert_needs(service.call("olga", add("pod:a")), "needs 1 approver besides the caller");
}
