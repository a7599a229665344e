//! A Deny gains AWS's meaning at feature level 2, and grants then take roles with a path.

use conclave_kms::access::MEMBER_REGION;
use conclave_kms::{decide_blocking, find_policy_changes};
use conclave_proto::Feature;
use conclave_seeds::Levels;
use conclave_store::Outcome;

use super::*;
use crate::common::encrypt;

fn role(name: &str) -> String {
    format!("arn:aws:iam::{ACCOUNT}:role/{name}")
}

fn deny_role(key: &str, name: &str) -> v1::PutKeyPolicyRequest {
    key_policy(
        key,
        "Deny",
        "kms:Encrypt",
        json!({ "ArnEquals": { "aws:PrincipalArn": role(name) } }),
    )
}

fn grant(key: &str, grantee: &str) -> v1::CreateGrantRequest {
    v1::CreateGrantRequest {
        key_id: key.to_owned(),
        grantee_principal: role(grantee),
        retiring_principal: role(grantee),
        operations: strings(&["Encrypt"]),
        ..Default::default()
    }
}

#[test]
fn a_decision_under_the_old_meaning_does_not_outlive_the_raise() {
    let mut service = Service::before(Feature::AwsDenies);
    let key = service.key("");
    service.must("ada", deny_role(&key, "key-user"));
    assert_eq!(service.outcome("uma", encrypt(&key, b"x")), "ok");
    let caller = service.caller("uma");
    let plan = service.decide(&caller, &encrypt(&key, b"x").try_into().unwrap());
    assert!(plan.reply.is_ok());
    service.raise_to(Feature::AwsDenies.level());
    assert!(matches!(service.store.commit(plan.body, service.now_ms), Outcome::Conflict { .. }));
    let mut denied = service.call("uma", encrypt(&key, b"x"));
    assert_eq!(denied.reply.unwrap_err().name(), DENIED);
    let explanation = denied.entry.checks.remove(0).explanation;
    assert!(
        explanation.contains(&format!("the request has '{}'", role("key-user"))),
        "{explanation}"
    );

    let sessions = json!({ "StringEquals": { "aws:PrincipalType": "AssumedRole" } });
    let lockout = key_policy(&key, "Deny", "kms:*", sessions);
    assert_eq!(service.outcome("ada", lockout), "MalformedPolicyDocumentException");
}

#[test]
fn the_scan_finds_every_changing_statement_on_every_page() {
    let mut service = Service::before(Feature::AwsDenies);
    let mut expected = Vec::new();
    for number in 0..120 {
        let (key, name) = (service.key(""), format!("r{number}"));
        let condition = json!({ "Null": { "aws:MultiFactorAuthPresent": number % 2 == 0 } });
        service.must("ada", key_policy(&key, "Deny", "kms:Sign", condition.clone()));
        let statement = json!({ "Sid": "Rule", "Effect": "Deny", "Action": "*", "Resource": "*", "Condition": condition });
        service.add_holder(&name, statement);
        if number % 2 == 0 {
            expected.extend([key.rsplit('/').next().unwrap().to_owned(), name]);
        }
    }
    let (store, caller) = (service.store.clone(), service.caller("olga"));
    let (mut found, mut after) = (Vec::new(), None);
    loop {
        let (changes, next) = find_policy_changes(&service.ctx(&store, &caller), after).unwrap();
        assert!(changes.iter().all(|change| change.statement == "Rule"));
        found.extend(changes.iter().map(|it| it.resource.rsplit('/').next().unwrap().to_owned()));
        after = next;
        if after.is_none() {
            break;
        }
    }
    found.sort();
    expected.sort();
    assert_eq!(found, expected);
}

#[test]
fn a_grant_for_a_role_with_a_path_serves_the_role() {
    let mut service = Service::before(Feature::RolePaths);
    let key = service.key("");
    let refusal = service.call("ada", grant(&key, "team/auditor")).reply.unwrap_err();
    assert!(refusal.message().contains("upgrade finalize"), "{refusal:?}");
    service.raise_to(Feature::LEVEL_MAX);
    let created = service.call("ada", grant(&key, "team/auditor")).reply.unwrap();
    let grant_id = v1::CreateGrantResponse::try_from(created).unwrap().grant_id;
    assert_eq!(service.outcome("aud", encrypt(&key, b"x")), "ok");
    assert_eq!(service.outcome("ivy", encrypt(&key, b"x")), DENIED);

    let grantee_principal = role("auditor");
    let list =
        v1::ListGrantsRequest { key_id: key.clone(), grantee_principal, ..Default::default() };
    let listed =
        v1::ListGrantsResponse::try_from(service.call("ada", list).reply.unwrap()).unwrap();
    assert_eq!(listed.grants[0].grantee_principal, role("team/auditor"));
    service.must(
        "aud",
        v1::RetireGrantRequest { key_id: key.clone(), grant_id, ..Default::default() },
    );
    assert_eq!(service.outcome("aud", encrypt(&key, b"x")), DENIED);
}

#[test]
fn a_path_gets_no_grantee_past_a_condition() {
    let mut service = Service::new();
    let key = service.key("");
    for (operator, listed, refused, accepted) in [
        ("ArnEquals", "auditor", "x/auditor", "auditor/x"),
        ("ArnEquals", "x/auditor", "auditor", "x/other"),
        ("ArnLike", "x/*", "x/auditor", "y/auditor"),
        ("ArnNotLike", "app-*", "app-x/auditor", "app-x"),
    ] {
        let condition = json!({ operator: { "kms:GranteePrincipal": role(listed) } });
        service.must("ada", key_policy(&key, "Deny", "kms:CreateGrant", condition));
        assert_eq!(service.outcome("ada", grant(&key, refused)), DENIED, "{refused}");
        assert_eq!(service.outcome("ada", grant(&key, accepted)), "ok", "{accepted}");
    }
}

#[test]
fn a_deny_for_the_region_of_the_member_applies_at_every_level() {
    for level in Levels::all().iter() {
        let mut service = Service::at_level(level);
        let key = service.key("");
        let condition = json!({ "StringEquals": { "conclave:NodeRegion": "virginia" } });
        service.must("ada", key_policy(&key, "Deny", "kms:Encrypt", condition));
        assert_eq!(service.outcome("uma", encrypt(&key, b"x")), "ok");
        let (store, caller) = (service.store.clone(), service.caller("uma"));
        let mut ctx = service.ctx(&store, &caller);
        ctx.member_region = Some("virginia");
        let plan = decide_blocking(&mut ctx, &encrypt(&key, b"x").try_into().unwrap()).unwrap();
        assert_eq!(plan.reply.unwrap_err().name(), DENIED);
        let entry = service.keyring.decrypt_entry(&plan.body.audit).unwrap().entry;
        assert!(
            entry.checks[0]
                .values
                .iter()
                .any(|it| it.key == MEMBER_REGION && it.values == ["virginia"])
        );
    }
}

/// The previous release cannot parse a policy with an action that matches nothing it knows.
#[test]
fn a_role_names_a_new_action_only_from_the_level_of_the_action() {
    let mut service = Service::at_level(1);
    service.add_holder(
        "old",
        json!({ "Effect": "Allow", "Action": "conclave:Put*", "Resource": "*" }),
    );
    for (level, expected) in [(2, "MalformedPolicyDocumentException"), (3, "ok")] {
        service.raise_to(level);
        for (name, element, action) in [
            ("a", "Action", "conclave:PutResidencyRules"),
            ("b", "NotAction", "conclave:*residency*"),
        ] {
            let policy = document(json!({ "Effect": "Allow", element: action, "Resource": "*" }));
            let policies = crate::common::pairs(&[("p", &policy)]);
            let (name, attach) = (name.to_owned(), policies.clone());
            let create = v1::CreateRoleRequest { name, policies, ..Default::default() };
            let update = v1::UpdateRoleRequest { name: "old".into(), attach, ..Default::default() };
            assert_eq!(
                [service.outcome("olga", create), service.outcome("olga", update)],
                [expected; 2]
            );
        }
    }
}
