//! Limits on uses, and the effect `Alert`.

use conclave_policy::{Environment, Layer, Outcome, Policy, PolicyKind};
use serde_json::{Value, json};

use crate::case::{Case, allow, deny, document, parse};

fn at_least(uses: Value) -> Value {
    json!({ "NumericGreaterThanEquals": { "conclave:UsesInHour": uses } })
}

fn limit(sid: &str) -> Value {
    deny(json!({ "Sid": sid, "Condition": at_least(json!(10)) }))
}

fn with(mut statement: Value, name: &str, value: Value) -> Value {
    statement[name] = value;
    statement
}

fn alert(statement: Value) -> Value {
    with(statement, "Effect", json!("Alert"))
}

fn of_role(statements: &[Value]) -> Case {
    Case::new(&[allow(json!({ "Principal": "*" }))], statements)
}

fn watches(case: &Case) -> Vec<String> {
    let found = case.run(|policies, request| policies.find_watches(request, &case.context));
    found.into_iter().map(|watch| watch.name).collect()
}

#[test]
fn the_condition_key_has_a_single_form() {
    let condition = |condition| vec![with(limit("L"), "Condition", condition)];
    let twice = with(at_least(json!(1)), "NumericLessThan", json!({ "conclave:UsesInHour": 5 }));
    for (statements, advice) in [
        (condition(json!({ "NumericGreaterThan": { "conclave:UsesInHour": 1 } })), "operator"),
        (condition(json!({ "Null": { "conclave:UsesInHour": true } })), "operator"),
        (
            condition(json!({ "StringEquals": { "aws:username": "${conclave:UsesInHour}" } })),
            "once",
        ),
        (condition(twice), "once"),
        (condition(at_least(json!(0))), "whole number"),
        (condition(at_least(json!(1.5))), "whole number"),
        (condition(at_least(json!([1, 2]))), "whole number"),
        (condition(at_least(json!(1e10))), "whole number"),
        (vec![with(limit("L"), "Effect", json!("Allow"))], "Deny or Alert"),
        (vec![limit("")], "unique Sid"),
        (vec![limit(&"a".repeat(65))], "unique Sid"),
        (vec![limit("L"), allow(json!({ "Sid": "L" }))], "unique Sid"),
        (["a", "b", "c", "d", "e"].map(limit).into(), "can have 4"),
    ] {
        let text = document(&statements).to_string();
        let error = Policy::parse(&text, PolicyKind::Identity).unwrap_err().to_string();
        assert!(error.contains(advice), "{text}: {error}");
    }
    assert_eq!(
        parse(&["a", "b", "c", "d"].map(limit), PolicyKind::Identity).use_limits().count(),
        4
    );
}

#[test]
fn a_limit_denies_only_uses_and_only_by_its_own_count() {
    let mut case = of_role(&[allow(json!({})), limit("A"), limit("B")]);
    assert_eq!(watches(&case), ["role:app/p0#A", "role:app/p0#B"]);
    case.context.insert_uses("role:app/p0#A".to_owned(), 9);
    assert!(case.is_allowed());
    case.context.insert_uses("role:app/p0#B".to_owned(), 10);
    let verdict = case.verdict(None);
    assert_eq!(verdict.outcome, Outcome::ExplicitDeny(Layer::Identity));
    assert_eq!(verdict.decided_by, ["role:app/p0#B"]);
    let text = case.run(|policies, request| policies.explain(request, &case.context)).to_string();
    assert!(
        text.contains("allows 10 uses in an hour, and 10 count") && !text.contains("#A"),
        "{text}"
    );

    case.action = "kms:PutKeyPolicy";
    assert!(case.is_allowed() && watches(&case).is_empty());
}

#[test]
fn an_alert_neither_allows_nor_denies_nor_spends_the_budget() {
    let everything = alert(deny(json!({ "Sid": "All" })));
    assert!(!of_role(std::slice::from_ref(&everything)).is_allowed());
    let pattern = format!("*{}b*", "a?".repeat(500));
    let condition = json!({ "StringLike": { "kms:EncryptionContext:x": vec![pattern; 20] } });
    let costly = alert(deny(json!({ "Sid": "Costly", "Condition": condition })));
    let elsewhere = with(limit("Elsewhere"), "Resource", json!("arn:aws:kms:*:*:key/other"));
    let case = of_role(&[costly, everything, elsewhere, allow(json!({}))])
        .with("kms:EncryptionContext:x", &[&"a".repeat(8_000)]);
    assert!(case.is_allowed());
    assert_eq!(watches(&case), ["role:app/p0#Costly", "role:app/p0#All"]);
}

#[test]
fn a_limit_that_a_thief_can_evade_has_a_warning() {
    let warnings = |statement: Value, kind| {
        let found = parse(&[statement], kind).warnings(&Environment::default());
        found.into_iter().map(|warning| warning.text).collect::<Vec<_>>().join("\n")
    };
    let only_if = |operator: &str, condition| {
        with(limit("L"), "Condition", with(at_least(json!(10)), operator, condition))
    };
    let by_approvals = only_if("NumericLessThan", json!({ "conclave:Approvals": 2 }));
    let by_alias = only_if("StringEquals", json!({ "kms:RequestAlias": "alias/a" }));
    for sound in [limit("L"), by_approvals] {
        assert_eq!(warnings(sound, PolicyKind::Identity), "");
    }
    for (statement, kind, text) in [
        (
            with(limit("L"), "Action", json!("kms:Decrypt")),
            PolicyKind::Identity,
            "kms:ReEncryptFrom",
        ),
        (with(limit("L"), "Action", json!("kms:ListKeys")), PolicyKind::Identity, "no action"),
        (by_alias, PolicyKind::Identity, "the caller chooses kms:RequestAlias"),
        (with(limit("L"), "Principal", json!("*")), PolicyKind::Key, "Put the Deny into a role"),
    ] {
        let found = warnings(statement, kind);
        assert!(found.contains(text), "{found}");
    }
}
