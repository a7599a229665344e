//! Warnings about valid statements that probably do not mean what the author intends.
//!
//! A *defect* is a part of a statement that can never match, or that always matches against its
//! evident intent. The other warnings are *advice* about a statement that can be right.

mod accounts;
mod changes;
mod conditions;
mod elements;
mod environment;
mod findings;
mod shape;
mod use_limits;
mod values;

use std::collections::BTreeSet;

pub use self::environment::Environment;
pub use self::findings::Warning;
use self::findings::{Findings, name_of};
use crate::action::{CONCLAVE_ACTIONS, KMS_ACTIONS, is_action_on_key};
use crate::condition_key::ConditionKey;
use crate::context::DenyMeaning;
use crate::syntax::condition::{Condition, Values};
use crate::syntax::document::{Policy, PolicyKind, Statement, StatementEffect};
use crate::syntax::operator::{Comparison, Quantifier};
use crate::syntax::principal::Principal;

impl Policy {
    /// The known traps in the policy.
    pub fn warnings(&self, environment: &Environment) -> Vec<Warning> {
        let mut findings = Findings::default();
        for (index, statement) in self.statements.iter().enumerate() {
            findings.statement = statement.label(index);
            let actions = matched_actions(statement, self.kind);
            elements::check_principals(statement, environment, &mut findings);
            accounts::check_deny(self, statement, environment, &mut findings);
            elements::check_actions(statement, &actions, &mut findings);
            if !actions.is_empty() {
                elements::check_resources(statement, &actions, environment, &mut findings);
                check_conditions(statement, &actions, environment, &mut findings);
                use_limits::check_limit(statement, &actions, &mut findings);
            }
            check_meaning(statement, environment.meaning, &mut findings);
        }
        findings.warnings
    }

    /// Whether a key policy lets nobody replace the policy, whatever the caller and the request.
    /// Only callers of the key's `account` can, so the statements for other accounts do not matter.
    pub fn locks_everybody_out(&self, account: Option<&str>) -> bool {
        let own = self.own_account(account);
        let is_everybody = |it: &Principal| it.is_collective() && !it.is_foreign(own);
        let relevant = || self.statements.iter().filter(|it| it.matches_action("kms:putkeypolicy"));
        let denies_all = |it: &Statement| {
            it.effect == StatementEffect::Deny
                && it.conditions.is_empty()
                && !it.resources.negated
                && it.resources.values.iter().any(|resource| resource.as_str() == "*")
                && it
                    .principals
                    .as_ref()
                    .is_some_and(|named| !named.negated && named.values.iter().any(is_everybody))
        };
        let allows_somebody = |it: &Statement| {
            let mut principals = it.principals.iter().flat_map(|named| &named.values);
            it.effect == StatementEffect::Allow
                && principals.any(|named| !named.has_path() && !named.is_foreign(own))
        };
        self.kind == PolicyKind::Key
            && (relevant().any(denies_all) || !relevant().any(allows_somebody))
    }
}

fn matched_actions(statement: &Statement, kind: PolicyKind) -> Vec<&'static str> {
    let known = KMS_ACTIONS.iter().chain(CONCLAVE_ACTIONS).copied();
    known
        .filter(|action| kind == PolicyKind::Identity || is_action_on_key(action))
        .filter(|action| statement.matches_action(&action.to_ascii_lowercase()))
        .collect()
}

fn check_meaning(statement: &Statement, meaning: DenyMeaning, findings: &mut Findings) {
    let Some(callers) = changes::widening(statement) else { return };
    if meaning == DenyMeaning::Literal {
        findings.defect(format!(
            "the Deny misses {callers}, until an operator runs `conclave upgrade finalize`"
        ));
    } else if callers == changes::ROLE_HOLDERS {
        findings.advise(format!(
            "nobody assumes a role here, so the Deny counts {callers}, as the session of a role. \
             Name the denied roles instead"
        ));
    }
}

/// Reports at most one defect for each key.
fn check_conditions(
    statement: &Statement,
    actions: &[&str],
    environment: &Environment,
    findings: &mut Findings,
) {
    for key in statement.condition_keys().collect::<BTreeSet<_>>() {
        let with_key = actions.iter().filter(|action| key.applies_to(action)).count();
        if with_key == 0 {
            findings.defect(format!(
                "no action of the statement has {}, so the key is always absent. See \
                 docs/condition-keys.md for the actions that have the key",
                name_of(key)
            ));
            continue;
        }
        if *key == ConditionKey::UsesInHour {
            continue;
        }
        let environment = &*environment.for_key(statement, key);
        let on_key = || statement.conditions.iter().filter(|condition| condition.key == *key);
        let is_in_every_action = with_key == actions.len();
        if let Some(text) = on_key().find_map(|it| values::find_defect(statement, it, environment))
        {
            findings.defect(text);
        } else if let Some(text) =
            conditions::find_defect(statement, key, is_in_every_action, environment)
        {
            // A rule can name a region before the region has a node.
            let may_change =
                *key == ConditionKey::NodeRegion && environment.values.contains_key(key);
            findings.add(text, !may_change);
        }
        for text in
            on_key().filter_map(|it| operator_warning(statement, it)).chain(key_warning(key))
        {
            findings.advise(text);
        }
    }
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

fn key_warning(key: &ConditionKey) -> Option<String> {
    let name = name_of(key);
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
