//! What a remedy allows beyond the denied request: one principal, one action and one resource.

use std::fmt;

use super::remedy::{Remedy, is_session, quote, user_arn};
use crate::action::{can_lead_to_use, has_resources};
use crate::condition_key::ConditionKey;
use crate::context::AccessRequest;
use crate::syntax::condition::Condition;
use crate::syntax::document::Statement;
use crate::syntax::element::Selector;
use crate::syntax::operator::Comparison;
use crate::syntax::pattern::Pattern;

/// Further requests that a remedy allows, unless another statement still stops them.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Excess {
    /// The requests of other principals.
    Principals,
    /// Other actions. The text describes the statement's element.
    Actions(String),
    /// Other keys, aliases, principals or roles. The text describes the statement's element.
    Resources(String),
    /// The same request with other values of these condition keys.
    Values(Vec<String>),
    /// The action itself can lead to further rights, as `kms:TagResource` can.
    FurtherUse,
}

impl Excess {
    /// The excess of an Allow for only the request, which lacks the `dropped` conditions.
    pub(super) fn of_allow(request: &AccessRequest<'_>, dropped: &[&Condition]) -> Vec<Self> {
        let mut all = Vec::new();
        // A policy can name the role of a session, but not the subject.
        all.extend(is_session(request).then_some(Self::Principals));
        if request.resource != "*" && !is_literal(request.resource) {
            all.push(Self::Resources(quote(&[request.resource.to_owned()])));
        }
        all.extend(Self::of_conditions(request, dropped.iter().copied()));
        all.extend(Self::of_action(request));
        all
    }

    /// The excess of the `remedy` that exempts the request from `deny`. An exemption limits only one
    /// element of the statement, and holds for everything that the other elements match.
    pub(super) fn of_exemption(
        deny: &Statement,
        remedy: &Remedy,
        request: &AccessRequest<'_>,
    ) -> Vec<Self> {
        let extended = match remedy {
            Remedy::AddValues { key, .. } => Some(key),
            _ => None,
        };
        let names_caller = matches!(remedy, Remedy::AddEntry { element: "NotPrincipal", .. })
            || matches!(extended, Some(ConditionKey::PrincipalArn | ConditionKey::Username));
        let names_action = matches!(remedy, Remedy::AddEntry { element: "NotAction", .. });

        let mut all = Vec::new();
        if is_session(request) || !(names_caller || deny.has_only_caller(request)) {
            all.push(Self::Principals);
        }
        let has_other_actions = !names_action && !deny.has_only_action(request);
        if has_other_actions {
            all.push(Self::Actions(describe(&deny.actions)));
        }
        // The other actions can have resources, even if the request's action has none.
        let is_of_role = deny.principals.is_none();
        if !deny.has_only_resource(request)
            || is_of_role && has_other_actions && request.resource == "*"
        {
            all.push(Self::Resources(describe(&deny.resources)));
        }
        let others = deny.conditions.iter().filter(|condition| Some(&condition.key) != extended);
        all.extend(Self::of_conditions(request, others));
        all.extend(Self::of_action(request));
        all
    }

    fn of_conditions<'a>(
        request: &AccessRequest<'_>,
        conditions: impl Iterator<Item = &'a Condition>,
    ) -> Option<Self> {
        let varying = conditions.filter(|condition| can_vary(condition, request));
        let keys: Vec<_> = varying.map(|condition| condition.key.to_string()).collect();
        (!keys.is_empty()).then_some(Self::Values(keys))
    }

    fn of_action(request: &AccessRequest<'_>) -> Option<Self> {
        // Such a request concerns a new key, or fails.
        let lacks_key = request.action.starts_with("kms:") && request.resource == "*";
        (can_lead_to_use(request.action) && !lacks_key).then_some(Self::FurtherUse)
    }
}

impl fmt::Display for Excess {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Principals => f.write_str("the change also applies to other principals"),
            Self::Actions(text) => write!(f, "the change also applies to other actions: {text}"),
            Self::Resources(text) => {
                write!(f, "the change also applies to other keys and resources: {text}")
            }
            Self::Values(keys) => {
                write!(f, "the change also applies to other values of {}", quote(keys))
            }
            Self::FurtherUse => {
                f.write_str("this action can give the caller or others further use of keys")
            }
        }
    }
}

impl Statement {
    /// Whether the statement can match no other name than the caller's.
    pub(super) fn has_only_caller(&self, request: &AccessRequest<'_>) -> bool {
        let caller = user_arn(request);
        let names_caller = |condition: &Condition| {
            condition.key == ConditionKey::PrincipalArn
                && condition.operator.comparison == Comparison::ArnEquals
                && condition.written.iter().all(|arn| *arn == caller)
        };
        match &self.principals {
            Some(named) => !named.negated && named.values.iter().all(|it| it.to_string() == caller),
            None => self.conditions.iter().any(names_caller),
        }
    }

    pub(super) fn has_only_action(&self, request: &AccessRequest<'_>) -> bool {
        let is_own = |action: &Pattern| action.as_str().eq_ignore_ascii_case(request.action);
        !self.actions.negated && self.actions.values.iter().all(is_own)
    }

    /// Whether the statement matches the request's action on no other resource. A key policy
    /// governs a single key.
    pub(super) fn has_only_resource(&self, request: &AccessRequest<'_>) -> bool {
        let is_own = |resource: &Pattern| resource.as_str() == request.resource;
        self.principals.is_some()
            || can_name_resource(request)
                && !self.resources.negated
                && self.resources.values.iter().all(is_own)
    }
}

/// Whether the request's resource, as an entry of `Resource`, matches nothing else. The entry `*`
/// also matches every key.
pub(super) fn can_name_resource(request: &AccessRequest<'_>) -> bool {
    match request.resource {
        "*" => !has_resources(request.action),
        arn => is_literal(arn),
    }
}

/// Whether a condition can hold for one request and fail for another, with the same principal,
/// action and resource.
pub(super) fn can_vary(condition: &Condition, request: &AccessRequest<'_>) -> bool {
    // The request chooses the properties of a new key.
    let is_fixed = |key: &ConditionKey| key.is_fixed() && request.action != "kms:CreateKey";
    let mut keys = condition.variables().chain([&condition.key]);
    keys.any(|key| key.applies_to(request.action) && !is_fixed(key))
}

fn is_literal(text: &str) -> bool {
    !text.contains(['*', '?', '$'])
}

fn describe(element: &Selector<Pattern>) -> String {
    let entries: Vec<_> = element.values.iter().map(|entry| entry.as_str().to_owned()).collect();
    let start = if element.negated { "all except " } else { "" };
    format!("{start}{}", quote(&entries))
}
