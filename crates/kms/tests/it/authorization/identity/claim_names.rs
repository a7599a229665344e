//! The claims of real issuers: how trusts reach them, and what the audit log keeps of them.

use conclave_proto::Feature;

use super::*;

fn trust_for(name: &str, value: &str) -> v1::TrustInfo {
    let has_claim_paths = name.starts_with('/');
    v1::TrustInfo { claims: pairs(&[(name, value)]), has_claim_paths, ..trust("*") }
}

fn is_admitted(service: &mut Service, claims: Value) -> bool {
    service.assume("app", &token(1, changed(claims, json!({ "sub": "ada" })))).reply.is_ok()
}

#[test]
fn a_trust_reaches_the_claims_of_real_issuers() {
    let mut service = trusting();
    let keycloak = json!({
        "realm_access": { "roles": ["offline_access", "admin"] },
        "resource_access": { "my.app": { "roles": ["admin"] } },
    });
    let kubernetes = json!({ "kubernetes.io": { "namespace": "shop", "pod": { "name": "a" } } });
    let auth0 = json!({
        "https://example.com/roles": ["admin"],
        "https://example.com/~app": { "tier": 2 },
    });
    let dex = json!({ "federated_claims": { "connector_id": "ldap" } });
    let flat = json!({ "email_verified": true, "ref_protected": "true", "runner_id": 7 });
    for (claims, name, value, is_covered) in [
        (&keycloak, "/realm_access/roles", "admin", true),
        (&keycloak, "/resource_access/my.app/roles", "admin", true),
        (&keycloak, "/realm_access/roles", "adm", false),
        (&keycloak, "/resource_access/other/roles", "admin", false),
        (&keycloak, "/realm_access", "roles", false),
        (&keycloak, "/roles", "admin", false),
        (&keycloak, "realm_access.roles", "admin", false),
        (&kubernetes, "/kubernetes.io/namespace", "shop", true),
        (&kubernetes, "/kubernetes.io/pod/name", "a", true),
        (&kubernetes, "/kubernetes.io/namespace/x", "shop", false),
        (&auth0, "https://example.com/roles", "admin", true),
        (&auth0, "/https:~1~1example.com~1roles", "admin", true),
        (&auth0, "/https:~1~1example.com~1~0app/tier", "2", true),
        (&dex, "/federated_claims/connector_id", "ldap", true),
        (&flat, "email_verified", "true", true),
        (&flat, "ref_protected", "true", true),
        (&flat, "/runner_id", "7", true),
    ] {
        service.add_trust("app", trust_for(name, value));
        assert_eq!(is_admitted(&mut service, claims.clone()), is_covered, "{name}={value}");
        let removal = v1::RemoveTrustRequest { claims: pairs(&[(name, value)]), ..distrust("*") };
        service.must("olga", removal);
    }
}

#[test]
fn a_path_needs_its_level_and_an_older_trust_never_becomes_one() {
    let mut service = Service::before(Feature::NestedClaims);
    service.add_holder("app", allow("*"));
    service.put_issuer("k8s", &[1]);
    let early = service.trust_request("app", trust_for("/a/b", "new"));
    assert_fails(service.call("olga", early), "upgrade finalize");
    service.add_trust("app", v1::TrustInfo { has_claim_paths: false, ..trust_for("/a/b", "old") });

    service.raise_to(Feature::NestedClaims.level());
    service.add_trust("app", trust_for("/a/b", "new"));
    assert!(is_admitted(&mut service, json!({ "/a/b": "old" })));
    assert!(!is_admitted(&mut service, json!({ "a": { "b": "old" } })));
    assert!(is_admitted(&mut service, json!({ "a": { "b": "new" } })));
    assert!(!is_admitted(&mut service, json!({ "/a/b": "new" })));
}

#[test]
fn an_approval_for_a_name_does_not_count_for_a_path() {
    let mut service = trusting();
    let path = trust_for("/a/b", "c");
    let name = v1::TrustInfo { has_claim_paths: false, ..path.clone() };
    let request = v1::AddTrustRequest { trust: Some(path), ..service.trust_request("app", name) };
    assert_fails(service.call("olga", request), "approvals of k operators");
}

#[test]
fn a_path_that_can_never_match_is_refused_and_a_name_like_a_path_gets_a_warning() {
    for path in ["/", "/a/", "/https://example.com/roles", "/a~", "/a~2", "/sub", "/aud/0"] {
        assert!(check_trust(&trust_for(path, "x")).is_err(), "{path}");
    }
    for (name, has_warning) in [
        ("realm_access.roles", true),
        ("kubernetes.io/namespace", true),
        ("groups", false),
        ("https://example.com/roles", false),
        ("/kubernetes.io/namespace", false),
    ] {
        assert_eq!(ClaimName::new(name, true).find_warning().is_some(), has_warning, "{name}");
    }
}

#[test]
fn the_entry_of_a_login_leads_to_the_person_behind_the_subject() {
    let mut service = trusting();
    let long = format!("{}...", "a".repeat(252));
    for (claims, expected) in [
        (
            json!({ "oid": "6f1c", "tid": "72f9", "uti": "kXq3", "name": "Ada", "nonce": "n" }),
            vec![("Token.oid", "6f1c"), ("Token.tid", "72f9"), ("TokenId", "kXq3")],
        ),
        (
            json!({ "jti": "j", "uti": "u", "email": "a@b.test", "preferred_username": "zoë\n" }),
            vec![
                ("Token.email", "a@b.test"),
                ("Token.preferred_username", r"zo\u{eb}\n"),
                ("TokenId", "j"),
            ],
        ),
        (
            json!({ "kubernetes.io": { "pod": { "name": "app-0" } } }),
            vec![("Token./kubernetes.io/pod/name", "app-0")],
        ),
        (json!({ "actor": "a".repeat(900), "upn": [1] }), vec![("Token.actor", long.as_str())]),
    ] {
        for (role, is_granted) in [("app", true), ("key-user", false)] {
            let result = service.assume(role, &token(1, claims.clone()));
            assert_eq!(result.reply.is_ok(), is_granted);
            let mut recorded = Vec::new();
            for pair in result.entry.parameters.iter().filter(|it| it.name.starts_with("Token")) {
                recorded.push((pair.name.as_str(), pair.value.as_str()));
            }
            recorded.sort_unstable();
            assert_eq!(recorded, expected);
        }
    }
}
