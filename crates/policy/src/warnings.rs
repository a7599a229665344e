//! Warnings about valid statements that probably do not mean what the author intends.

use crate::action::{CONCLAVE_ACTIONS, KMS_ACTIONS};
use crate::condition_key::ConditionKey;
use crate::error::truncated;
use crate::syntax::condition::{Condition, Values};
use crate::syntax::document::{Policy, PolicyKind, Statement, StatementEffect};
use crate::syntax::operator::{Comparison, Quantifier};
use crate::syntax::principal::{Principal, is_role_name};

impl Policy {
    /// The known traps in the policy, each with the statement and a remedy.
    pub fn warnings(&self) -> Vec<String> {
        let mut warnings = Vec::new();
        for (index, statement) in self.statements.iter().enumerate() {
            let actions = matched_actions(statement, self.kind);
            let mut found = statement_warnings(statement, &actions);
            for condition in &statement.conditions {
                found.extend(operator_warning(statement, condition));
            }
            let mut keys: Vec<_> = statement.condition_keys().collect();
            keys.sort();
            keys.dedup();
            found.extend(keys.into_iter().filter_map(|key| key_warning(key, &actions)));
            let label = statement.label(index);
            let label = label.escape_debug();
            warnings.extend(found.iter().map(|text| format!("Statement {label}: {text}.")));
        }
        warnings
    }
}

fn matched_actions(statement: &Statement, kind: PolicyKind) -> Vec<&'static str> {
    let own = if kind == PolicyKind::Identity { CONCLAVE_ACTIONS } else { &[] };
    let known = KMS_ACTIONS.iter().chain(own).copied();
    known.filter(|action| statement.matches_action(&action.to_ascii_lowercase())).collect()
}

fn statement_warnings(statement: &Statement, actions: &[&str]) -> Vec<String> {
    let mut warnings = Vec::new();
    if statement.principals.as_ref().is_some_and(|principals| principals.negated) {
        warnings.push(
            "Deny with NotPrincipal exempts every caller who is named by user or role, and a \
             node refuses the account in the list. AWS needs the account in the list"
                .to_owned(),
        );
    }
    for principal in statement.principals.iter().flat_map(|principals| &principals.values) {
        if matches!(principal, Principal::Role { name, .. } if !is_role_name(name)) {
            warnings.push(format!("{principal} matches nobody. Name a role without a path"));
        }
    }
    let names_alias = statement.resources.values.iter().any(|it| it.as_str().contains(":alias/"));
    if statement.principals.is_some() && names_alias {
        warnings.push(
            "the resource of a key policy is never an alias. Use kms:ResourceAliases".to_owned(),
        );
    }
    if actions.is_empty() {
        warnings.push("NotAction excludes every action, so the statement has no effect".to_owned());
    }
    let is_allow = statement.effect == StatementEffect::Allow;
    if is_allow && statement.actions.negated && actions.contains(&"conclave:UpdateRole") {
        warnings.push(
            "Allow with NotAction includes the conclave: actions, so the holder can change roles. \
             List the allowed actions under Action"
                .to_owned(),
        );
    }
    warnings
}

fn operator_warning(statement: &Statement, condition: &Condition) -> Option<String> {
    let Condition { operator, key, .. } = condition;
    let name = name_of(key);
    let is_allow = statement.effect == StatementEffect::Allow;
    let is_negated = operator.comparison.is_negated();
    let requires_key = |other: &Condition| {
        other.key == *key
            && other.operator.comparison == Comparison::Null
            && other.values == Values::Bool(vec![false])
    };
    match operator.quantifier {
        _ if *key == ConditionKey::PrincipalArn
            && condition.written.iter().any(|it| it.contains(":role/")) =>
        {
            Some(format!("{name} is never the ARN of a role. Name the role under Principal"))
        }
        Some(Quantifier::All) if is_allow && !statement.conditions.iter().any(requires_key) => {
            Some(format!(
                "{operator} also allows a request without {name}. Add \"Null\": {{\"{name}\": \"false\"}}"
            ))
        }
        Some(Quantifier::Any) if is_negated => Some(format!(
            "{operator} holds as soon as one value of {name} is not listed, and never holds without \
             the key. To test that no value is listed, use ForAllValues"
        )),
        _ if !is_allow
            && *key == ConditionKey::MultiFactorAuthAge
            && !(operator.if_exists || is_negated || operator.comparison == Comparison::Null) =>
        {
            Some(format!(
                "{name} is absent without a second factor, so the Deny misses callers without a \
                 second factor. Use conclave:MfaAge, which is always set"
            ))
        }
        _ => None,
    }
}

fn key_warning(key: &ConditionKey, actions: &[&str]) -> Option<String> {
    let name = name_of(key);
    if !actions.iter().any(|action| key.applies_to(action)) {
        return Some(format!(
            "no action of the statement has {name}, so the key is always absent. See \
             docs/condition-keys.md for the actions that have the key"
        ));
    }
    let controlling = match key {
        ConditionKey::ResourceTag(_) => "kms:TagResource or kms:UntagResource",
        ConditionKey::PrincipalTag(_) => "conclave:SetPrincipalTags",
        ConditionKey::RequestAlias | ConditionKey::ResourceAliases => {
            "kms:CreateAlias, kms:UpdateAlias or kms:DeleteAlias"
        }
        _ => return None,
    };
    Some(format!(
        "access depends on {name}, so a principal with {controlling} can change who has access. \
         Restrict these actions"
    ))
}

fn name_of(key: &ConditionKey) -> String {
    truncated(&key.to_string()).escape_debug().to_string()
}
