//! Properties of the evaluator on generated cases.

use conclave_policy::{Context, DenyMeaning, Layer, Mode, Outcome, Policies};
use proptest::prelude::*;
use serde_json::json;

use crate::case::{Case, deny};
use crate::generator::generate;

/// Like [`cases`], with the key in the caller's account.
pub(crate) fn local_cases() -> impl Strategy<Value = Case> {
    cases().prop_map(|case| Case { resource_account: case.account, ..case })
}

/// Generated cases in both modes. Some single-valued keys have a second value.
pub(crate) fn cases() -> impl Strategy<Value = Case> {
    (any::<u64>(), any::<u64>(), any::<[bool; 4]>()).prop_map(|(seed, other, flags)| {
        let [is_strict, is_same_account, is_ambiguous, is_literal] = flags;
        let mut case = generate(seed);
        case.mode = if is_strict { Mode::Strict } else { Mode::Aws };
        case.meaning = if is_literal { DenyMeaning::Literal } else { DenyMeaning::WithAws };
        if is_same_account {
            case.resource_account = case.account;
        }
        for (key, values) in generate(other).context.iter() {
            if is_ambiguous && key.parameter().is_some() {
                case.context.insert(key.clone(), [case.context.get(key), values].concat());
            }
        }
        case
    })
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(1000))]

    #[test]
    fn a_deny_wins_over_every_allow_and_grant(mut case in cases(), in_key_policy: bool, position: usize) {
        match &mut case.key_policy {
            Some(list) if in_key_policy => list.insert(position % (list.len() + 1), deny(json!({"Principal": "*"}))),
            _ => case.identity.insert(position % (case.identity.len() + 1), vec![deny(json!({}))]),
        }
        prop_assert!(matches!(case.verdict(Some("g")).outcome, Outcome::ExplicitDeny(_)));
    }

    #[test]
    fn a_grant_overcomes_exactly_the_implicit_denials(case in cases()) {
        let is_foreign = case.account != case.resource_account;
        let expected = match case.verdict(None).outcome {
            lacks_role @ Outcome::ImplicitDeny(Layer::Identity) if is_foreign => lacks_role,
            Outcome::ImplicitDeny(_) => Outcome::Allow,
            other => other,
        };
        prop_assert_eq!(case.verdict(Some("g")).outcome, expected);
    }

    #[test]
    fn a_layer_without_an_allow_gives_no_access(mut case in cases(), in_key_policy: bool) {
        let lists = match &mut case.key_policy {
            Some(list) if in_key_policy => std::slice::from_mut(list),
            _ => {
                case.mode = Mode::Strict;
                &mut case.identity
            }
        };
        for statement in lists.iter_mut().flatten().filter(|statement| statement["Effect"] == "Allow") {
            statement.as_object_mut().unwrap().remove("NotAction");
            statement["Action"] = json!("kms:VerifyMac");
        }
        prop_assert!(!case.is_allowed());
    }

    #[test]
    fn the_meaning_of_aws_only_denies_and_only_through_a_listed_statement(case in cases()) {
        let [before, after] = [DenyMeaning::Literal, DenyMeaning::WithAws]
            .map(|meaning| Case { meaning, ..case.clone() }.verdict(None).outcome);
        let is_announced = case.run(|Policies { key_policy, identity, .. }, _| {
            let mut all = identity.iter().map(|owner| owner.policy).chain(*key_policy);
            all.any(|policy| policy.depends_on_meaning() && !policy.widened_denies().is_empty())
        });
        prop_assert!(before == after || is_announced && matches!(after, Outcome::ExplicitDeny(_)));
    }

    #[test]
    fn strict_allows_a_subset_of_aws(case in cases()) {
        let [strict, aws] = [Mode::Strict, Mode::Aws].map(|mode| Case { mode, ..case.clone() }.is_allowed());
        prop_assert!(aws || !strict);
    }

    #[test]
    fn a_second_value_of_a_single_valued_key_never_gains_access(case in cases()) {
        let is_allowed = case.is_allowed();
        for (key, values) in case.context.iter().filter(|(key, values)| key.parameter().is_some() && values.len() > 1) {
            for value in values {
                let plain = case.clone().with(&key.to_string(), &[value]);
                prop_assert!(plain.is_allowed() || !is_allowed);
            }
        }
    }

    #[test]
    fn the_announced_condition_keys_suffice(case in cases()) {
        let verdict = case.run(|policies, request| {
            let mut context = Context::default();
            for key in policies.condition_keys(request) {
                context.insert(key.clone(), case.context.get(key).to_vec());
            }
            policies.evaluate(request, &context, None)
        });
        prop_assert_eq!(verdict, case.verdict(None));
    }
}
