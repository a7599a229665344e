//! Across accounts, both sides must name each other, and no wildcard crosses.

use conclave_policy::{Environment, Layer, Mode, Outcome, PolicyKind};
use serde_json::{Value, json};

use crate::case::{ACCOUNT, Case, KEY, OTHER_ACCOUNT, ROOT, allow, deny, parse};

const FOREIGN_UMA: &str = "arn:aws:iam::222222222222:user/uma";
const NO_KEY_POLICY: Outcome = Outcome::ImplicitDeny(Layer::KeyPolicy);
const NO_ROLE: Outcome = Outcome::ImplicitDeny(Layer::Identity);

fn foreign(key_policy: &[Value], identity: Value) -> Case {
    Case { account: OTHER_ACCOUNT, ..Case::new(key_policy, &[allow(identity)]) }
}

fn to(principal: &str) -> Value {
    json!({"Principal": {"AWS": principal}})
}

#[test]
fn the_key_policy_must_name_the_caller() {
    for (elements, expected) in [
        (to(OTHER_ACCOUNT), Outcome::Allow),
        (to(FOREIGN_UMA), Outcome::Allow),
        (to("arn:aws:iam::222222222222:role/app"), Outcome::Allow),
        (to("*"), NO_KEY_POLICY),
        (json!({"Principal": "*"}), NO_KEY_POLICY),
        (to(ROOT), NO_KEY_POLICY),
        (to("arn:aws:iam::111111111111:role/app"), NO_KEY_POLICY),
        (json!({"Principal": {"AWS": FOREIGN_UMA}, "NotResource": "arn:x:*"}), NO_KEY_POLICY),
    ] {
        for mode in [Mode::Strict, Mode::Aws] {
            let case =
                Case { mode, ..foreign(&[allow(elements.clone())], json!({"Resource": KEY})) };
            assert_eq!(case.verdict(None).outcome, expected, "{elements}");
            assert_eq!(case.verdict(Some("g")).outcome, Outcome::Allow);
        }
    }
}

#[test]
fn a_role_must_name_the_keys_account_even_with_a_grant() {
    for (elements, expected) in [
        (json!({"Resource": KEY}), Outcome::Allow),
        (json!({"Resource": "arn:aws:kms:*:111111111111:*"}), Outcome::Allow),
        (json!({"Resource": "*"}), NO_ROLE),
        (json!({"Resource": "arn:aws:kms:*"}), NO_ROLE),
        (json!({"Resource": "arn:aws:kms:*:11111111111?:key/*"}), NO_ROLE),
        (json!({"Resource": ["*", "arn:aws:kms:*:111111111111:key/other"]}), NO_ROLE),
        (json!({"NotResource": "arn:aws:kms:*:111111111111:key/other"}), NO_ROLE),
        (json!({"Resource": "arn:aws:kms:*:${aws:PrincipalTag/a}:key/*"}), NO_ROLE),
    ] {
        let case = foreign(&[allow(to(FOREIGN_UMA))], elements.clone());
        let case = Case { mode: Mode::Aws, ..case.with("aws:PrincipalTag/a", &[ACCOUNT]) };
        for grant in [None, Some("g")] {
            assert_eq!(case.verdict(grant).outcome, expected, "{elements}");
        }
        let explained = case.run(|policies, request| policies.explain(request, &case.context));
        assert_eq!(explained.with_grant(true).obstacles.is_empty(), expected == Outcome::Allow);
    }
}

#[test]
fn a_deny_needs_no_name() {
    let named = allow(to(OTHER_ACCOUNT));
    let by_key = foreign(&[named.clone(), deny(to("*"))], json!({"Resource": KEY}));
    assert_eq!(by_key.verdict(Some("g")).outcome, Outcome::ExplicitDeny(Layer::KeyPolicy));
    let mut by_role = foreign(&[named], json!({"Resource": KEY}));
    assert!(!Case { key_policy: None, ..by_role.clone() }.is_allowed());
    by_role.identity[0].push(deny(json!({})));
    assert_eq!(by_role.verdict(Some("g")).outcome, Outcome::ExplicitDeny(Layer::Identity));
}

fn warnings(statements: &[Value], kind: PolicyKind) -> Vec<String> {
    let environment = Environment {
        account: Some(ACCOUNT.to_owned()),
        users: Some([].into()),
        ..Environment::default()
    };
    parse(statements, kind).warnings(&environment).into_iter().map(|it| it.text).collect()
}

#[test]
fn warnings_know_what_crosses() {
    let shared = allow(to(FOREIGN_UMA));
    let from_other = |principal: &str| {
        let mut elements = to(principal);
        elements["Condition"] = json!({"StringEquals": {"kms:CallerAccount": OTHER_ACCOUNT}});
        allow(elements)
    };
    for (statements, expected) in [
        (vec![shared.clone(), deny(to(ROOT))], Some("does not bind")),
        (vec![from_other("*")], Some("can never hold")),
        (vec![shared.clone(), deny(to("*"))], None),
        (vec![shared, deny(json!({"Principal": {"AWS": [ROOT, OTHER_ACCOUNT]}}))], None),
        (vec![from_other(OTHER_ACCOUNT)], None),
    ] {
        let found = warnings(&statements, PolicyKind::Key);
        assert_eq!(found.len(), usize::from(expected.is_some()), "{found:?}");
        assert!(expected.is_none_or(|text| found[0].contains(text)), "{found:?}");
    }
    let role =
        allow(json!({"Action": "kms:Decrypt", "Resource": "arn:aws:kms:*:222222222222:key/*"}));
    assert_eq!(warnings(&[role], PolicyKind::Identity), [""; 0]);
}

#[test]
fn only_the_own_account_counts_for_a_lockout() {
    let locks = |statements: &[Value]| {
        parse(statements, PolicyKind::Key).locks_everybody_out(Some(ACCOUNT))
    };
    assert!(locks(&[allow(to(OTHER_ACCOUNT))]));
    assert!(!locks(&[allow(to(ROOT)), deny(to(OTHER_ACCOUNT))]));
}
