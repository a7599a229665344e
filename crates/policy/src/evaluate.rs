//! The beginnings of policy evaluation. Conditions are not evaluated yet, so the result errs on the
//! side of denial.

use crate::document::{Effect, Policy, Statement};

/// A principal's request to perform an action on a resource.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Question<'a> {
    /// The caller's account. The account's root principal matches every caller of the account.
    pub account: &'a str,
    /// The name of the caller.
    pub principal: &'a str,
    /// `kms:` and an operation's name.
    pub action: &'a str,
    /// A key's ARN.
    pub resource: &'a str,
}

impl Policy {
    /// Whether the policy allows the request regardless of conditions: an `Allow` without
    /// conditions matches, and no `Deny` matches, with or without conditions.
    pub fn allows_surely(&self, asked: &Question<'_>) -> bool {
        let mut allowed = false;
        for statement in self.statements.iter().filter(|statement| statement.covers(asked)) {
            match statement.effect {
                Effect::Deny => return false,
                Effect::Allow => allowed |= statement.conditions.is_empty(),
            }
        }
        allowed
    }
}

impl Statement {
    /// Whether principal, action and resource match. Ignores the conditions.
    fn covers(&self, asked: &Question<'_>) -> bool {
        self.principals.covers(|named| named.matches(asked.account, asked.principal))
            && self.actions.covers(|action| action.matches_any_case(asked.action))
            && self.resources.covers(|resource| resource.matches(asked.resource))
    }
}
