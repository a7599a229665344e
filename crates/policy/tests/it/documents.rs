//! Tables of valid and invalid documents, warnings, and random input for the parser.

use conclave_policy::{
    Comparison, POLICY_BYTES_MAX, Policy, PolicyKind, Principal, StatementEffect, Values, Version,
};
use proptest::prelude::*;

const ACCOUNT: &str = "000000000001";

const DEFAULT: &str = r#"{"Version": "2012-10-17", "Id": "key-default-1", "Statement": [{
    "Sid": "Enable IAM User Permissions", "Effect": "Allow",
    "Principal": {"AWS": "arn:aws:iam::000000000001:root"}, "Action": "kms:*", "Resource": "*"}]}"#;

/// A policy with a minimal statement, minus the elements in `without`, plus the JSON in `with`.
fn statement(without: &[&str], with: &str) -> String {
    let parts = [
        ("Effect", r#""Effect": "Allow""#),
        ("Principal", r#""Principal": "*""#),
        ("Action", r#""Action": "kms:*""#),
        ("Resource", r#""Resource": "*""#),
    ];
    let kept = parts.iter().filter(|(name, _)| !without.contains(name)).map(|(_, text)| *text);
    let members: Vec<&str> = kept.chain((!with.is_empty()).then_some(with)).collect();
    format!(r#"{{"Statement": {{{}}}}}"#, members.join(", "))
}

fn parse_result(document: &str) -> String {
    match Policy::parse(document, PolicyKind::Key) {
        Ok(_) => "ok".to_owned(),
        Err(error) => error.to_string(),
    }
}

#[test]
fn the_default_policy_is_parsed() {
    let policy = Policy::parse(DEFAULT, PolicyKind::Key).expect("it is AWS's own");
    assert_eq!((policy.version, policy.id.as_deref()), (Version::V2012, Some("key-default-1")));
    let [statement] = policy.statements.as_slice() else { panic!("{policy:?}") };
    assert_eq!(statement.sid.as_deref(), Some("Enable IAM User Permissions"));
    assert_eq!(statement.effect, StatementEffect::Allow);
    assert!(
        matches!(&policy.principals().collect::<Vec<_>>()[..], [Principal::Account(id)] if id.as_str() == ACCOUNT)
    );
    assert_eq!(statement.actions.values[0].as_str(), "kms:*");
    assert!(statement.conditions.is_empty());
    assert_eq!(policy.check_account(ACCOUNT), Ok(()));
}

#[test]
fn errors_name_the_element_and_the_defect() {
    let long = " ".repeat(POLICY_BYTES_MAX + 1);
    let deep = format!(r#"{{"Statement": {}"#, "[".repeat(10_000));
    let many = format!(r#"{{"Statement": [{}]}}"#, vec!["{}"; 101].join(","));
    let actions = vec![r#""kms:a""#; 1001].join(",");
    let actions = statement(&["Action"], &format!(r#""Action": [{actions}]"#));
    let invalid = "Policy contains a statement with one or more invalid principals. Statement[0].";
    let cases: &[(&str, &str)] = &[
        (&long, "The policy has 32769 bytes; at most 32768 are allowed"),
        ("{\"Id\": \"\u{2028}\"}", "The policy contains the character U+2028;"),
        ("{\"Id\": \"\u{1}\"}", "The policy contains the character U+0001;"),
        ("", "This policy contains invalid Json: EOF"),
        ("{} {}", "This policy contains invalid Json: trailing characters"),
        (&deep, "This policy contains invalid Json: recursion limit exceeded"),
        (r#"{"Id": "a", "Id": "a"}"#, "This policy contains invalid Json: duplicate member 'Id'"),
        ("[]", "The policy: expected an object, found a list"),
        ("{}", "The policy: Statement is missing"),
        (r#"{"Statement": []}"#, "Statement: is empty"),
        (r#"{"Statement": "a"}"#, "Statement[0]: expected an object, found a string"),
        (&many, "Statement: has more than 100 elements"),
        (r#"{"Version": "2020-01-01"}"#, "Version: '2020-01-01' is not 2012-10-17 or 2008-10-17"),
        (r#"{"Version": 2012}"#, "Version: expected a string, found a number"),
        (r#"{"Id": null}"#, "Id: expected a string, found null"),
        (&statement(&["Effect"], ""), "Statement[0]: Effect is missing"),
        (&statement(&["Effect"], r#""Effect": "allow""#), "Statement[0].Effect: 'allow' is not"),
        (&statement(&[], r#""Sid": 1"#), "Statement[0].Sid: expected a string, found a number"),
        (
            &statement(&[], r#""Foo": 1"#),
            "Statement[0]: has the unknown member 'Foo'; expected Sid,",
        ),
        (&statement(&["Principal"], ""), "Statement[0]: Principal is missing"),
        (
            &statement(&[], r#""NotPrincipal": "*""#),
            "Statement[0]: has both Principal and NotPrincipal; give one of them",
        ),
        (&statement(&[], r#""NotAction": "*""#), "Statement[0]: has both Action and NotAction"),
        (
            &statement(&[], r#""NotResource": "*""#),
            "Statement[0]: has both Resource and NotResource",
        ),
        (&statement(&["Action"], ""), "Statement[0]: Action is missing"),
        (&statement(&["Action"], r#""Action": """#), "Statement[0].Action: is empty"),
        (&statement(&["Action"], r#""Action": []"#), "Statement[0].Action: is empty"),
        (&statement(&["Action"], r#""Action": [[]]"#), "Statement[0].Action: expected a string"),
        (
            &statement(&["Action"], r#""Action": "s3:*""#),
            "Statement[0].Action: 's3:*' is not '*', or",
        ),
        (&statement(&["Action"], r#""Action": "kms:""#), "Statement[0].Action: 'kms:' is not"),
        (
            &statement(&["Action"], r#""Action": "kms:A B""#),
            "Statement[0].Action: 'kms:A B' is not",
        ),
        (&actions, "Statement[0].Action: has more than 1000 elements"),
        (&statement(&["Resource"], ""), "Statement[0]: Resource is missing"),
        (&statement(&["Resource"], r#""Resource": "x""#), "Statement[0].Resource: 'x' is not"),
        (
            &statement(&["Principal"], r#""Principal": "a""#),
            "Statement[0].Principal: 'a' is not '*' or",
        ),
        (
            &statement(&["Principal"], r#""Principal": 1"#),
            "Statement[0].Principal: expected '*' or",
        ),
        (
            &statement(&["Principal"], r#""Principal": {}"#),
            "Statement[0].Principal: AWS is missing",
        ),
        (
            &statement(&["Principal"], r#""Principal": {"AWS": "*", "Service": "a"}"#),
            "Statement[0].Principal.Service: a Service principal is not supported, because only users of this account call Conclave, \
             so the statement could never match. Remove the principal, or name a user under AWS",
        ),
        (
            &statement(&["Principal"], r#""Principal": {"AWS": []}"#),
            "Statement[0].Principal.AWS: is empty",
        ),
        (
            &statement(&["Principal"], r#""Principal": {"AWS": "uma"}"#),
            &format!("{invalid}Principal.AWS names 'uma'"),
        ),
        (
            &statement(&["Principal"], r#""NotPrincipal": {"AWS": "arn:aws:iam::1:user/a"}"#),
            &format!("{invalid}NotPrincipal.AWS names 'arn:aws:iam::1:user/a'"),
        ),
        (
            &statement(
                &["Principal"],
                r#""Principal": {"AWS": "arn:aws:iam::000000000001:user/Uma"}"#,
            ),
            invalid,
        ),
        (
            &statement(
                &["Principal"],
                r#""Principal": {"AWS": "arn:aws:iam::000000000001:role/"}"#,
            ),
            invalid,
        ),
    ];
    for (document, expected) in cases {
        let parse_result = parse_result(document);
        let shown = document.get(..256).unwrap_or(document);
        assert!(parse_result.starts_with(expected), "{shown}\n{parse_result}\n{expected}");
        assert!(parse_result.len() < 512, "{parse_result}");
    }
}

#[test]
fn every_valid_form_is_accepted() {
    for with in [
        r#""Sid": "With spaces""#,
        r#""Condition": {}"#,
        r#""Condition": {"StringEquals": {"KMS:customermasterkeyspec": "a"}}"#,
        r#""Condition": {"ForAnyValue:StringLikeIfExists": {"kms:EncryptionContextKeys": ["a*", "b"]}}"#,
        r#""Condition": {"NumericLessThan": {"aws:EpochTime": [1, "2.5", -3e2]}}"#,
        r#""Condition": {"DateGreaterThan": {"aws:CurrentTime": "2026-01-01T00:00:00Z"}}"#,
        r#""Condition": {"DateGreaterThan": {"aws:CurrentTime": ["2026-01-01", 1700000000]}}"#,
        r#""Condition": {"Bool": {"aws:SecureTransport": true}, "Null": {"aws:TagKeys": "False"}}"#,
        r#""Condition": {"NotIpAddress": {"aws:SourceIp": ["192.0.2.0/24", "2001:db8::1"]}}"#,
        r#""Condition": {"ArnLike": {"aws:PrincipalArn": "arn:aws:iam::*:role/x"}}"#,
        r#""Condition": {"StringEquals": {"aws:ResourceTag/Any Thing\u4e2d": ""}}"#,
    ] {
        assert_eq!(parse_result(&statement(&[], with)), "ok", "{with}");
    }
    for principal in [
        r#""000000000001""#,
        r#"["*", "arn:aws:iam::000000000001:root"]"#,
        r#""arn:aws:iam::000000000001:user/uma""#,
        r#""arn:aws:iam::000000000001:role/service-role/Admin""#,
    ] {
        let with = format!(r#""Principal": {{"AWS": {principal}}}"#);
        assert_eq!(parse_result(&statement(&["Principal"], &with)), "ok", "{with}");
    }
    let old = Policy::parse(&statement(&[], ""), PolicyKind::Key).expect("the version is optional");
    assert_eq!(old.version, Version::V2008);
}

#[test]
fn condition_values_have_the_type_of_their_operator() {
    for (condition, expected) in [
        (r#"{"Foo": {"kms:ValidTo": "c"}}"#, "Condition: 'Foo' is not an IAM condition operator"),
        (r#"{"NullIfExists": {"kms:ValidTo": true}}"#, "Condition: 'NullIfExists' is not"),
        (
            r#"{"ForSomeValues:Bool": {"kms:ValidTo": true}}"#,
            "Condition: 'ForSomeValues:Bool' is not",
        ),
        (r#"{"Bool": true}"#, "Condition.Bool: expected an object, found true or false"),
        (r#"{"Bool": {}}"#, "Condition.Bool: is empty"),
        (r#"{"Bool": {"a": true}}"#, "Condition.Bool: Conclave never sets the condition key 'a'"),
        (r#"{"Bool": {"kms:MultiRegion": []}}"#, "Condition.Bool.kms:MultiRegion: is empty"),
        (
            r#"{"Bool": {"kms:MultiRegion": "yes"}}"#,
            "Condition.Bool.kms:MultiRegion: 'yes' is not true or false",
        ),
        (
            r#"{"Bool": {"kms:MultiRegion": null}}"#,
            "Condition.Bool.kms:MultiRegion: expected a string, found null",
        ),
        (
            r#"{"NumericEquals": {"kms:ValidTo": "inf"}}"#,
            "Condition.NumericEquals.kms:ValidTo: 'inf' is not a number",
        ),
        (
            r#"{"DateEquals": {"kms:ValidTo": "today"}}"#,
            "Condition.DateEquals.kms:ValidTo: 'today' is not a date",
        ),
        (
            r#"{"IpAddress": {"aws:SourceIp": "1.2.3.4/33"}}"#,
            "Condition.IpAddress.aws:SourceIp: '1.2.3.4/33' is not",
        ),
        (r#"[]"#, "Condition: expected an object, found a list"),
    ] {
        let parse_result = parse_result(&statement(&[], &format!(r#""Condition": {condition}"#)));
        assert!(
            parse_result.starts_with(&format!("Statement[0].{expected}")),
            "{condition}\n{parse_result}"
        );
    }
    let with = r#""Condition": {"ForAllValues:NumericEqualsIfExists": {"kms:ValidTo": [1, "2"]}}"#;
    let policy = Policy::parse(&statement(&[], with), PolicyKind::Key).expect("a valid policy");
    let [condition] = policy.statements[0].conditions.as_slice() else { panic!("{policy:?}") };
    assert_eq!(condition.operator.comparison, Comparison::NumericEquals);
    assert!(condition.operator.if_exists && condition.operator.quantifier.is_some());
    assert_eq!(condition.values, Values::Number(vec![1.0, 2.0]));
}

#[test]
fn elements_that_could_never_work_are_refused_with_advice() {
    let condition = |json: &str| statement(&[], &format!(r#""Condition": {json}"#));
    let key = |name: &str| condition(&format!(r#"{{"StringNotEquals": {{"{name}": "a"}}}}"#));
    let value = |text: &str| {
        let document = condition(&format!(r#"{{"StringLike": {{"aws:username": "{text}"}}}}"#));
        document.replacen('{', r#"{"Version": "2012-10-17", "#, 1)
    };
    let action = |name: &str| statement(&["Action"], &format!(r#""Action": "{name}""#));
    for (document, expected) in [
        (key("kms:ViaService"), "No AWS service calls Conclave"),
        (key("aws:SourceVpce"), "Name the network with IpAddress"),
        (key("aws:PrincipalOrgID"), "knows no organizations"),
        (key("kms:RecipientAttestation:PCR0"), "does not verify attestation"),
        (key("aws:SourceIpp"), "never sets the condition key 'aws:SourceIpp'"),
        (key("kms:EncryptionContext:"), "never sets"),
        (key("aws:ResourceTag/${aws:username}"), "work only in values"),
        (key("aws:TagKeys"), "Write ForAnyValue:StringNotEquals"),
        (condition(r#"{"Bool": {"aws:SourceIp": true}}"#), "has the type IP address"),
        (condition(r#"{"ArnLike": {"aws:username": "*"}}"#), "has the type String"),
        (condition(r#"{"ArnLike": {"aws:PrincipalArn": "arn:aws:*"}}"#), "six parts"),
        (condition(r#"{"StringEquals": {"aws:username": "${aws:username}"}}"#), "need \"Version\""),
        (value("${aws:userid}"), "never sets the condition key 'aws:userid'"),
        (value("${aws:TagKeys}"), "needs a single value"),
        (value("${aws:username"), "lacks the }"),
        (value("${aws:username, x}"), "in single quotes"),
        (action("kms:Decrpyt"), "matches no action"),
        (action("kms:ReEncrypt"), "needs kms:ReEncryptFrom"),
        (action("conclave:AddNodes"), "only kms: actions"),
        (statement(&["Resource"], r#""Resource": "arn:aws:kms""#), "is not '*' or an ARN"),
        (statement(&["Principal"], r#""NotPrincipal": "*""#), "Use Principal"),
    ] {
        let result = parse_result(&document);
        assert!(result.contains(expected), "{document}\n{result}");
    }
}

#[test]
fn an_identity_policy_has_no_principal_and_may_name_conclave_actions() {
    let document = statement(&["Principal", "Action"], r#""Action": "conclave:List*""#);
    assert_eq!(Policy::parse(&document, PolicyKind::Identity).unwrap().principals().count(), 0);
    let error = Policy::parse(&statement(&[], ""), PolicyKind::Identity).unwrap_err();
    assert!(error.to_string().starts_with("Statement[0].Principal: 'Principal' is not allowed"));
}

#[test]
fn principals_of_other_accounts_are_refused() {
    let with = r#""Principal": {"AWS": ["*", "000000000002"]}"#;
    let policy =
        Policy::parse(&statement(&["Principal"], with), PolicyKind::Key).expect("a valid policy");
    let error = policy.check_account(ACCOUNT).expect_err("the account differs");
    assert_eq!(
        error.to_string(),
        "Policy contains a statement with one or more invalid principals. \
         Statement[0].Principal.AWS names 'arn:aws:iam::000000000002:root'"
    );
}

/// Random JSON built from the vocabulary of policies.
fn json(depth: u32) -> impl Strategy<Value = String> {
    let names = [
        "Version",
        "Id",
        "Statement",
        "Sid",
        "Effect",
        "Principal",
        "NotPrincipal",
        "Action",
        "NotAction",
        "Resource",
        "NotResource",
        "Condition",
        "AWS",
        "StringEquals",
        "Bool",
        "DateEquals",
        "IpAddress",
        "NumericEquals",
        "kms:ValidTo",
    ];
    let texts = [
        "2012-10-17",
        "Allow",
        "Deny",
        "*",
        "kms:*",
        "arn:aws:iam::000000000001:user/uma",
        "true",
        "2026-01-01T00:00:00+23:59",
        "-262144-01-01",
        "999999999999999",
        "1.2.3.4/",
        "::/0",
        "",
    ];
    let leaf = prop_oneof![
        prop::sample::select(texts.to_vec()).prop_map(|text| format!("{text:?}")),
        "[0-9]{1,3}",
        Just("null".to_owned()),
    ];
    leaf.prop_recursive(depth, 64, 6, move |inner| {
        let member = (prop::sample::select(names.to_vec()), inner.clone());
        let member = member.prop_map(|(name, value)| format!("{name:?}: {value}"));
        prop_oneof![
            prop::collection::vec(inner, 0..4).prop_map(|list| format!("[{}]", list.join(","))),
            prop::collection::vec(member, 0..8).prop_map(|list| format!("{{{}}}", list.join(","))),
        ]
    })
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(1024))]

    /// Any input gives a policy or a short error, never a panic.
    #[test]
    fn no_input_panics(text in any::<String>(), document in json(6), condition in json(3)) {
        let with = format!(r#""Condition": {{"DateEquals": {{"kms:ValidTo": {condition}}}}}"#);
        for document in [text, document, statement(&[], &with)] {
            prop_assert!(parse_result(&document).len() < 1024);
        }
    }
}
