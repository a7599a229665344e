//! Finds the conditions that never hold, or that always hold against their evident intent.

use super::environment::{Environment, is_account};
use super::findings::{describe_values, name_of};
use crate::condition_key::{ConditionKey, ValueType};
use crate::context::Context;
use crate::decision::matcher::Matcher;
use crate::decision::readings::ASSUMED_ROLE;
use crate::decision::truth::Truth;
use crate::syntax::condition::{Condition, Values};
use crate::syntax::document::{Statement, StatementEffect};
use crate::syntax::operator::Comparison;

/// Limits the work, which grows with the square of the number of values.
const LIMITS_MAX: usize = 64;

/// Tries all conditions of a statement on one key together, with a sample of every possible result.
/// `is_in_every_action` says whether every action of the statement has the key.
pub(super) fn find_defect(
    statement: &Statement,
    key: &ConditionKey,
    is_in_every_action: bool,
    environment: &Environment,
) -> Option<String> {
    use ConditionKey as K;
    let conditions: Vec<_> = statement.conditions.iter().filter(|it| it.key == *key).collect();
    let has_variable = conditions.iter().any(|it| it.variables().next().is_some());
    if conditions.is_empty() || has_variable || key.definition().multivalued {
        return None;
    }
    let values = samples(key, &conditions, environment)?;
    let mut samples: Vec<_> = values.iter().map(|value| Some(value.as_str())).collect();
    if !(is_in_every_action && is_always_set(key))
        || environment.has_sessions && *key == K::Username
    {
        samples.push(None);
    }
    let is_deny = statement.effect.is_restrictive();
    let in_aws = match key {
        K::PrincipalType => vec![Some(ASSUMED_ROLE)],
        K::MultiFactorAuthPresent | K::Username => vec![None],
        _ => Vec::new(),
    };
    let all_hold = |value: &Option<&str>| conditions.iter().all(|it| holds(it, *value));
    let tests_presence = conditions.iter().any(|it| it.operator.comparison == Comparison::Null);
    let fact = match environment.values_of(key) {
        _ if tests_presence && is_always_set(key) => "Conclave always sets the key".to_owned(),
        Some(values) => describe_values(&values),
        None => "Check the limits. All conditions of a statement must hold together".to_owned(),
    };
    let name = name_of(key);
    if !(samples.iter().any(all_hold) || is_deny && in_aws.iter().any(all_hold)) {
        let verb = match statement.effect {
            StatementEffect::Allow => "allows",
            StatementEffect::Deny => "denies",
            StatementEffect::Alert => "reports",
        };
        return Some(format!(
            "the condition on {name} can never hold here, so the statement {verb} nobody. {fact}"
        ));
    }
    let is_unintended = match key {
        _ if tests_presence => true,
        K::PrincipalType => !in_aws.iter().all(all_hold),
        K::MultiFactorAuthPresent | K::MfaAge | K::Approvals => true,
        K::CurrentTime | K::EpochTime => false,
        // "Deny in this place" is meant to hold. "Deny everywhere else" is not.
        _ if is_account(key) || matches!(key, K::RequestedRegion | K::NodeRegion) => {
            is_deny && conditions.iter().any(|it| it.operator.comparison.is_negated())
        }
        _ => is_deny,
    };
    (is_unintended && samples.iter().all(all_hold)).then(|| {
        format!("the condition on {name} always holds here, so it tells no callers apart. {fact}")
    })
}

/// Whether a condition without variables holds if its key has the value.
pub(super) fn holds(condition: &Condition, value: Option<&str>) -> bool {
    let mut context = Context::default();
    context.insert(condition.key.clone(), value.into_iter().map(str::to_owned).collect());
    Matcher::new(&context).condition(condition) != Truth::False
}

/// Values of a key that together give every possible result of the conditions.
fn samples(
    key: &ConditionKey,
    conditions: &[&Condition],
    environment: &Environment,
) -> Option<Vec<String>> {
    if let Some(values) = environment.values_of(key) {
        return Some(values);
    }
    let mut limits = Vec::new();
    for condition in conditions.iter().filter(|it| it.operator.comparison != Comparison::Null) {
        match &condition.values {
            Values::Number(numbers) => limits.extend(numbers.iter().map(|it| *it as i64)),
            Values::Date(dates) => limits.extend(dates.iter().map(|it| it.unix_timestamp())),
            _ => return None,
        }
    }
    let is_time = key.definition().value_type == ValueType::Date;
    let min = if is_time { i64::try_from(environment.now_seconds).ok()? } else { 0 };
    let near = limits.iter().flat_map(|limit| [-1, 0, 1].map(|step| limit.saturating_add(step)));
    let possible = near.filter(|number| *number > min).chain([min]);
    (limits.len() <= LIMITS_MAX).then(|| possible.map(|number| number.to_string()).collect())
}

/// Whether every request for an action with the key has a value. In AWS, some are often absent.
fn is_always_set(key: &ConditionKey) -> bool {
    use ConditionKey::*;
    is_account(key)
        || matches!(
            key,
            CurrentTime
                | EpochTime
                | SourceIp
                | SecureTransport
                | RequestedRegion
                | PrincipalArn
                | PrincipalType
                | Username
                | MultiFactorAuthPresent
                | EncryptionAlgorithm
                | MultiRegion
                | ReEncryptOnSameKey
                | GrantIsForAwsResource
                | BypassPolicyLockoutSafetyCheck
                | NodeRegion
                | Approvals
                | MfaAge
        )
}
