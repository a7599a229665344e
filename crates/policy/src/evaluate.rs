//! Partial policy evaluation, for the lockout check of PutKeyPolicy: does the new policy still
//! allow the caller to replace the policy? Conditions are not evaluated yet, so the result errs on
//! the side of denial.

use crate::document::{Policy, Statement, StatementEffect};

/// A principal's request to perform an action on a resource.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct AccessRequest<'a> {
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
    pub fn allows_unconditionally(&self, request: &AccessRequest<'_>) -> bool {
        let mut allowed = false;
        for statement in self.statements.iter().filter(|statement| statement.matches(request)) {
            match statement.effect {
                StatementEffect::Deny => return false,
                StatementEffect::Allow => allowed |= statement.conditions.is_empty(),
            }
        }
        allowed
    }
}

impl Statement {
    /// Whether principal, action and resource match. Ignores the conditions.
    fn matches(&self, request: &AccessRequest<'_>) -> bool {
        self.principals.matches(|named| named.matches(request.account, request.principal))
            && self.actions.matches(|action| action.matches_ignore_case(request.action))
            && self.resources.matches(|resource| resource.matches(request.resource))
    }
}
