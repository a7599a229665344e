//! Compares the preview of a service's rights with real requests.

use conclave_analysis::access::{Access, SERVICE_POLICY_NAME, ServiceRights};
use conclave_proto::v1;
use conclave_test_domain::TestDomain;
use serde_json::json;

use crate::common::*;

const ID: &str = "1234abcd-12ab-34cd-56ef-1234567890ab";

fn encrypting(keys: Vec<String>) -> ServiceRights {
    ServiceRights { keys, actions: vec!["Encrypt".into()] }
}

fn role_with(policy: String) -> v1::RoleInfo {
    let policies = [(SERVICE_POLICY_NAME.to_owned(), policy)].into();
    v1::RoleInfo { name: "loans".into(), policies, ..Default::default() }
}

#[test]
fn the_preview_finds_the_key_policies_that_keep_a_service_out() {
    let allow = |name: &str| json!({ "Effect": "Allow", "Principal": { "AWS": iam(name) }, "Action": "kms:*", "Resource": "*" });
    let deny =
        json!({ "Effect": "Deny", "Principal": "*", "Action": "kms:Encrypt", "Resource": "*" });
    let mut without_tenant = deny.clone();
    without_tenant["Condition"] = json!({ "Null": { "kms:EncryptionContext:tenant": "true" } });
    let cases = [
        (json!([allow("root")]), Access::Allowed),
        (json!([allow("role/loans")]), Access::Allowed),
        (json!([allow("role/key-user")]), Access::Blocked),
        (json!([allow("root"), deny]), Access::Blocked),
        (json!([allow("root"), without_tenant]), Access::Conditional),
    ];
    let domain = TestDomain::default();
    let keys = cases.each_ref().map(|(statements, _)| {
        let metadata = create_key(&domain, v1::CreateKeyRequest::default());
        finish_key(&domain, metadata, policy(statements.clone()))
    });
    let rights = encrypting(keys.iter().map(|key| key.metadata.arn.clone()).collect());
    let mut model = read_model(&domain);
    let holder = model.add_service("loans", &rights).unwrap();

    create_role(&domain, "loans", rights.to_policy());
    let roles = vec!["loans".to_owned()];
    let principal =
        v1::CreatePrincipalRequest { name: "loans".into(), roles, ..Default::default() };
    must(&domain, "operator", principal);
    for (key, (statements, expected)) in keys.iter().zip(cases) {
        let arn = &key.metadata.arn;
        let found = model.rights_of(&holder, key, &["Encrypt", "Decrypt"]);
        assert_eq!([found[0].access, found[1].access], [expected, Access::Blocked], "{statements}");
        let encrypts = |tenant| {
            let request = v1::EncryptRequest {
                key_id: arn.clone(),
                plaintext: vec![1],
                encryption_context: context(tenant),
                ..Default::default()
            };
            domain.call::<v1::EncryptResponse>("loans", request).is_ok()
        };
        assert_eq!(encrypts(None), expected == Access::Allowed, "{statements}");
        assert_eq!(encrypts(Some("a")), expected != Access::Blocked, "{statements}");
        if expected == Access::Blocked {
            model.keys.insert(arn.clone(), key.clone());
            let explanation = model.explain_block("loans", arn, "Encrypt");
            assert!(explanation.contains("key-policy#"), "{explanation}");
        }
    }
}

#[test]
fn no_pattern_passes_as_a_key_or_an_action() {
    assert!(encrypting(vec![key_arn(ID)]).check().is_ok());
    for key in ["*".to_owned(), key_arn("*"), format!("arn:aws:kms:*:*:key/{ID}"), ID.to_owned()] {
        assert!(encrypting(vec![key.clone()]).check().is_err(), "{key}");
    }
    assert!(encrypting(Vec::new()).check().is_err());
    assert!(ServiceRights { keys: vec![key_arn(ID)], actions: vec!["*".into()] }.check().is_err());
}

#[test]
fn only_an_unchanged_policy_tells_the_rights_of_a_service() {
    let rights = encrypting(vec![key_arn(ID)]);
    assert_eq!(ServiceRights::of_role(&role_with(rights.to_policy())), Some(rights.clone()));
    for (old, new) in [("Allow", "Deny"), ("kms:Encrypt", "kms:*"), ("Resource", "NotResource")] {
        let edited = role_with(rights.to_policy().replace(old, new));
        assert_eq!(ServiceRights::of_role(&edited), None, "{new}");
    }
}
