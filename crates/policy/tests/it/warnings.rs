//! Statements that match never or always cause a warning, and sound statements cause none.

use conclave_policy::{ConditionKey, DenyMeaning, Environment, PolicyKind, Warning};
use serde_json::{Value, json};

use crate::case::{ACCOUNT, ADA, KEY, OTHER_ACCOUNT, ROOT, UMA, allow, deny, parse};

const ARN: &str = "aws:PrincipalArn";
const MFA: &str = "aws:MultiFactorAuthPresent";
const KEYS: &str = "kms:EncryptionContextKeys";
const TIME: &str = "aws:CurrentTime";
const APP: &str = "arn:aws:iam::111111111111:role/app";
const APP_WITH_PATH: &str = "arn:aws:iam::111111111111:role/x/app";

fn environment() -> Environment {
    let texts = |texts: &[&str]| texts.iter().map(|text| (*text).to_owned()).collect::<Vec<_>>();
    Environment {
        is_single_account: true,
        meaning: DenyMeaning::WithAws,
        account: Some(ACCOUNT.to_owned()),
        region: Some("eu-west-1".to_owned()),
        key_arn: Some(KEY.to_owned()),
        users: Some(["uma".to_owned()].into()),
        roles: Some(["app".to_owned()].into()),
        has_sessions: false,
        // 1 January 2026
        now_seconds: 1_767_225_600,
        values: [
            (ConditionKey::KeySpec, texts(&["RSA_2048", "SYMMETRIC_DEFAULT"])),
            (ConditionKey::Schedules, texts(&["office"])),
            (ConditionKey::NodeRegion, texts(&["paris"])),
        ]
        .into(),
    }
}

fn when(operator: &str, key: &str, value: impl Into<Value>) -> Value {
    json!({"Principal": "*", "Condition": {operator: {key: value.into()}}})
}

fn warnings(statement: &Value, environment: &Environment) -> Vec<Warning> {
    let has_principal = statement.get("Principal").or(statement.get("NotPrincipal")).is_some();
    let kind = if has_principal { PolicyKind::Key } else { PolicyKind::Identity };
    parse(std::slice::from_ref(statement), kind).warnings(environment)
}

#[track_caller]
fn assert_warnings(table: &[(Value, &str)], is_defect: bool) {
    for (statement, expected) in table {
        let mut found = warnings(statement, &environment());
        found.retain(|warning| warning.is_defect || !is_defect);
        let is_expected = |it: &Warning| it.is_defect == is_defect && it.text.contains(expected);
        assert!(matches!(&found[..], [only] if is_expected(only)), "{statement}\n{found:?}");
    }
}

#[test]
fn a_statement_that_can_never_match_is_a_defect() {
    let key_resource = |resource: &str| deny(json!({"Principal": "*", "Resource": resource}));
    let night =
        json!({"DateGreaterThan": {TIME: "2030-01-02"}, "DateLessThan": {TIME: "2030-01-01"}});
    let table = [
        (allow(json!({"Principal": {"AWS": APP_WITH_PATH}})), "without a path"),
        (deny(json!({"NotPrincipal": {"AWS": APP_WITH_PATH}})), "without a path"),
        (deny(json!({"Principal": {"AWS": ADA}})), "does not exist"),
        (deny(json!({"Principal": "*", "Action": "kms:ListKeys"})), "no action on an existing key"),
        (deny(json!({"NotResource": "*"})), "excludes every resource"),
        (key_resource("arn:aws:kms:*:*:alias/*"), "never an alias"),
        (key_resource("arn:aws:kms:*:*:key/9999"), "means this key"),
        (
            deny(json!({"Action": "kms:*", "Resource": "arn:aws:kms:us-east-1:*:key/*"})),
            "eu-west-1",
        ),
        (deny(json!({"Action": "kms:Sign", "Resource": "arn:aws:kms:*:*:alias/a"})), "by alias"),
        (deny(json!({"Action": "kms:CreateKey", "Resource": KEY})), "have no resource"),
        (allow(when("ArnEquals", ARN, APP)), "never the ARN of a role"),
        (deny(when("ArnLike", ARN, "arn:aws:iam::*:role/external/*")), "no paths"),
        (deny(when("ArnLike", ARN, "arn:aws:iam::*:user/team/uma")), "no paths"),
        (deny(when("ArnLike", ARN, "arn:aws:sts::*:assumed-role/app/*")), "matches nothing"),
        (deny(when("ArnNotLike", ARN, "arn:aws:iam::*:user/*")), "exempts everybody"),
        (allow(when("ArnEquals", "kms:GranteePrincipal", APP_WITH_PATH)), "no paths"),
        (allow(when("StringEquals", "aws:PrincipalType", "AssumedRole")), "allows nobody"),
        (deny(when("StringEquals", "aws:PrincipalType", "FederatedUser")), "denies nobody"),
        (deny(when("StringEquals", "aws:username", "Uma")), "lower case"),
        (deny(when("StringEquals", "aws:RequestedRegion", "us-east-1")), "always 'eu-west-1'"),
        (deny(when("StringEquals", "kms:CallerAccount", OTHER_ACCOUNT)), "denies nobody"),
        (deny(when("StringEquals", "kms:KeySpec", json!(["RSA_2048", "RSA3072"]))), "'RSA3072'"),
        (deny(when("StringEquals", "kms:EncryptionContext:a", "prod-*")), "Use StringLike"),
        (deny(when("StringEquals", "aws:SourceIp", "10.0.0.0/8")), "Use IpAddress"),
        (deny(when("StringEquals", "kms:RequestAlias", "loans")), "alias/NAME"),
        (deny(when("StringEquals", MFA, "False")), "Use Bool"),
        (deny(when("ForAnyValue:StringEquals", "conclave:Schedules", "ofice")), "'office'"),
        (deny(when("ForAnyValue:StringEquals", "conclave:Roles", "a")), "always absent"),
        (deny(when("Bool", "aws:SecureTransport", false)), "denies nobody"),
        (deny(when("Null", "conclave:MfaAge", true)), "always sets"),
        (deny(when("NumericLessThan", "conclave:MfaAge", 0)), "denies nobody"),
        (deny(when("DateLessThan", TIME, "2025-01-01")), "denies nobody"),
        (deny(json!({"Condition": night})), "must hold together"),
    ];
    assert_warnings(&table, true);
}

#[test]
fn a_statement_that_always_matches_against_its_intent_is_a_defect() {
    let table = [
        (allow(when("Null", MFA, false)), "always holds"),
        (deny(when("Null", MFA, false)), "always holds"),
        (allow(when("ArnNotEquals", ARN, APP)), "exempts nothing"),
        (deny(when("ArnNotEquals", ARN, json!([UMA, APP]))), "exempts nothing"),
        (allow(when("StringNotEquals", "aws:PrincipalType", "AssumedRole")), "always holds"),
        (deny(when("StringNotEquals", "aws:PrincipalType", "AssumedRole")), "always holds"),
        (deny(when("StringNotEquals", "aws:RequestedRegion", "us-east-1")), "always holds"),
        (allow(when("NumericGreaterThanEquals", "conclave:Approvals", 0)), "always holds"),
        (allow(when("DateGreaterThan", TIME, "20300101")), "seconds since 1970"),
        (allow(when("IpAddress", "aws:SourceIp", "10.0.0.0/0")), "every address"),
    ];
    assert_warnings(&table, true);
}

#[test]
fn a_known_trap_causes_advice() {
    let table = [
        (allow(when("ForAllValues:StringEquals", KEYS, "a")), "Add \"Null\""),
        (deny(when("ForAnyValue:StringNotEquals", KEYS, "a")), "use ForAllValues"),
        (deny(when("NumericGreaterThan", "aws:MultiFactorAuthAge", 9)), "conclave:MfaAge"),
        (allow(when("StringEquals", "aws:ResourceTag/a", "a")), "kms:TagResource"),
        (allow(when("StringEquals", "kms:RequestAlias", "alias/a")), "kms:UpdateAlias"),
        (allow(when("StringEquals", "aws:username", "${aws:PrincipalTag/a}")), "SetPrincipalTags"),
        (deny(json!({"NotPrincipal": {"AWS": UMA}})), "Deny with NotPrincipal"),
        (allow(json!({"Principal": {"AWS": ADA}})), "does not exist"),
        (deny(when("StringEquals", "aws:PrincipalType", "AssumedRole")), "built-in roles"),
        (deny(when("StringEquals", "conclave:NodeRegion", "virginia")), "always 'paris'"),
    ];
    assert_warnings(&table, false);
}

#[test]
fn a_sound_statement_causes_no_warning() {
    let guarded = json!({"ForAllValues:StringEquals": {KEYS: "a"}, "Null": {KEYS: false}});
    for statement in [
        allow(json!({"Principal": {"AWS": [ROOT, UMA, APP]}, "Resource": KEY})),
        allow(
            json!({"Action": "kms:*Alias", "Resource": "arn:aws:kms:*:*:alias/${aws:username}/*"}),
        ),
        allow(json!({"Action": "conclave:*", "Resource": "arn:aws:iam::*:user/guest-*"})),
        allow(json!({"Condition": guarded})),
        allow(when("StringEquals", "kms:CallerAccount", json!([ACCOUNT, OTHER_ACCOUNT]))),
        allow(when("Bool", "aws:SecureTransport", true)),
        allow(when("DateGreaterThan", TIME, "2020-01-01")),
        allow(when("StringEqualsIgnoreCase", "kms:KeySpec", "rsa_2048")),
        allow(when("StringEquals", "kms:EncryptionContext:a", "${*}")),
        deny(json!({"Principal": {"AWS": APP_WITH_PATH}})),
        deny(when("ArnEquals", ARN, APP_WITH_PATH)),
        deny(when("ArnNotEquals", ARN, UMA)),
        deny(when("Null", MFA, true)),
        deny(when("BoolIfExists", MFA, false)),
        deny(when("NumericGreaterThanIfExists", "aws:MultiFactorAuthAge", 9)),
        deny(when("NumericLessThan", "conclave:Approvals", 2)),
        deny(when("StringNotEquals", "kms:KeySpec", "RSA_2048")),
    ] {
        assert_eq!(warnings(&statement, &environment()), [], "{statement}");
        assert_eq!(warnings(&statement, &Environment::default()), [], "{statement}");
    }
}

#[test]
fn a_deny_from_aws_is_a_defect_under_the_old_meaning() {
    let old = Environment { meaning: DenyMeaning::Literal, ..environment() };
    let found = warnings(&deny(when("ArnEquals", ARN, APP)), &old);
    assert!(
        matches!(&found[..], [it] if it.is_defect && it.text.contains("finalize")),
        "{found:?}"
    );
}

#[test]
fn a_certain_lockout_is_found_without_a_caller() {
    let locks = |statements: &[Value]| parse(statements, PolicyKind::Key).locks_everybody_out(None);
    let enable = allow(json!({"Principal": {"AWS": ROOT}}));
    assert!(locks(&[allow(json!({"Principal": "*", "Action": "kms:Decrypt"}))]));
    assert!(locks(&[enable.clone(), deny(json!({"Principal": "*", "Action": "kms:Put*"}))]));
    assert!(!locks(&[enable, deny(when("Bool", MFA, false))]));
}

#[test]
fn conditions_on_the_session_of_a_role_are_sound_once_a_role_has_trusts() {
    for statement in [
        allow(when("ArnEquals", ARN, APP)),
        allow(when("StringEquals", "aws:PrincipalType", "AssumedRole")),
        allow(when("Null", "aws:username", "true")),
    ] {
        for has_sessions in [false, true] {
            let found = warnings(&statement, &Environment { has_sessions, ..environment() });
            assert_eq!(
                found.iter().any(|it| it.is_defect),
                !has_sessions,
                "{statement}: {found:?}"
            );
        }
    }
}
