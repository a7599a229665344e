//! Searches for a different request that the unchanged policies would allow.

use crate::condition_key::ConditionKey;
use crate::context::{AccessRequest, Context};
use crate::decision::{Outcome, Policies};
use crate::syntax::condition::{Condition, Values};
use crate::syntax::document::StatementEffect;
use crate::syntax::operator::Comparison;

/// Each attempt costs an evaluation.
const ATTEMPTS_MAX: usize = 16;

/// Tries values from the conditions for each key that the caller controls.
pub(super) fn find_request_change(
    policies: &Policies<'_>,
    request: &AccessRequest<'_>,
    context: &Context,
) -> Option<(ConditionKey, Vec<String>)> {
    let action = request.action.to_ascii_lowercase();
    let mut changed = context.clone();
    policies
        .statements()
        .filter(|statement| {
            statement.effect != StatementEffect::Alert
                && statement.matches_principal(request, policies.meaning)
                && statement.matches_action(&action)
        })
        .flat_map(|statement| &statement.conditions)
        .filter(|condition| {
            condition.key.is_chosen_by_caller() && condition.key.applies_to(request.action)
        })
        .flat_map(|condition| {
            attempts(condition).into_iter().map(|values| (&condition.key, values))
        })
        .take(ATTEMPTS_MAX)
        .find(|(key, values)| {
            changed.insert((*key).clone(), values.clone());
            let outcome = policies.evaluate(request, &changed, None).outcome;
            changed.insert((*key).clone(), context.get(key).to_vec());
            outcome == Outcome::Allow
        })
        .map(|(key, values)| (key.clone(), values))
}

/// Values on both sides of the condition.
fn attempts(condition: &Condition) -> Vec<Vec<String>> {
    let mut values = match &condition.values {
        _ if condition.operator.comparison == Comparison::Null => Vec::new(),
        Values::Text(_) => {
            let literals = condition.written.iter().filter(|text| !text.contains(['*', '?', '$']));
            literals.take(2).map(|text| vec![text.clone()]).collect()
        }
        Values::Number(limits) => {
            let near = limits.iter().take(1).flat_map(|limit| [*limit, limit + 1.0, limit - 1.0]);
            near.filter(|number| *number >= 0.0).map(|number| vec![number.to_string()]).collect()
        }
        Values::Bool(_) => vec![vec!["true".to_owned()], vec!["false".to_owned()]],
        Values::Date(_) | Values::Network(_) => Vec::new(),
    };
    // A caller can always omit a pair of the encryption context or a tag.
    if condition.key.parameter().is_some() {
        values.push(Vec::new());
    }
    values
}
