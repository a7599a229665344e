//! Each denial has an explanation, and the proposed changes allow the request.

use conclave_policy::{ConditionKey, Excess, Explanation, Layer, Mode, Obstacle, Remedy};
use proptest::prelude::*;
use serde_json::{Value, json};

use crate::case::{ADA, Case, KEY, ROOT, UMA, allow, deny};
use crate::properties::{cases, local_cases};

const TENANT: &str = "kms:EncryptionContext:tenant";

#[test]
fn a_missing_allow_names_the_nearest_statement_and_the_smallest_change() {
    let new_for_key = format!(
        r#"in the key policy, add the statement {{"Effect":"Allow","Principal":{{"AWS":"{UMA}"}},"Action":"kms:Decrypt","Resource":"*"}}"#
    );
    let new_for_role = format!(
        r#"in a role of the caller, add the statement {{"Effect":"Allow","Action":"kms:Decrypt","Resource":"{KEY}","Condition":{{"ArnEquals":{{"aws:PrincipalArn":"{UMA}"}}}}}}"#
    );
    let far = allow(json!({"Sid": "Far", "Action": "kms:Sign", "Resource": "arn:aws:kms:us:*"}));
    let role = |elements: Value| Case::new(&[enable()], &[far.clone(), named(allow(elements))]);

    let case =
        with_key_policy(&[allow(json!({"Principal": {"AWS": ADA}, "Action": "kms:Decrypt"}))]);
    check(
        &case,
        &["key-policy#S"],
        &["Principal does not include", &format!("add {UMA} to Principal")],
    );
    let case =
        with_key_policy(&[allow(json!({"Principal": {"AWS": UMA}, "Action": "kms:Encrypt"}))]);
    check(&case, &["key-policy#S"], &["in key-policy#S, add kms:Decrypt to Action"]);
    let case = with_key_policy(&[allow(json!({"Principal": {"AWS": ADA}, "Action": "kms:Sign"}))]);
    check(&case, &[""], &[&new_for_key]);
    let case = with_key_policy(&[allow(json!({"Principal": "*", "NotAction": "kms:De*"}))]);
    check(&case, &["key-policy#S"], &["NotAction excludes kms:Decrypt", &new_for_key]);
    check(&Case::new(&[enable()], &[]), &[""], &["No identity policy allows", &new_for_role]);
    let other_key = "arn:aws:kms:*:*:key/9";
    for (action, resource, edit) in [
        ("kms:Encrypt", KEY, "add kms:Decrypt to Action".to_owned()),
        ("kms:Decrypt", other_key, format!("add {KEY} to Resource")),
    ] {
        let mut elements = json!({"Action": action, "Resource": resource});
        check(&role(elements.clone()), &["role:app/p0#S"], &[&new_for_role]);
        elements["Condition"] = json!({"ArnEquals": {"aws:PrincipalArn": UMA}});
        check(&role(elements), &["role:app/p0#S"], &[&edit]);
    }
    check(
        &role(json!({"NotResource": KEY})),
        &["role:app/p0#S"],
        &["NotResource excludes", &new_for_role],
    );
}

#[test]
fn no_proposed_edit_gives_more_than_the_request_needs() {
    let only_decrypt = r#""Action":"kms:Decrypt","Resource":"#;
    let administrators = allow(json!({"Principal": {"AWS": ADA}}));
    let everybody = allow(json!({"Principal": "*", "Action": "kms:DescribeKey"}));
    for statement in [administrators, everybody] {
        check(&with_key_policy(&[statement]), &["key-policy#S"], &[UMA, only_decrypt]);
    }
    let all_keys =
        allow(json!({"Action": "kms:Encrypt", "Condition": {"StringEquals": {TENANT: "a"}}}));
    let case = Case::new(&[enable()], &[all_keys]).with(TENANT, &["a"]);
    let tenant = |name| format!(r#""StringEquals":{{"{TENANT}":["{name}"]}}"#);
    check(&case, &["role:app/p0#1"], &[only_decrypt, KEY, UMA, &tenant("a")]);

    // A further value in the condition would open every action on every key for this tenant.
    let one_tenant = allow(json!({"Condition": {"StringEquals": {TENANT: "a"}}}));
    let case = Case::new(&[enable()], &[one_tenant]).with(TENANT, &["b"]);
    let text = check(&case, &["role:app/p0#1"], &[only_decrypt, KEY, UMA, &tenant("b")]);
    assert!(!text.contains("Warning"), "{text}");
}

#[test]
fn the_right_to_tag_a_new_key_opens_no_existing_key() {
    let condition = json!({"StringEquals": {"aws:RequestTag/team": "pay"}});
    let create = allow(json!({"Action": "kms:CreateKey", "Condition": condition}));
    let existing = Case { action: "kms:TagResource", ..Case::new(&[enable()], &[create]) };
    let existing = existing.with("aws:RequestTag/team", &["pay"]);
    let new = Case { resource: "*", key_policy: None, ..existing.clone() };
    let text = check(&new, &["role:app/p0#1"], &[r#""NotResource":"arn:*""#, r#"["pay"]"#]);
    assert!(!text.contains("Warning"), "{text}");

    let identity = follow(&new, &explain(&new)).identity;
    assert!(!Case { identity, ..existing.clone() }.is_allowed());
    assert_eq!(explain(&existing).obstacles[0].excess, [Excess::FurtherUse]);
}

#[test]
fn an_exemption_from_a_deny_says_what_else_it_lifts() {
    let excess =
        |case: Case| explain(&case.with("aws:SourceIp", &["::1"])).obstacles.remove(0).excess;
    let of_key = |elements: Value| excess(with_key_policy(&[enable(), deny(elements)]));
    let of_role = |elements: Value| excess(Case::new(&[enable()], &[deny(elements)]));
    let everything = || "'*'".to_owned();
    let outside = json!({"NotIpAddress": {"aws:SourceIp": "10.0.0.0/8"}});
    let without_factor = json!({"Null": {"aws:MultiFactorAuthAge": true}});

    assert_eq!(of_key(json!({"Principal": "*", "Action": "kms:Decrypt"})), []);
    assert_eq!(of_key(json!({"Principal": {"AWS": UMA}})), [Excess::Actions(everything())]);
    assert_eq!(of_key(json!({"Principal": "*", "NotAction": "kms:Sign"})), [Excess::Principals]);
    assert_eq!(
        of_key(json!({"Principal": "*", "Action": "kms:Decrypt", "Condition": without_factor})),
        [Excess::Values(vec!["aws:MultiFactorAuthAge".to_owned()])]
    );
    assert_eq!(of_role(json!({"Action": "kms:Decrypt", "Resource": KEY})), []);
    assert_eq!(
        of_role(json!({"Condition": outside})),
        [Excess::Principals, Excess::Actions(everything()), Excess::Resources(everything())]
    );
}

#[test]
fn the_limit_on_the_text_never_parts_a_remedy_from_its_warnings() {
    for length in 0..64 {
        let statement = deny(json!({"Sid": "s".repeat(length)}));
        let text = explain(&Case::new(&[enable()], &vec![statement; 20])).to_string();
        assert!(text.len() <= 2000 && text.ends_with("omitted."), "{text}");
        let count = |phrase| text.matches(phrase).count();
        assert!(count("To allow") > 0 && count("To allow") == count("other keys"), "{text}");
    }
}

#[test]
fn a_failed_condition_shows_the_actual_value_and_the_smallest_change() {
    let keys = "kms:EncryptionContextKeys";
    for (operator, key, listed, actual, change, request_change) in [
        (
            "StringEquals",
            TENANT,
            "a",
            &["b"][..],
            "add 'b' to",
            Some("with kms:EncryptionContext:tenant = 'a'"),
        ),
        (
            "StringEquals",
            TENANT,
            "a",
            &[],
            "remove",
            Some("with kms:EncryptionContext:tenant = 'a'"),
        ),
        (
            "StringEquals",
            TENANT,
            "a",
            &["a", "b"],
            "add 'b' to",
            Some("with kms:EncryptionContext:tenant = 'a'"),
        ),
        (
            "StringNotLike",
            TENANT,
            "a*",
            &["ab"],
            "remove",
            Some("without kms:EncryptionContext:tenant"),
        ),
        ("StringLike", TENANT, "a*", &["*"], "remove", None),
        (
            "ForAllValues:StringEquals",
            keys,
            "a",
            &["a", "b"],
            "add 'b' to",
            Some("with kms:EncryptionContextKeys = 'a'"),
        ),
        ("IpAddress", "aws:SourceIp", "10.0.0.0/8", &["192.0.2.7"], "add '192.0.2.7' to", None),
        (
            "NumericGreaterThanEquals",
            "conclave:Approvals",
            "2",
            &["1"],
            "remove",
            Some("with conclave:Approvals = '2'"),
        ),
        (
            "Bool",
            "aws:MultiFactorAuthPresent",
            "true",
            &["false"],
            "remove",
            Some("with aws:MultiFactorAuthPresent = 'true'"),
        ),
        ("DateLessThan", "aws:CurrentTime", "2020-01-01", &["1767225600"], "remove", None),
        (
            "StringEquals",
            "aws:PrincipalTag/team",
            "${aws:ResourceTag/team}",
            &["red"],
            "add 'red' to",
            None,
        ),
    ] {
        let condition = json!({operator: {key: listed}});
        let statement = allow(
            json!({"Principal": {"AWS": UMA}, "Action": "kms:Decrypt", "Condition": condition}),
        );
        let case = with_key_policy(&[statement]).with(key, actual);
        let value =
            actual.first().map_or("lacks the key".to_owned(), |value| format!("has '{value}'"));
        let failure =
            format!("The condition {operator} {key} '{listed}' fails: the request {value}");
        let text = check(
            &case,
            &["key-policy#S"],
            &[&failure, &format!("{change} the condition {operator} {key}.")],
        );
        assert_eq!(text.contains("Warning"), change == "remove", "{text}");
        let proposed =
            text.split_once("send the request ").map(|(_, rest)| rest.trim_end_matches('.'));
        assert_eq!(proposed, request_change);
    }
}

#[test]
fn a_deny_comes_with_an_exemption() {
    let key = |elements: Value| with_key_policy(&[enable(), deny(elements)]);
    let when = |condition: Value| key(json!({"Principal": "*", "Condition": condition}));
    let exempt = format!("add '{UMA}' to the condition ArnNotEquals aws:PrincipalArn");
    let name = &["key-policy#S"];

    check(&key(json!({"Principal": "*"})), name, &["The key policy denies", &exempt]);
    check(&key(json!({"Principal": {"AWS": UMA}})), name, &["remove the statement"]);
    check(
        &key(json!({"NotPrincipal": {"AWS": ADA}})),
        name,
        &[&format!("add {UMA} to NotPrincipal")],
    );
    check(
        &key(json!({"Principal": "*", "NotAction": "kms:Sign"})),
        name,
        &["add kms:Decrypt to NotAction"],
    );
    let case = when(json!({"NotIpAddress": {"aws:SourceIp": "10.0.0.0/8"}}))
        .with("aws:SourceIp", &["::1"]);
    check(
        &case,
        name,
        &["holds: the request has '::1'", "add '::1' to the condition NotIpAddress"],
    );
    let case = when(json!({"ForAllValues:StringNotEquals": {"conclave:Schedules": "office"}}));
    check(&case, name, &["holds: the request lacks the key", &exempt]);
    let case = when(json!({"NumericGreaterThan": {"conclave:MfaAge": 300}}))
        .with("conclave:MfaAge", &["900"]);
    check(&case, name, &["send the request with conclave:MfaAge = '300'"]);
    let case = Case::new(&[enable()], &[allow(json!({})), deny(json!({}))]);
    check(&case, &["role:app/p0#2"], &["An identity policy denies", &exempt]);
}

#[test]
fn every_obstacle_is_reported() {
    let case = Case::new(
        &[
            deny(json!({"NotPrincipal": {"AWS": ADA}})),
            allow(json!({"Principal": {"AWS": ADA}, "Action": "kms:Decrypt"})),
        ],
        &[
            deny(json!({"NotAction": "kms:Sign"})),
            allow(json!({"Action": "kms:Sign", "Resource": KEY})),
        ],
    );
    let names = ["key-policy#1", "role:app/p0#1", "key-policy#2", "role:app/p0#2"];
    let changes = ["to NotPrincipal", "to NotAction", "to Principal", "add the statement"];
    check(&case, &names, &changes);
    check(&Case { mode: Mode::Aws, ..case }, &names[..3], &changes[..3]);
}

#[test]
fn hostile_values_give_a_short_text_without_control_characters() {
    let statement = deny(json!({"Sid": "a\nb", "Condition": {"StringLike": {TENANT: "*"}}}));
    let value = "\u{1b}[2J\n\u{202e}".repeat(1000);
    let case = Case::new(&[enable()], &vec![statement; 100]).with(TENANT, &[&value, &value]);
    let text = explain(&case).to_string();
    assert!(text.len() <= 2000 && text.ends_with("omitted."), "{text}");
    assert!(text.contains(r"#a\nb") && text.contains(r"\u{1b}[2J\n\u{202e}"), "{text}");
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(2000))]

    #[test]
    fn the_proposed_changes_allow_every_denied_request(case in local_cases()) {
        let explanation = explain(&case);
        prop_assert_eq!(explanation.obstacles.is_empty(), case.is_allowed());
        assert_changes_work(&case, &explanation);
    }
}

fn enable() -> Value {
    allow(json!({"Principal": {"AWS": ROOT}}))
}

fn named(mut statement: Value) -> Value {
    statement["Sid"] = json!("S");
    statement
}

proptest! {
    #[test]
    fn across_accounts_an_explanation_quotes_one_side(mut case in cases()) {
        case.account = crate::case::OTHER_ACCOUNT;
        case.resource_account = crate::case::ACCOUNT;
        let explanation = explain(&case);
        let mut layers: Vec<_> = explanation.obstacles.iter().map(|it| it.layer).collect();
        layers.dedup();
        prop_assert_eq!(layers.len(), usize::from(!case.is_allowed()));
        prop_assert_eq!(explanation.request_change, None);
    }
}

/// The identity policy allows everything. The statements have the Sid `S`.
fn with_key_policy(statements: &[Value]) -> Case {
    Case::new(&statements.iter().cloned().map(named).collect::<Vec<_>>(), &[allow(json!({}))])
}

fn explain(case: &Case) -> Explanation {
    case.run(|policies, request| policies.explain(request, &case.context))
}

/// `names` has the statement of each obstacle, or the empty string. Returns the text.
#[track_caller]
fn check(case: &Case, names: &[&str], phrases: &[&str]) -> String {
    let explanation = explain(case);
    let text = explanation.to_string();
    let statements = explanation.obstacles.iter().map(|obstacle| obstacle.statement.as_ref());
    assert_eq!(statements.map(|found| found.map_or("", |s| &s.name)).collect::<Vec<_>>(), names);
    for phrase in names.iter().chain(phrases) {
        assert!(text.contains(phrase), "missing: {phrase}\n{text}");
    }
    assert_changes_work(case, &explanation);
    text
}

/// The case after all remedies.
fn follow(case: &Case, explanation: &Explanation) -> Case {
    let mut edited = case.clone();
    for obstacle in &explanation.obstacles {
        obstacle.remedies.iter().for_each(|remedy| apply(&mut edited, obstacle, remedy));
    }
    for list in edited.key_policy.iter_mut().chain(&mut edited.identity) {
        list.retain(|statement| !statement.is_null());
    }
    edited
}

fn assert_changes_work(case: &Case, explanation: &Explanation) {
    let edited = follow(case, explanation);
    assert!(edited.is_allowed(), "{explanation}\n{edited:?}");
    if let Some((key, values)) = explanation.request_change.clone() {
        let mut changed = case.clone();
        changed.context.insert(key, values);
        assert!(changed.is_allowed(), "{explanation}");
    }
}

fn apply(case: &mut Case, obstacle: &Obstacle, remedy: &Remedy) {
    if case.identity.is_empty() && obstacle.layer == Layer::Identity {
        case.identity.push(Vec::new());
    }
    let (policy, index) = obstacle.statement.as_ref().map_or((0, 0), |at| (at.policy, at.index));
    let list = match obstacle.layer {
        Layer::KeyPolicy => case.key_policy.as_mut().unwrap(),
        Layer::Identity => &mut case.identity[policy],
    };
    let is_key = |name: &str, key: &ConditionKey| ConditionKey::parse(name).as_ref() == Some(key);
    match remedy {
        Remedy::AddStatement(text) => list.push(serde_json::from_str(text).unwrap()),
        Remedy::RemoveStatement => list[index] = Value::Null,
        Remedy::AddEntry { element, entry } if element.ends_with("Principal") => {
            push(&mut list[index][element]["AWS"], entry);
        }
        Remedy::AddEntry { element, entry } => push(&mut list[index][element], entry),
        Remedy::AddValues { operator, key, values } => {
            let keys = &mut list[index]["Condition"][operator.to_string()];
            let mut names: Vec<_> =
                keys.as_object().into_iter().flatten().map(|(name, _)| name.clone()).collect();
            names.retain(|name| is_key(name, key));
            if names.is_empty() {
                names.push(key.to_string());
            }
            for name in names {
                values.iter().for_each(|value| push(&mut keys[&name], value));
            }
        }
        Remedy::RemoveCondition { operator, key } => {
            let operators = list[index]["Condition"].as_object_mut().unwrap();
            if let Some(Value::Object(keys)) = operators.get_mut(&operator.to_string()) {
                keys.retain(|name, _| !is_key(name, key));
            }
            operators.retain(|_, keys| *keys != json!({}));
        }
    }
}

/// Appends to an element that is absent, a single value or a list.
fn push(element: &mut Value, entry: &str) {
    match element {
        Value::Null => *element = json!([entry]),
        Value::Array(list) => list.push(json!(entry)),
        single => *single = json!([single, entry]),
    }
}
