//! Grants across accounts.

use conclave_kms::DomainInfo;
use conclave_kms::identity::is_own_grant;
use conclave_proto::audit;

use super::*;

#[test]
fn a_grant_replaces_the_key_policy_but_not_the_roles() {
    for grantee in ["user/shop.app", "role/app", "root"] {
        let mut service = teams();
        let key = TeamKey::create(&mut service, "pay.ada");
        let ciphertext = key.ciphertext(&mut service);
        let grant: v1::CreateGrantResponse =
            fetch(&mut service, "pay.ada", key.grant(&iam(SHOP, grantee), &["Encrypt"]));
        assert!(grant.unknown_names.is_empty());
        let_app_use(&mut service, "shop.olga", &["*"]);
        assert_eq!(key.encrypt(&mut service, "shop.app"), DENIED, "{grantee}");

        let_app_use(&mut service, "shop.olga", &[&key.arn]);
        let used = service.call("shop.app", encrypt(&key.arn, b"x"));
        assert_eq!(used.entry.decided_by, [&*format!("grant:{}", grant.grant_id), "role:app/p#1"]);
        assert_eq!(outcome(used), "ok");
        assert_eq!(outcome(service.call("shop.app", decrypt(&ciphertext))), DENIED);
        // The role of this name in the key's own account is another role.
        assert_eq!(key.encrypt(&mut service, "pay.app"), DENIED);

        let revoke = v1::RevokeGrantRequest {
            key_id: key.id.clone(),
            grant_id: grant.grant_id,
            dry_run: false,
        };
        service.must("pay.ada", revoke);
        assert_eq!(key.encrypt(&mut service, "shop.app"), DENIED);
    }
}

#[test]
fn a_grant_names_neither_an_unknown_account_nor_the_whole_of_its_own() {
    let mut service = teams();
    let key = TeamKey::create(&mut service, "pay.ada");
    for grantee in [iam(NOWHERE, "user/a"), iam(NOWHERE, "root"), iam(PAY, "root")] {
        let refused = service.call("pay.ada", key.grant(&grantee, &["Encrypt"]));
        assert_eq!(outcome(refused), "InvalidArnException", "{grantee}");
    }
}

#[test]
fn a_foreign_caller_creates_lists_and_retires_a_grant() {
    let mut service = teams();
    let key = TeamKey::create(&mut service, "pay.ada");
    key.put_policy(&mut service, &[allow(&iam(SHOP, "role/app"))]);
    let_app_use(&mut service, "shop.olga", &["*", &key.arn]);
    let retiring_principal = "shop.app".to_owned();
    let request =
        v1::CreateGrantRequest { retiring_principal, ..key.grant("shop.uma", &["Encrypt"]) };
    let grant: v1::CreateGrantResponse = fetch(&mut service, "shop.app", request);

    let list = v1::ListGrantsRequest { key_id: key.arn.clone(), ..Default::default() };
    let listed: v1::ListGrantsResponse = fetch(&mut service, "shop.app", list.clone());
    let [entry] = &listed.grants[..] else { panic!("{listed:?}") };
    assert_eq!(entry.key_id, key.arn);
    assert_eq!(entry.grantee_principal, iam(SHOP, "user/shop.uma"));
    assert_eq!(entry.issuing_account, iam(SHOP, "root"));

    // Now only the grant names the caller.
    key.put_policy(&mut service, &[]);
    let grant_token = grant.grant_token;
    service.must("shop.app", v1::RetireGrantRequest { grant_token, ..Default::default() });
    assert!(fetch::<v1::ListGrantsResponse>(&mut service, "pay.ada", list).grants.is_empty());
}

#[test]
fn retirable_grants_are_those_of_the_own_keys() {
    let mut service = teams();
    let retiring_principal = iam(SHOP, "user/shop.app");
    let keys = ["ada", "pay.ada", "shop.ada"].map(|owner| TeamKey::create(&mut service, owner));
    for key in &keys {
        let retiring_principal = retiring_principal.clone();
        let request =
            v1::CreateGrantRequest { retiring_principal, ..key.grant("uma", &["Encrypt"]) };
        service.must(key.administrator, request);
    }
    let request =
        v1::ListRetirableGrantsRequest { retiring_principal, limit: Some(1), ..Default::default() };
    for key in &keys {
        let page: v1::ListRetirableGrantsResponse =
            fetch(&mut service, key.administrator, request.clone());
        let listed: Vec<_> = page.grants.iter().map(|grant| &grant.key_id).collect();
        assert_eq!(listed, [&key.arn]);
        assert_eq!(page.next_marker, None);
    }
}

#[test]
fn a_role_of_the_same_name_in_another_account_is_not_the_issuer() {
    let entry = audit::Entry {
        principal: "oidc/k8s/pod".into(),
        roles: vec!["app".into()],
        ..Default::default()
    };
    let domain = DomainInfo { name: "eu".into(), account: SHOP.into() };
    let is_own = |account: &str, subject: &str| {
        let issuer = format!("arn:aws:sts::{account}:assumed-role/app/oidc/k8s/{subject}");
        is_own_grant(&issuer, &domain, &entry)
    };
    assert!(is_own(SHOP, "other"));
    assert!(!is_own(PAY, "other"));
    assert!(is_own(PAY, "pod"), "one subject is one person in every account");
}
