//! A grant counts for both layers, within its grantee, operations and constraints.

use conclave_store::Outcome;

use super::*;
use crate::common::{decrypt, encrypt, pairs};

fn grant(
    key: &str,
    grantee: &str,
    operations: &[&str],
    subset: &[(&str, &str)],
) -> v1::CreateGrantRequest {
    v1::CreateGrantRequest {
        key_id: key.to_owned(),
        grantee_principal: grantee.to_owned(),
        operations: strings(operations),
        constraints: Some(v1::GrantConstraints {
            encryption_context_subset: pairs(subset),
            ..Default::default()
        }),
        ..Default::default()
    }
}

fn encrypt_for(key: &str, tenant: &str) -> v1::EncryptRequest {
    v1::EncryptRequest { encryption_context: pairs(&[("tenant", tenant)]), ..encrypt(key, b"x") }
}

#[test]
fn a_grant_allows_exactly_its_operations_and_a_deny_wins() {
    let mut service = Service::new();
    let (key, other) = (service.key(""), service.key(""));
    service.add_principal("app", &[]);
    service.add_principal("neighbour", &[]);
    // More grants than a page of the search has.
    for tenant in 0..40 {
        service.must("ada", grant(&key, "app", &["Encrypt"], &[("tenant", &tenant.to_string())]));
    }
    for tenant in 0..40 {
        assert_eq!(service.outcome("app", encrypt_for(&key, &tenant.to_string())), "ok");
    }
    let ciphertext = service.encrypt(&key, b"x");
    assert_eq!(service.outcome("app", encrypt_for(&key, "40")), DENIED);
    assert_eq!(service.outcome("app", encrypt_for(&other, "1")), DENIED);
    assert_eq!(service.outcome("neighbour", encrypt_for(&key, "1")), DENIED);
    assert_eq!(service.outcome("app", decrypt(&ciphertext)), DENIED);
    service.must(
        "ada",
        key_policy(&key, "Deny", "kms:Encrypt", json!({ "Null": { "aws:username": false } })),
    );
    let explanation =
        service.call("app", encrypt_for(&key, "1")).entry.checks.remove(0).explanation;
    assert!(
        explanation.contains("denies") && !explanation.contains("No identity"),
        "{explanation}"
    );
    assert_eq!(service.outcome("app", encrypt_for(&key, "1")), DENIED);
}

#[test]
fn a_grant_for_a_role_serves_all_holders_except_the_issuer() {
    let mut service = Service::new();
    let key = service.key("");
    service.add_principal("adam", &["key-administrator"]);
    service.must("ada", grant(&key, "ada", &["Encrypt"], &[]));
    service.must("ada", grant(&key, "role/key-administrator", &["Encrypt"], &[]));
    assert_eq!(service.outcome("ada", encrypt(&key, b"x")), DENIED);
    assert_eq!(service.outcome("adam", encrypt(&key, b"x")), "ok");
}

#[test]
fn a_grantee_passes_on_no_more_than_the_grant() {
    let mut service = Service::new();
    let key = service.key("");
    service.add_principal("app", &[]);
    service.add_principal("job", &[]);
    let tenant = [("tenant", "a")];
    service.must("ada", grant(&key, "app", &["CreateGrant", "Encrypt"], &tenant));
    assert_eq!(service.outcome("app", grant(&key, "job", &["Decrypt"], &tenant)), DENIED);
    assert_eq!(service.outcome("app", grant(&key, "job", &["Encrypt"], &[])), DENIED);
    assert_eq!(service.outcome("app", grant(&key, "job", &["Encrypt"], &tenant)), "ok");
    assert_eq!(service.outcome("job", encrypt_for(&key, "a")), "ok");
    assert_eq!(service.outcome("job", grant(&key, "app", &["Encrypt"], &tenant)), DENIED);
}

#[test]
fn a_grantee_cannot_use_up_the_grants_of_another_principal() {
    let mut service = Service::new();
    let key = service.key("");
    service.add_principal("app", &[]);
    service.must("ada", grant(&key, "app", &["CreateGrant", "Encrypt"], &[]));
    let mut fill = |issuer| {
        (0..)
            .take_while(|_| service.outcome(issuer, grant(&key, "uma", &["Encrypt"], &[])) == "ok")
            .count()
    };
    assert_eq!((fill("app"), fill("ada")), (400, 100));
}

/// P2, for a use and for a denial.
#[test]
fn a_decision_does_not_outlive_a_change_of_the_grants() {
    let mut service = Service::new();
    let key = service.key("");
    service.add_principal("app", &[]);
    let (caller, request) = (service.caller("app"), encrypt(&key, b"x").try_into().unwrap());
    let denial = service.decide(&caller, &request);
    let created = service.call("ada", grant(&key, "app", &["Encrypt"], &[])).reply.unwrap();
    let grant_id = v1::CreateGrantResponse::try_from(created).unwrap().grant_id;
    let success = service.decide(&caller, &request);
    assert!(denial.reply.is_err() && success.reply.is_ok());
    assert!(matches!(service.store.commit(denial.body, service.now_ms), Outcome::Conflict { .. }));
    service.must("ada", v1::RevokeGrantRequest { key_id: key, grant_id, dry_run: false });
    assert!(matches!(service.store.commit(success.body, service.now_ms), Outcome::Conflict { .. }));
}
