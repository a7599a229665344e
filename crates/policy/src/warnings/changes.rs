//! Finds the Deny statements that apply to more requests under AWS's meaning.

use super::conditions::holds;
use super::environment::Environment;
use super::shape::Shape;
use crate::condition_key::ConditionKey;
use crate::decision::readings::{ASSUMED_ROLE, DIFFERING_KEYS};
use crate::syntax::condition::{Condition, Values};
use crate::syntax::document::{Policy, Statement, StatementEffect};
use crate::syntax::operator::Comparison;
use crate::syntax::pattern::Pattern;
use crate::syntax::principal::Principal;

impl Policy {
    /// The statements whose effect depends on the [`DenyMeaning`](crate::DenyMeaning): the `Sid` or
    /// the position, and the requests that the statement denies in addition. The second text quotes
    /// nothing from the policy.
    pub fn widened_denies(&self) -> Vec<(String, &'static str)> {
        let numbered = self.statements.iter().enumerate();
        numbered.filter_map(|(index, it)| Some((it.label(index), widening(it)?))).collect()
    }
}

pub(super) const ROLE_HOLDERS: &str = "every caller who holds a role, built-in roles included";

/// The requests that a statement denies only under AWS's meaning.
pub(super) fn widening(statement: &Statement) -> Option<&'static str> {
    if statement.effect != StatementEffect::Deny {
        return None;
    }
    let named = statement.principals.iter().filter(|named| !named.negated);
    let has_path = named.flat_map(|named| &named.values).any(Principal::has_path);
    let conditions = &statement.conditions;
    let resources = statement.resources.values.iter().flat_map(Pattern::variables);
    let mut variables = resources.chain(conditions.iter().flat_map(Condition::variables));
    if conditions.iter().any(selects_roles) {
        Some("the holders of the roles in aws:PrincipalArn")
    } else if has_path {
        Some("the holders of the roles that Principal names with a path")
    } else if variables.any(|key| DIFFERING_KEYS.contains(key)) {
        Some("the callers for whom a policy variable has another value in AWS")
    } else {
        conditions.iter().find_map(widening_of_condition)
    }
}

fn widening_of_condition(condition: &Condition) -> Option<&'static str> {
    let comparison = condition.operator.comparison;
    let gains = |here: &str, in_aws: Option<&str>| {
        condition.variables().next().is_some()
            || !holds(condition, Some(here)) && holds(condition, in_aws)
    };
    match condition.key {
        ConditionKey::PrincipalType if gains("User", Some(ASSUMED_ROLE)) => Some(ROLE_HOLDERS),
        ConditionKey::Username
            if comparison == Comparison::Null && condition.values != Values::Bool(vec![false]) =>
        {
            Some(ROLE_HOLDERS)
        }
        ConditionKey::MultiFactorAuthPresent if gains("false", None) => {
            Some("callers without a second factor")
        }
        _ if !comparison.is_negated() && !condition.without_paths.is_empty() => {
            Some("requests for the roles that a condition names with a path")
        }
        _ => None,
    }
}

/// Whether a condition on `aws:PrincipalArn` can hold for a role of a caller, but not for the caller.
pub(super) fn selects_roles(condition: &Condition) -> bool {
    let comparison = condition.operator.comparison;
    let roles = Shape::role_arn(&Environment::default());
    let mut patterns = condition.patterns().iter().chain(&condition.without_paths);
    condition.key == ConditionKey::PrincipalArn
        && !comparison.is_negated()
        && patterns.any(|pattern| {
            let includes_users = pattern.as_str() == "*" || pattern.as_str().ends_with(":*");
            !includes_users && roles.fits(pattern, comparison.ignores_case())
        })
}
