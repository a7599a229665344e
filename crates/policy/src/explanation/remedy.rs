//! Edits of a policy that remove an obstacle.

use std::fmt;

use serde_json::json;

use crate::action::has_resources;
use crate::condition_key::{ConditionKey, ValueType};
use crate::context::{AccessRequest, Context};
use crate::decision::Layer;
use crate::syntax::condition::Condition;
use crate::syntax::document::Statement;
use crate::syntax::operator::{Comparison, Operator};
use crate::syntax::principal::Principal;

/// An edit of the statement or the layer that an [`Obstacle`](crate::Obstacle) names.
#[derive(Debug, Clone, PartialEq)]
#[expect(missing_docs, reason = "the variants explain the fields")]
pub enum Remedy {
    /// Adds an entry to `Principal`, `NotPrincipal`, `Action`, `NotAction` or `Resource`.
    AddEntry { element: &'static str, entry: String },
    /// Adds values to a condition, and creates the condition if necessary.
    AddValues { operator: Operator, key: ConditionKey, values: Vec<String> },
    /// Removes a condition.
    RemoveCondition { operator: Operator, key: ConditionKey },
    /// Adds a statement, given as JSON, to any policy of the layer.
    AddStatement(String),
    /// Removes the statement.
    RemoveStatement,
}

/// A condition of a new statement: the operator and the key of `condition`, with these values.
pub(super) struct Restriction<'a> {
    condition: &'a Condition,
    values: &'a [String],
}

impl<'a> Restriction<'a> {
    /// A copy of a condition that the request meets.
    pub(super) fn keep(condition: &'a Condition) -> Self {
        Self { condition, values: &condition.written }
    }

    /// A failed condition with the request's values in place of its own, if it can list them.
    pub(super) fn adapt(condition: &'a Condition, context: &'a Context) -> Option<Self> {
        let values = context.get(&condition.key);
        let is_possible =
            !condition.operator.comparison.is_negated() && can_list(condition, values);
        is_possible.then_some(Self { condition, values })
    }
}

impl Remedy {
    /// A statement that allows only this action on this resource for the caller, under the conditions.
    pub(super) fn new_statement(
        layer: Layer,
        request: &AccessRequest<'_>,
        conditions: &[Restriction<'_>],
    ) -> Self {
        let mut element = json!({});
        for Restriction { condition, values } in conditions {
            element[condition.operator.to_string()][condition.key.to_string()] = json!(values);
        }
        let caller = user_arn(request);
        let mut members = vec![r#""Effect":"Allow""#.to_owned()];
        match layer {
            Layer::KeyPolicy => members.push(format!(r#""Principal":{}"#, json!({"AWS": caller}))),
            // A role can have further holders.
            Layer::Identity => element["ArnEquals"]["aws:PrincipalArn"] = json!(caller),
        }
        members.push(format!(r#""Action":{}"#, json!(request.action)));
        members.push(match (layer, request.resource) {
            // In a key policy, `*` means this key.
            (Layer::KeyPolicy, _) => r#""Resource":"*""#.to_owned(),
            // Matches `*` itself, and no existing key.
            (_, "*") if has_resources(request.action) => r#""NotResource":"arn:*""#.to_owned(),
            (_, resource) => format!(r#""Resource":{}"#, json!(resource)),
        });
        if element != json!({}) {
            members.push(format!(r#""Condition":{element}"#));
        }
        Self::AddStatement(format!("{{{}}}", members.join(",")))
    }

    /// Makes a failed condition of an Allow hold.
    pub(super) fn satisfy(condition: &Condition, context: &Context) -> Self {
        let Condition { operator, key, .. } = condition;
        let extended = Self::list_values(condition, context);
        extended
            .filter(|_| !operator.comparison.is_negated())
            .unwrap_or_else(|| Self::RemoveCondition { operator: *operator, key: key.clone() })
    }

    /// Exempts the request from a Deny. Prefers the exceptions that the statement already has.
    /// Without a `context`, the exception names no value of the request.
    pub(super) fn exempt(
        statement: &Statement,
        request: &AccessRequest<'_>,
        context: Option<&Context>,
    ) -> Self {
        if let Some(principals) = &statement.principals {
            if principals.negated {
                return Self::AddEntry { element: "NotPrincipal", entry: user_arn(request) };
            }
            if matches!(principals.values[..], [Principal::User(_)]) {
                return Self::RemoveStatement;
            }
        }
        let negated = statement.conditions.iter().filter(|c| c.operator.comparison.is_negated());
        if let Some(remedy) = negated.filter_map(|c| Self::list_values(c, context?)).next() {
            return remedy;
        }
        if statement.actions.negated {
            return Self::AddEntry { element: "NotAction", entry: request.action.to_owned() };
        }
        let operator =
            Operator { quantifier: None, comparison: Comparison::ArnNotEquals, if_exists: false };
        Self::AddValues {
            operator,
            key: ConditionKey::PrincipalArn,
            values: vec![user_arn(request)],
        }
    }

    /// Adds the request's values to a condition. Returns `None` unless the new entries would match
    /// exactly these values.
    fn list_values(condition: &Condition, context: &Context) -> Option<Self> {
        let Condition { operator, key, written, .. } = condition;
        let mut values = context.get(key).to_vec();
        values.retain(|value| !written.contains(value));
        let is_possible = can_list(condition, &values);
        is_possible.then(|| Self::AddValues { operator: *operator, key: key.clone(), values })
    }
}

/// Whether the values, as entries of the condition, would match exactly themselves.
fn can_list(condition: &Condition, values: &[String]) -> bool {
    use Comparison::*;
    let comparison = condition.operator.comparison;
    let is_exact = |value: &String| match comparison.value_type() {
        ValueType::Text => !value.contains(['*', '?', '$']),
        ValueType::Arn => !value.contains(['*', '?', '$']) && value.split(':').count() >= 6,
        ValueType::Network => true,
        ValueType::Number => matches!(comparison, NumericEquals | NumericNotEquals),
        ValueType::Date | ValueType::Bool => false,
    };
    !values.is_empty() && values.iter().all(is_exact)
}

impl fmt::Display for Remedy {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::AddEntry { element, entry } => write!(f, "add {entry} to {element}"),
            Self::AddValues { operator, key, values } => {
                write!(f, "add {} to the condition {operator} {}", quote(values), key_name(key))
            }
            Self::RemoveCondition { operator, key } => {
                write!(f, "remove the condition {operator} {}", key_name(key))
            }
            Self::AddStatement(json) => write!(f, "add the statement {json}"),
            Self::RemoveStatement => f.write_str("remove the statement"),
        }
    }
}

/// Whether the caller is the subject of a token. Only such a name has a slash.
pub(super) fn is_session(request: &AccessRequest<'_>) -> bool {
    request.principal.contains('/')
}

/// The ARN under which a policy names the caller.
pub(super) fn user_arn(request: &AccessRequest<'_>) -> String {
    match request.roles {
        [role] if is_session(request) => format!("arn:aws:iam::{}:role/{role}", request.account),
        _ => format!("arn:aws:iam::{}:user/{}", request.account, request.principal),
    }
}

/// The first few values in quotes, each with a limited length.
pub(super) fn quote(values: &[String]) -> String {
    const VALUES_SHOWN_MAX: usize = 3;
    let shown = values.iter().take(VALUES_SHOWN_MAX);
    let mut parts: Vec<_> = shown.map(|value| format!("'{}'", shorten(value))).collect();
    if values.len() > VALUES_SHOWN_MAX {
        parts.push(format!("and {} more", values.len() - VALUES_SHOWN_MAX));
    }
    parts.join(", ")
}

pub(super) fn key_name(key: &ConditionKey) -> String {
    shorten(&key.to_string())
}

fn shorten(text: &str) -> String {
    /// Enough for the ARN of a key or a user.
    const CHARS_MAX: usize = 100;
    match text.char_indices().nth(CHARS_MAX) {
        Some((end, _)) => format!("{}...", &text[..end]),
        None => text.to_owned(),
    }
}
