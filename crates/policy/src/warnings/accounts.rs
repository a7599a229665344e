//! What a statement can match in other accounts, and the warnings about it.

use std::borrow::Cow;

use super::environment::Environment;
use super::findings::Findings;
use crate::condition_key::ConditionKey;
use crate::syntax::account::AccountId;
use crate::syntax::document::{Policy, Statement, StatementEffect};
use crate::syntax::principal::Principal;

impl Policy {
    /// The account of the policy's key: `known`, or else the account that the policy names first.
    pub(super) fn own_account<'a>(&'a self, known: Option<&'a str>) -> Option<&'a str> {
        known.or_else(|| self.principals().find_map(Principal::account).map(AccountId::as_str))
    }
}

impl Environment {
    /// The environment in which the statement sees `key`.
    pub(super) fn for_key(&self, statement: &Statement, key: &ConditionKey) -> Cow<'_, Self> {
        use ConditionKey as K;
        let is_key_policy = statement.principals.is_some();
        let can_be_foreign = match key {
            K::GranteePrincipal | K::RetiringPrincipal => true,
            K::PrincipalAccount | K::CallerAccount | K::PrincipalArn => {
                is_key_policy && self.can_cross(statement)
            }
            K::ResourceAccount => !is_key_policy && self.can_cross(statement),
            _ => false,
        };
        if can_be_foreign { self.with_any_account() } else { Cow::Borrowed(self) }
    }

    /// The environment for an ARN that can be in another account, if the domain may have one.
    pub(super) fn with_any_account(&self) -> Cow<'_, Self> {
        match self.is_single_account {
            true => Cow::Borrowed(self),
            false => Cow::Owned(Self { account: None, ..self.clone() }),
        }
    }

    /// Whether the statement can apply to a request across accounts.
    fn can_cross(&self, statement: &Statement) -> bool {
        let own = self.account.as_deref();
        let is_other = |account: &str| AccountId::parse(account).is_some() && Some(account) != own;
        let mut accounts = statement.resources.values.iter().filter_map(|it| it.written_account());
        statement.effect == StatementEffect::Deny
            || match &statement.principals {
                Some(named) => named.values.iter().any(|principal| principal.is_foreign(own)),
                None => accounts.any(is_other),
            }
    }
}

/// Warns of a Deny for the key's own account in a policy that also admits another account. In a
/// domain with one account, such a Deny binds everybody.
pub(super) fn check_deny(
    policy: &Policy,
    deny: &Statement,
    environment: &Environment,
    findings: &mut Findings,
) {
    let own = policy.own_account(environment.account.as_deref());
    let Some(denied) = deny.principals.as_ref().filter(|named| !named.negated) else { return };
    let is_own_root = |it: &Principal| matches!(it, Principal::Account(_)) && !it.is_foreign(own);
    if deny.effect != StatementEffect::Deny || !denied.values.iter().any(is_own_root) {
        return;
    }
    let is_bound = |admitted: &Principal| {
        denied.values.iter().any(|it| {
            it == admitted
                || it.is_collective()
                    && it.account().is_none_or(|id| Some(id) == admitted.account())
        })
    };
    let allows = policy.statements.iter().filter(|it| it.effect == StatementEffect::Allow);
    let mut admitted = allows.flat_map(|it| &it.principals).flat_map(|named| &named.values);
    if let Some(foreign) = admitted.find(|it| it.is_foreign(own) && !is_bound(it)) {
        findings.advise(format!(
            "the Deny names only the key's own account, and so does not bind {foreign}. Write \
             \"Principal\": \"*\" to bind every account"
        ));
    }
}
