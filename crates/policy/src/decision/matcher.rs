//! Compares the elements of statements with a request.

use std::borrow::Cow;
use std::net::IpAddr;

use super::truth::Truth;
use crate::condition_key::{ConditionKey, ValueType};
use crate::context::{AccessRequest, Context, DenyMeaning, Reading};
use crate::limits::MATCH_STEPS_MAX;
use crate::syntax::condition::{Condition, Values, parse_bool, parse_number};
use crate::syntax::document::{Statement, StatementEffect};
use crate::syntax::operator::{Comparison, Quantifier};
use crate::syntax::pattern::Pattern;
use crate::syntax::principal::Principal;
use crate::syntax::wildcard::{self, BYTES_PER_STEP, Budget, Token};

/// The fixed cost of a comparison of strings, an allocation or a search in the context.
const OVERHEAD_STEPS: usize = 8;
/// The cost of converting a character to lower case.
const LOWERCASE_STEPS: usize = 8;
/// Limits the memory for substituted variables to less than 2 MiB.
const COPIED_BYTES_PER_STEP: usize = 4;

impl Statement {
    pub(crate) fn matches_principal(
        &self,
        request: &AccessRequest<'_>,
        meaning: DenyMeaning,
    ) -> bool {
        let Some(named) = &self.principals else { return true };
        // In `NotPrincipal`, a further match would be a further exemption.
        let ignores_paths =
            meaning == DenyMeaning::WithAws && self.effect.is_restrictive() && !named.negated;
        let needs_name = self.needs_names(request);
        named.matches(|principal| {
            principal.matches(request, ignores_paths)
                && !(needs_name && *principal == Principal::Everyone)
        })
    }

    /// Whether the statement counts only as far as it names the other account. A Deny never needs to.
    fn needs_names(&self, request: &AccessRequest<'_>) -> bool {
        self.effect == StatementEffect::Allow && request.crosses_accounts()
    }

    /// Whether an entry of `Resource` lets an Allow cross to a resource of `account`. In a key
    /// policy, `*` is the key itself, and the `Principal` does the naming.
    pub(crate) fn crosses_with(&self, resource: &Pattern, account: &str) -> bool {
        !self.resources.negated
            && match self.principals {
                Some(_) => resource.variables.is_empty(),
                None => resource.written_account() == Some(account),
            }
    }

    /// Whether `Action` or `NotAction` selects an action, given in lower case with its prefix.
    pub fn matches_action(&self, lowercase_action: &str) -> bool {
        self.actions.matches(|pattern| pattern.matches_lowercase_action(lowercase_action))
    }
}

/// Compares the resources and conditions of a single policy with a request.
pub(crate) struct Matcher<'a> {
    context: &'a Context,
    /// Empty for the request as it is.
    pub(crate) reading: Reading,
    budget: Budget,
}

impl<'a> Matcher<'a> {
    pub(crate) fn new(context: &'a Context) -> Self {
        Self { context, reading: Reading::default(), budget: Budget::new(MATCH_STEPS_MAX) }
    }

    pub(crate) fn is_exhausted(&self) -> bool {
        self.budget.is_exhausted()
    }

    /// The work of the comparisons so far.
    pub(crate) fn steps(&self) -> usize {
        MATCH_STEPS_MAX - self.budget.remaining()
    }

    /// Whether the comparisons so far have used only a small part of the budget.
    pub(crate) fn is_cheap(&self) -> bool {
        self.budget.remaining() > MATCH_STEPS_MAX / 16 * 15
    }

    /// Whether the resource and all conditions match.
    pub(crate) fn applies(&self, statement: &Statement, request: &AccessRequest<'_>) -> bool {
        let effect = statement.effect;
        self.resource(statement, request).satisfies(effect)
            && statement.conditions.iter().all(|c| self.condition(c).satisfies(effect))
    }

    pub(crate) fn resource(&self, statement: &Statement, request: &AccessRequest<'_>) -> Truth {
        let needs_name = statement.needs_names(request);
        let matches = |pattern| {
            if needs_name && !statement.crosses_with(pattern, request.resource_account) {
                return Truth::False;
            }
            self.text(pattern, Comparison::StringLike, request.resource)
        };
        let is_negated = statement.resources.negated && !needs_name;
        self.any(&statement.resources.values, matches).negate_if(is_negated)
    }

    /// The count of a limit belongs to its statement, so the callers compare that themselves.
    pub(crate) fn condition(&self, condition: &Condition) -> Truth {
        if condition.key == ConditionKey::UsesInHour {
            return Truth::True;
        }
        let operator = condition.operator;
        let negated = operator.comparison.is_negated();
        let values = self.reading.get(&condition.key, self.context);
        if let (Comparison::Null, Values::Bool(listed)) = (operator.comparison, &condition.values) {
            // In AWS, the session of a role has no user name.
            let is_nameless =
                self.reading.role.is_some() && condition.key == ConditionKey::Username;
            return listed.contains(&(values.is_empty() || is_nameless)).into();
        }
        if values.is_empty() {
            return Truth::from(match operator.quantifier {
                _ if operator.if_exists => true,
                Some(Quantifier::All) => true,
                Some(Quantifier::Any) => false,
                None => negated,
            });
        }
        let holds = |value: &String| self.is_listed(condition, value).negate_if(negated);
        match (condition.key.definition().multivalued, operator.quantifier) {
            (true, Some(Quantifier::Any)) => self.any(values, holds),
            (true, _) => !self.any(values, |value| !holds(value)),
            // A single-valued key has several values if names in the request differ only in case.
            (false, _) => {
                let first = holds(&values[0]);
                let agree =
                    first != Truth::Unknown && values[1..].iter().all(|v| holds(v) == first);
                if agree { first } else { Truth::Unknown }
            }
        }
    }

    /// Whether a value of the request matches any value of the condition, ignoring a negation.
    fn is_listed(&self, condition: &Condition, value: &str) -> Truth {
        let comparison = condition.operator.comparison;
        let number = || self.budget.spend(value.len()).and_then(|()| parse_number(value));
        let result = match &condition.values {
            Values::Text(listed) => {
                let any =
                    |patterns: &[Pattern]| self.any(patterns, |p| self.text(p, comparison, value));
                Some(match self.reading.ignores_paths {
                    true => any(listed).max(any(&condition.without_paths)),
                    false => any(listed),
                })
            }
            Values::Number(listed) => number()
                .map(|number| self.any(listed, |&limit| compare(comparison, number, limit).into())),
            Values::Date(listed) => number().map(|seconds| {
                self.any(listed, |date| {
                    let limit = date.unix_timestamp() as f64 + f64::from(date.millisecond()) / 1e3;
                    compare(comparison, seconds, limit).into()
                })
            }),
            Values::Bool(listed) => parse_bool(value).map(|value| listed.contains(&value).into()),
            Values::Network(listed) => value.parse().ok().map(|address: IpAddr| {
                self.any(listed, |network| network.contains(address.to_canonical()).into())
            }),
        };
        result.unwrap_or(Truth::Unknown)
    }

    fn text(&self, pattern: &Pattern, comparison: Comparison, value: &str) -> Truth {
        if self.budget.spend(OVERHEAD_STEPS).is_none() {
            return Truth::Unknown;
        }
        let tokens = match self.substitute(pattern) {
            Ok(tokens) => tokens,
            Err(result) => return result,
        };
        Truth::from(match comparison {
            Comparison::StringEqualsIgnoreCase | Comparison::StringNotEqualsIgnoreCase => {
                self.equals_ignore_case(&tokens, value)
            }
            _ if comparison.value_type() == ValueType::Arn => self.arn(&tokens, value),
            _ => wildcard::matches(&tokens, value, 0, &self.budget),
        })
    }

    /// Replaces the variables by plain text. The error is the result of every comparison: a variable
    /// without a value matches nothing, and a variable with different values is ambiguous.
    fn substitute<'p>(&self, pattern: &'p Pattern) -> Result<Cow<'p, [Token]>, Truth> {
        let mut tokens = Cow::Borrowed(pattern.tokens.as_slice());
        if !pattern.variables.is_empty() {
            self.budget
                .spend(OVERHEAD_STEPS * tokens.len() + pattern.as_str().len())
                .ok_or(Truth::Unknown)?;
        }
        for variable in &pattern.variables {
            let values = self.reading.get(&variable.key, self.context);
            let value = values.first().or(variable.default.as_ref()).ok_or(Truth::False)?;
            let steps = values.len() * (1 + value.len() / COPIED_BYTES_PER_STEP);
            if self.budget.spend(steps).is_none() || values.iter().any(|other| other != value) {
                return Err(Truth::Unknown);
            }
            tokens.to_mut()[variable.index] = Token::Text(value.clone());
        }
        Ok(tokens)
    }

    fn equals_ignore_case(&self, tokens: &[Token], value: &str) -> Option<bool> {
        let mut found = value.chars().flat_map(char::to_lowercase);
        for token in tokens {
            let Token::Text(text) = token else { return None };
            for expected in text.chars().flat_map(char::to_lowercase) {
                self.budget.spend(LOWERCASE_STEPS)?;
                if found.next() != Some(expected) {
                    return Some(false);
                }
            }
        }
        Some(found.next().is_none())
    }

    /// Compares each of the six parts of an ARN separately.
    fn arn(&self, tokens: &[Token], value: &str) -> Option<bool> {
        self.budget.spend(OVERHEAD_STEPS + value.len() / BYTES_PER_STEP)?;
        match value.match_indices(':').nth(4) {
            None => Some(false),
            Some(_) if tokens == [Token::Star] => Some(true),
            Some((colon, _)) => wildcard::matches(tokens, value, colon + 1, &self.budget),
        }
    }

    /// The logical OR of `test` over the items.
    fn any<'i, T>(&self, items: &'i [T], test: impl Fn(&'i T) -> Truth) -> Truth {
        let mut result = Truth::False;
        for item in items {
            if self.budget.spend(1).is_none() {
                return Truth::Unknown;
            }
            result = result.max(test(item));
            if result == Truth::True {
                break;
            }
        }
        result
    }
}

fn compare(comparison: Comparison, value: f64, limit: f64) -> bool {
    use Comparison::*;
    match comparison {
        NumericLessThan | DateLessThan => value < limit,
        NumericLessThanEquals | DateLessThanEquals => value <= limit,
        NumericGreaterThan | DateGreaterThan => value > limit,
        NumericGreaterThanEquals | DateGreaterThanEquals => value >= limit,
        _ => value == limit,
    }
}
