//! What a policy says about itself without a request: the roles and the keys that it tells apart.

use conclave_policy::PolicyKind;
use serde_json::{Value, json};

use crate::case::{ACCOUNT, KEY, ROOT, allow, parse};

#[test]
fn a_statement_is_about_a_role_if_it_lists_the_role_or_tests_the_callers_name() {
    let to = |principal: &str| json!({"Principal": {"AWS": principal}});
    let when = |test: Value| json!({"Principal": "*", "Condition": {"StringLike": test}});
    for (elements, expected) in [
        (to("arn:aws:iam::111111111111:role/app"), true),
        (to("arn:aws:iam::111111111111:role/path/app"), true),
        (to("arn:aws:iam::111111111111:role/ops"), false),
        (to("arn:aws:iam::222222222222:role/app"), false),
        (to(ROOT), false),
        (when(json!({"aws:PrincipalArn": "*:role/a*"})), true),
        (when(json!({"aws:ResourceTag/owner": "${aws:username}"})), true),
        (when(json!({"aws:ResourceTag/owner": "app"})), false),
    ] {
        let policy = parse(&[allow(elements.clone())], PolicyKind::Key);
        let found = policy.statements_about_role(ACCOUNT, "app");
        assert_eq!(found.len(), usize::from(expected), "{elements}");
    }
}

/// A listing reuses one decision for all keys if no policy depends on the key.
#[test]
fn a_policy_depends_on_the_key_through_its_resources_or_the_keys_attributes() {
    let when = |test: Value| json!({"Condition": {"StringEquals": test}});
    for (elements, expected) in [
        (json!({}), false),
        (json!({"Resource": KEY}), true),
        (json!({"NotResource": KEY}), true),
        (json!({"Action": "kms:Sign", "Resource": KEY}), false),
        (when(json!({"aws:username": "uma"})), false),
        (when(json!({"aws:ResourceTag/team": "a"})), true),
        (when(json!({"aws:username": "${aws:ResourceTag/owner}"})), true),
    ] {
        let policy = parse(&[allow(elements.clone())], PolicyKind::Identity);
        assert_eq!(policy.depends_on_key("kms:DescribeKey"), expected, "{elements}");
    }
}
