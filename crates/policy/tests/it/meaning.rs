//! A Deny from AWS applies to the callers that the Deny stops in AWS, and no Allow gains a caller.

use conclave_policy::{DenyMeaning, PolicyKind};
use serde_json::{Value, json};

use crate::case::{ADA, Case, KEY, ROOT, UMA, allow, deny, parse};

const ARN: &str = "aws:PrincipalArn";
const TYPE: &str = "aws:PrincipalType";
const MFA: &str = "aws:MultiFactorAuthPresent";

fn role(name: &str) -> String {
    format!("arn:aws:iam::111111111111:role/{name}")
}

fn when(condition: Value) -> Value {
    json!({"Principal": "*", "Condition": condition})
}

/// Uma holds the role `app`, has no second factor, and owns the key by a tag.
fn case(meaning: DenyMeaning, key_policy: &[Value]) -> Case {
    let case = Case { meaning, ..Case::new(key_policy, &[allow(json!({}))]) };
    let case = case.with(TYPE, &["User"]).with(MFA, &["false"]).with("aws:username", &["uma"]);
    case.with("aws:ResourceTag/owner", &[UMA])
}

fn is_denied(meaning: DenyMeaning, elements: &Value) -> bool {
    let enable = allow(json!({"Principal": {"AWS": ROOT}}));
    !case(meaning, &[enable, deny(elements.clone())]).is_allowed()
}

#[test]
fn a_deny_from_aws_applies_under_the_new_meaning_and_the_same_allow_does_not() {
    for elements in [
        json!({"Principal": {"AWS": role("external/app")}}),
        when(json!({"ArnEquals": {ARN: role("app")}})),
        when(json!({"StringEqualsIgnoreCase": {ARN: role("APP")}})),
        when(json!({"ArnLikeIfExists": {ARN: "arn:aws:iam::*:role/a*"}})),
        when(json!({"ArnEquals": {ARN: role("a/b/app")}})),
        when(json!({"ArnLike": {ARN: role("sso/*/ap*")}})),
        when(json!({"ArnLike": {ARN: role("*")}, "ArnNotEquals": {ARN: role("lead")}})),
        when(json!({"StringEquals": {TYPE: "AssumedRole"}})),
        when(json!({"StringNotEquals": {TYPE: "User"}})),
        when(json!({"Null": {"aws:username": true}})),
        when(json!({"Null": {MFA: true}})),
        when(json!({"Null": {MFA: true}, "ArnEquals": {ARN: role("app")}})),
    ] {
        assert!(!is_denied(DenyMeaning::Literal, &elements), "{elements}");
        assert!(is_denied(DenyMeaning::WithAws, &elements), "{elements}");
        assert!(!case(DenyMeaning::WithAws, &[allow(elements.clone())]).is_allowed(), "{elements}");
        let policy = parse(&[deny(elements.clone())], PolicyKind::Key);
        assert!(policy.depends_on_meaning() && policy.widened_denies().len() == 1, "{elements}");
    }
}

#[test]
fn an_exception_neither_grows_nor_shrinks() {
    for (elements, denies) in [
        (when(json!({"ArnNotEquals": {ARN: UMA}})), false),
        (when(json!({"ArnNotEqualsIfExists": {ARN: UMA}})), false),
        (when(json!({"ArnNotEquals": {ARN: role("app")}})), true),
        (when(json!({"ArnEquals": {ARN: ADA}})), false),
        (when(json!({"ArnLike": {ARN: "arn:aws:iam::*:*"}})), true),
        (when(json!({"ArnLike": {ARN: role("external/*")}})), false),
        (when(json!({"StringEqualsIfExists": {"aws:username": "ada"}})), false),
        (when(json!({"Bool": {MFA: false}})), true),
        (when(json!({"BoolIfExists": {MFA: false}})), true),
        (json!({"NotPrincipal": {"AWS": role("external/app")}}), true),
        (json!({"NotPrincipal": {"AWS": role("app")}}), false),
    ] {
        assert_eq!(is_denied(DenyMeaning::Literal, &elements), denies, "{elements}");
        assert_eq!(is_denied(DenyMeaning::WithAws, &elements), denies, "{elements}");
        assert_eq!(parse(&[deny(elements)], PolicyKind::Key).widened_denies(), []);
    }
}

#[test]
fn a_deny_for_roles_spares_other_roles_and_named_exceptions() {
    for condition in [
        json!({"ArnEquals": {ARN: role("ops")}}),
        json!({"ArnEquals": {ARN: role("app/ops")}}),
        json!({"ArnEquals": {ARN: "arn:aws:iam::222222222222:role/app"}}),
        json!({"ArnEquals": {ARN: role("app")}, "ArnNotEquals": {ARN: UMA}}),
        json!({"ArnLike": {ARN: role("*")}, "ArnNotEquals": {ARN: role("x/app")}}),
        json!({"ArnEquals": {ARN: role("app")}, "StringNotEquals": {"aws:username": "uma"}}),
        json!({"StringNotEquals": {"aws:ResourceTag/owner": "${aws:PrincipalArn}"}}),
    ] {
        assert!(!is_denied(DenyMeaning::WithAws, &when(condition.clone())), "{condition}");
    }
    let statements = [allow(json!({"Principal": "*"})), deny(when(json!({"Null": {MFA: true}})))];
    assert!(case(DenyMeaning::WithAws, &statements).with(MFA, &["true"]).is_allowed());
}

#[test]
fn only_a_not_resource_that_matches_the_users_arn_exempts_the_users_roles() {
    const OF_USER: &str = "arn:aws:kms:::alias/arn:aws:iam::111111111111:user/uma";
    const OF_ROLE: &str = "arn:aws:kms:::alias/arn:aws:iam::111111111111:role/app";
    for (element, resource, denies) in
        [("NotResource", OF_USER, false), ("NotResource", KEY, true), ("Resource", OF_ROLE, true)]
    {
        let mut elements = when(json!({"ArnEquals": {ARN: role("app")}}));
        elements[element] = json!("arn:aws:kms:::alias/${aws:PrincipalArn}");
        let statements = [allow(json!({"Principal": "*"})), deny(elements)];
        let case = Case { resource, ..case(DenyMeaning::WithAws, &statements) };
        assert_eq!(!case.is_allowed(), denies, "{element} {resource}");
    }
}

#[test]
fn a_deny_that_reads_the_same_in_aws_does_not_depend_on_the_meaning() {
    for condition in [
        json!({"StringEquals": {"aws:username": "uma"}}),
        json!({"Null": {"aws:ResourceTag/owner": true}}),
    ] {
        let policy = parse(&[deny(when(condition.clone()))], PolicyKind::Key);
        assert!(!policy.depends_on_meaning(), "{condition}");
    }
}
