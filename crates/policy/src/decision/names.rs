//! Finds the statements that single out a principal by its name.

use super::matcher::Matcher;
use crate::condition_key::ConditionKey;
use crate::context::Context;
use crate::syntax::condition::Condition;
use crate::syntax::document::{Policy, Statement};
use crate::syntax::principal::Principal;

/// No certificate has this name, so it stands for a caller whom a policy does not mention.
const NOBODY: &str = "~";

impl Policy {
    /// The statements that may treat the principal `name` unlike any other new principal, each
    /// with its `Sid` or its number. Such a statement lists the name, matches it with a pattern, or
    /// compares the caller's name with something else, such as a tag.
    pub fn statements_about(&self, account: &str, name: &str) -> Vec<(String, &Statement)> {
        let named = caller_context(account, name);
        let unnamed = caller_context(account, NOBODY);
        let singles_out = |condition: &Condition| {
            condition.variables().any(is_callers_name)
                || is_callers_name(&condition.key)
                    && (condition.variables().next().is_some()
                        || Matcher::new(&named).condition(condition)
                            != Matcher::new(&unnamed).condition(condition))
        };
        let mut found = Vec::new();
        for (index, statement) in self.statements.iter().enumerate() {
            let mut principals = statement.principals.iter().flat_map(|it| &it.values);
            if principals.any(|it| matches!(it, Principal::User(user) if user.name() == name))
                || statement.conditions.iter().any(singles_out)
            {
                found.push((statement.label(index), statement));
            }
        }
        found
    }

    /// Likewise for the holders of the role `name`: the statements that list it, or test a caller's name.
    pub fn statements_about_role(&self, account: &str, name: &str) -> Vec<(String, &Statement)> {
        let is_role = |principal: &Principal| match principal {
            Principal::Role { account: id, name: path } => {
                id.as_str() == account && path.rsplit('/').next() == Some(name)
            }
            _ => false,
        };
        let tests_name = |condition: &Condition| {
            is_callers_name(&condition.key) || condition.variables().any(is_callers_name)
        };
        let mut found = Vec::new();
        for (index, statement) in self.statements.iter().enumerate() {
            let mut principals = statement.principals.iter().flat_map(|it| &it.values);
            if principals.any(is_role) || statement.conditions.iter().any(tests_name) {
                found.push((statement.label(index), statement));
            }
        }
        found
    }
}

fn is_callers_name(key: &ConditionKey) -> bool {
    matches!(key, ConditionKey::Username | ConditionKey::PrincipalArn)
}

fn caller_context(account: &str, name: &str) -> Context {
    let mut context = Context::default();
    context.insert(ConditionKey::Username, vec![name.to_owned()]);
    context.insert(ConditionKey::PrincipalArn, vec![format!("arn:aws:iam::{account}:user/{name}")]);
    context
}
