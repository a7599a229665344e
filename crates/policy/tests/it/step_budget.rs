//! The count of work. Too high a count denies a harmless request, and too low a count lets a request
//! occupy a node.

use conclave_policy::{ConditionKey, DenyMeaning};
use serde_json::{Value, json};

use crate::case::{Case, ROOT, allow, deny};
use crate::decisions::effects;

const TENANT: &str = "kms:EncryptionContext:tenant";
const KEYS: &str = "kms:EncryptionContextKeys";
const VARIABLE: &str = "${kms:EncryptionContext:tenant}";

/// A request that only `statements` decide.
fn without_key(statements: &[Value]) -> Case {
    Case { key_policy: None, ..Case::new(&[], statements) }
}

fn steps_after(mut steps: usize, case: &Case) -> usize {
    case.run(|policies, request| {
        policies.evaluate_counting(request, &case.context, None, &mut steps)
    });
    steps
}

fn numbered(prefix: &str, count: usize) -> Vec<String> {
    (0..count).map(|number| format!("{prefix}{number}")).collect()
}

/// No value matches, so the Deny would apply only if the comparison ended early.
#[test]
fn long_lists_and_long_values_stay_within_the_limit() {
    let long = "a".repeat(4000);
    let long_arn = format!("arn:aws:s3:::{long}");
    let users = numbered(&format!("arn:aws:iam::*:user/*/{VARIABLE}-"), 200);
    for (condition, key, values) in [
        (json!({"ArnLike": {TENANT: numbered("arn:aws:s3:::b", 500)}}), TENANT, &[&*long_arn][..]),
        (json!({"ArnLike": {"aws:PrincipalArn": users}}), TENANT, &["a"]),
        (json!({"StringEquals": {TENANT: numbered(VARIABLE, 50)}}), TENANT, &[&*long]),
        (json!({"ForAnyValue:StringEquals": {KEYS: numbered(&long[..900], 25)}}), KEYS, &["b"; 25]),
    ] {
        assert_eq!(effects(&condition, key, values), (false, false), "{condition}");
    }
}

/// Each case is large in a single way, which must dominate the count.
#[test]
fn every_kind_of_work_is_counted() {
    let when = |operator: &str, pattern: &str, values: &[&str]| {
        let condition = json!({operator: {TENANT: pattern}});
        without_key(&[allow(json!({"Condition": condition}))]).with(TENANT, values)
    };
    let long = "a".repeat(32_000);
    let pieces = format!("b{VARIABLE}{}", "a?".repeat(500));
    let actions = without_key(&[allow(json!({"Action": vec!["kms:Decrypt"; 100]}))]);
    let principals = Case::new(&[allow(json!({"Principal": {"AWS": vec![ROOT; 100]}}))], &[]);
    for (work, case, steps_min) in [
        ("actions", actions, 800),
        ("principals", principals, 800),
        ("the search for the parts of an ARN", when("ArnLike", "*", &[&long]), 1_000),
        ("the copy of a pattern with a variable", when("StringLike", &pieces, &["a"]), 8_000),
        ("short values of a variable", when("StringLike", VARIABLE, &["a"; 100]), 10_000),
        ("long values of a variable", when("StringLike", VARIABLE, &[&long[..400]; 10]), 10_000),
    ] {
        let steps = steps_after(0, &case);
        assert!((steps_min..2 * steps_min).contains(&steps), "{work}: {steps}");
    }
}

#[test]
fn the_work_of_both_layers_adds_to_the_callers_count() {
    let key_policy = [allow(json!({"Principal": {"AWS": ROOT}}))];
    let identity = [allow(json!({}))];
    let key_steps = steps_after(0, &Case::new(&key_policy, &[]));
    let identity_steps = steps_after(0, &without_key(&identity));
    let total = steps_after(1_000, &Case::new(&key_policy, &identity));
    assert_eq!(total, 1_000 + key_steps + identity_steps);
}

/// The Deny is compared with the request as it is, with the user, and with the session of the role.
#[test]
fn the_further_readings_of_a_deny_count_as_work() {
    let roles = numbered("arn:aws:iam::111111111111:role/other", 100);
    let case =
        without_key(&[deny(json!({"Condition": {"ArnEquals": {"aws:PrincipalArn": roles}}}))]);
    let with_aws = steps_after(0, &case);
    let literal = steps_after(0, &Case { meaning: DenyMeaning::Literal, ..case });
    assert!((2 * literal..4 * literal).contains(&with_aws), "{literal} {with_aws}");
}

/// The search evaluates the policies many times. The long value takes a tenth of the limit.
#[test]
fn only_a_cheap_denial_gets_a_search_for_another_request() {
    const NOTE: &str = "kms:EncryptionContext:note";
    let condition = json!({"StringEquals": {TENANT: "a"}, "StringNotLike": {NOTE: vec!["*b*"; 5]}});
    let request_change = |note: &str| {
        let case = without_key(&[allow(json!({"Condition": condition}))]).with(NOTE, &[note]);
        case.run(|policies, request| policies.explain(request, &case.context)).request_change
    };
    let tenant = ConditionKey::parse(TENANT).unwrap();
    assert_eq!(request_change("a"), Some((tenant, vec!["a".to_owned()])));
    assert_eq!(request_change(&"a".repeat(8000)), None);
}
