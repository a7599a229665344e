//! A *limit* is a statement with the condition key `conclave:UsesInHour`, which counts the successful
//! uses that have matched the rest of that statement. Each limit has a counter, named by its `Sid`.

use super::condition::{Condition, Values};
use super::document::{Policy, Statement, StatementEffect};
use super::operator::{Comparison, Operator};
use crate::condition_key::ConditionKey;
use crate::error::{ElementError, PolicyError, truncated};
use crate::limits::{USE_LIMITS_MAX, USES_MAX};

const OPERATOR: Operator = Operator {
    quantifier: None,
    comparison: Comparison::NumericGreaterThanEquals,
    if_exists: false,
};

impl Statement {
    /// For a limit, the number of uses in an hour from which the statement applies.
    pub fn uses_max(&self) -> Option<u32> {
        match &self.limit_condition()?.values {
            Values::Number(numbers) => numbers.first().map(|number| *number as u32),
            _ => None,
        }
    }

    /// False for a limit, unless `action` uses a key. So no limit locks out its own repair.
    pub(crate) fn can_count(&self, action: &str) -> bool {
        self.uses_max().is_none() || ConditionKey::UsesInHour.applies_to(action)
    }

    fn limit_condition(&self) -> Option<&Condition> {
        self.conditions.iter().find(|condition| condition.key == ConditionKey::UsesInHour)
    }
}

impl Policy {
    /// The limits, each with its `Sid`.
    pub fn use_limits(&self) -> impl Iterator<Item = (&str, &Statement)> {
        let limits = self.statements.iter().filter(|statement| statement.uses_max().is_some());
        limits.map(|limit| (limit.sid.as_deref().unwrap_or_default(), limit))
    }

    /// Whether a statement has the effect `Alert`.
    pub fn has_alerts(&self) -> bool {
        self.statements.iter().any(|statement| statement.effect == StatementEffect::Alert)
    }

    /// Checks that the policies of one key or role together have room for their limits.
    ///
    /// # Errors
    /// [`PolicyError::TooManyLimits`].
    pub fn check_limit_count(policies: &[Self]) -> Result<(), PolicyError> {
        match policies.iter().flat_map(Self::use_limits).count() {
            0..=USE_LIMITS_MAX => Ok(()),
            count => Err(PolicyError::TooManyLimits { count }),
        }
    }

    /// Refuses every other use of the condition key than a limit.
    pub(super) fn check_limits(&self) -> Result<(), PolicyError> {
        for (number, statement) in self.statements.iter().enumerate() {
            if let Some(advice) = self.find_fault_of_limit(statement) {
                let key = ConditionKey::UsesInHour.to_string();
                let path = format!("Statement[{number}]");
                return Err(ElementError::not_allowed(&key, advice).at(&path));
            }
        }
        Self::check_limit_count(std::slice::from_ref(self))
    }

    fn find_fault_of_limit(&self, statement: &Statement) -> Option<&'static str> {
        let mentions = statement.condition_keys().filter(|key| **key == ConditionKey::UsesInHour);
        let condition = match (mentions.count(), statement.limit_condition()) {
            (0, _) => return None,
            _ if statement.effect == StatementEffect::Allow => {
                return Some(
                    "A limit has the effect Deny or Alert. Put it into a statement of its own",
                );
            }
            (1, Some(condition)) if condition.operator == OPERATOR => condition,
            _ => return Some("Use the key once, with the operator NumericGreaterThanEquals"),
        };
        let is_count = |it: f64| it.fract() == 0.0 && (1.0..=f64::from(USES_MAX)).contains(&it);
        let sid = statement.sid.as_deref().unwrap_or_default();
        let namesakes = self.statements.iter().filter(|other| other.sid == statement.sid);
        if !matches!(&condition.values, Values::Number(it) if it.len() == 1 && is_count(it[0])) {
            Some("Give a single whole number from 1 to 1000000000")
        } else if sid.is_empty() || truncated(sid) != sid || namesakes.count() > 1 {
            Some("The Sid names the limit's counter. Give a unique Sid of at most 64 characters")
        } else {
            None
        }
    }
}
