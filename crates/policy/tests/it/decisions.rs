//! The rules that the simulator cannot check: grants, roles, ambiguous requests and the limit on work.

use conclave_policy::{ConditionKey, Layer, Mode, Outcome};
use serde_json::{Value, json};

use crate::case::{ADA, Case, ROOT, UMA, allow, deny};

const TENANT: &str = "kms:EncryptionContext:tenant";

fn allow_for(principal: &str) -> Value {
    allow(json!({"Sid": "Use", "Principal": {"AWS": principal}}))
}

/// Whether an Allow with the condition allows, and whether a Deny with the condition denies.
pub(crate) fn effects(condition: &Value, key: &str, values: &[&str]) -> (bool, bool) {
    let is_allowed =
        |identity: &[Value]| Case::new(&[allow_for(ROOT)], identity).with(key, values).is_allowed();
    let elements = json!({"Condition": condition});
    (is_allowed(&[allow(elements.clone())]), !is_allowed(&[allow(json!({})), deny(elements)]))
}

#[test]
fn only_the_mode_aws_lets_a_key_policy_allow_alone() {
    let role = |name: &str| format!("arn:aws:iam::111111111111:role/{name}");
    for (principal, suffices, with_identity) in [
        ("*", true, true),
        (UMA, true, true),
        (&role("app"), true, true),
        (ROOT, false, true),
        (ADA, false, false),
        (&role("path/app"), false, false),
        ("arn:aws:iam::222222222222:role/app", false, false),
    ] {
        let alone = Case::new(&[allow_for(principal)], &[]);
        assert_eq!(alone.verdict(None).outcome, Outcome::ImplicitDeny(Layer::Identity));
        assert_eq!(Case { mode: Mode::Aws, ..alone }.is_allowed(), suffices, "{principal}");
        let both = Case::new(&[allow_for(principal)], &[allow(json!({}))]);
        assert_eq!(both.is_allowed(), with_identity, "{principal}");
    }
}

#[test]
fn the_verdict_names_the_first_deciding_statement_of_each_layer() {
    let other = allow(json!({"Action": "kms:Sign"}));
    let case =
        Case::new(&[allow_for(ADA), allow_for(UMA)], &[other, allow(json!({})), allow(json!({}))]);
    assert_eq!(case.verdict(Some("g")).decided_by, ["key-policy#Use", "role:app/p0#2"]);
    assert_eq!(Case { mode: Mode::Aws, ..case }.verdict(None).decided_by, ["key-policy#Use"]);

    let case = Case::new(&[allow_for(ADA)], &[]);
    assert!(case.verdict(None).decided_by.is_empty());
    assert_eq!(case.verdict(Some("g")).decided_by, ["grant:g"]);

    let case =
        Case::new(&[deny(json!({"Principal": "*"}))], &[deny(json!({"Sid": "s".repeat(99)}))]);
    let verdict = case.verdict(Some("g"));
    assert_eq!(verdict.outcome, Outcome::ExplicitDeny(Layer::KeyPolicy));
    assert_eq!(verdict.decided_by, ["key-policy#1", &format!("role:app/p0#{}", "s".repeat(64))]);
}

/// The encryption context `tenant=a, Tenant=b` gives a single key two values.
#[test]
fn an_ambiguous_value_counts_against_the_caller() {
    for operator in
        ["StringEquals", "StringNotEquals", "ForAnyValue:StringEquals", "ForAllValues:StringEquals"]
    {
        assert_eq!(
            effects(&json!({operator: {TENANT: "a"}}), TENANT, &["a", "b"]),
            (false, true),
            "{operator}"
        );
    }
    let listed = json!({"StringEquals": {TENANT: ["a", "b"]}});
    assert_eq!(effects(&listed, TENANT, &["a", "b"]), (true, true));
    assert_eq!(effects(&listed, TENANT, &["c", "d"]), (false, false));
    for operator in ["ArnEquals", "ArnNotEquals"] {
        let variable = json!({operator: {"aws:PrincipalArn": format!("${{{TENANT}}}")}});
        assert_eq!(effects(&variable, TENANT, &[UMA, ADA]), (false, true), "{operator}");
    }
}

#[test]
fn a_second_region_counts_for_a_deny_and_never_for_an_allow() {
    const REGION: &str = "conclave:NodeRegion";
    for (operator, first, second, allows, denies) in [
        ("StringEquals", "", "virginia", false, true),
        ("StringEquals", "virginia", "", true, true),
        ("StringEquals", "paris", "", false, false),
        ("StringNotEquals", "virginia", "", false, true),
        ("StringNotEquals", "paris", "virginia", true, true),
    ] {
        let is_allowed = |identity: &[Value]| {
            let mut case = Case::new(&[allow_for(ROOT)], identity).with(REGION, &[first]);
            case.context.insert_alternative(ConditionKey::NodeRegion, second.to_owned());
            case.is_allowed()
        };
        let elements = json!({"Condition": {operator: {REGION: "virginia"}}});
        assert_eq!(is_allowed(&[allow(elements.clone())]), allows, "{operator} {first}");
        assert_eq!(!is_allowed(&[allow(json!({})), deny(elements)]), denies, "{operator} {first}");
    }
}

#[test]
fn the_value_of_a_variable_is_never_a_wildcard() {
    let condition =
        json!({"ArnLike": {"aws:PrincipalArn": format!("arn:aws:iam::*:user/${{{TENANT}}}")}});
    assert_eq!(effects(&condition, TENANT, &["uma"]), (true, true));
    assert_eq!(effects(&condition, TENANT, &["*"]), (false, false));
}

#[test]
fn a_mapped_ipv4_address_equals_the_plain_address() {
    for (network, address) in
        [("10.0.0.0/8", "::ffff:10.1.2.3"), ("::ffff:10.0.0.0/104", "10.1.2.3")]
    {
        let condition = json!({"IpAddress": {"aws:SourceIp": network}});
        assert_eq!(effects(&condition, "aws:SourceIp", &[address]), (true, true));
    }
}

/// Without the limit, each case needs millions of steps and matches nothing.
#[test]
fn an_expensive_comparison_ends_early_and_counts_against_the_caller() {
    let long = "a".repeat(8000);
    let names: Vec<_> = (0..2000).map(|number| format!("n{number}")).collect();
    let names: Vec<_> = names.iter().map(String::as_str).collect();
    let keys = "kms:EncryptionContextKeys";
    let variables = format!("${{{TENANT}}}").repeat(900);
    for (condition, key, values) in [
        (
            json!({"StringLike": {TENANT: format!("*{}b", "a?".repeat(2000))}}),
            TENANT,
            &[&*long][..],
        ),
        (json!({"StringLike": {TENANT: format!("*{}b", "a".repeat(4000))}}), TENANT, &[&*long]),
        (json!({"StringLike": {TENANT: vec!["*b*"; 1000]}}), TENANT, &[&*long]),
        (
            json!({"StringEqualsIgnoreCase": {TENANT: vec![format!("${{{TENANT}}}b"); 800]}}),
            TENANT,
            &[&*long],
        ),
        (json!({"StringLike": {TENANT: variables}}), TENANT, &[&*long.repeat(2)]),
        (json!({"ForAnyValue:StringEquals": {keys: vec!["b"; 1000]}}), keys, &names),
        (json!({"ForAnyValue:StringEqualsIgnoreCase": {keys: vec![""; 1000]}}), keys, &names),
    ] {
        assert_eq!(effects(&condition, key, values), (false, true));
        let case = Case::new(&[allow_for(ROOT)], &[allow(json!({"Condition": condition}))])
            .with(key, values);
        case.run(|policies, request| {
            assert!(
                policies.explain(request, &case.context).to_string().contains("takes too long")
            );
        });
    }
}

#[test]
fn only_statements_for_the_caller_and_the_action_need_their_keys() {
    let when = |key: &str| json!({"StringEquals": {key: "${aws:username}"}});
    let case = Case::new(
        &[allow(json!({"Principal": {"AWS": ADA}, "Condition": when("kms:KeySpec")}))],
        &[
            allow(json!({"Action": "kms:Sign", "Condition": when("kms:KeyUsage")})),
            deny(json!({"Condition": when("kms:KeyOrigin")})),
        ],
    );
    case.run(|policies, request| {
        let needed = [&ConditionKey::Username, &ConditionKey::KeyOrigin];
        assert_eq!(policies.condition_keys(request), needed.into());
        assert_eq!(policies.all_condition_keys().len(), 4);
    });
}
