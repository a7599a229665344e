//! Requests across accounts. A model has only its own account's side of such a request, and assumes
//! that the other side allows it.

use std::sync::Arc;

use conclave_audit::accounts::caller_account;
use conclave_audit::subject::split_subject_name;
use conclave_kms::Scope;
use conclave_policy::{
    Environment, Policy, PolicyError, PolicyKind, Principal, StatementEffect, without_role_path,
};
use conclave_proto::{audit::Entry, v1::KeyMetadata};
use serde_json::json;

use super::model::{Key, Model};
use crate::account::{CallerAccount, account_in};

impl Model {
    /// Whether a resource is in the model's account. Only an ARN can name another account.
    pub fn owns(&self, resource: &str) -> bool {
        self.account == CallerAccount::Only
            || account_in(resource).is_none_or(|account| account == self.domain.account)
    }

    /// Whether `entry` is about a key of the model's account, or about one of its callers.
    pub fn is_concerned_by(&self, entry: &Entry) -> bool {
        let named = entry.resources.iter().chain(entry.checks.iter().map(|it| &it.resource));
        let keys: Vec<_> = named.filter(|name| name.contains(":key/")).collect();
        // A node acts for the account of the key.
        let is_for_key = entry.principal.starts_with("node/") && !keys.is_empty();
        keys.iter().any(|arn| self.owns(arn) && account_in(arn).is_some())
            || self.foreign_caller(entry).is_none() && !is_for_key
    }

    /// Adds a stand-in for a key of another account, whose policy allows this account everything.
    pub fn add_foreign_key(&mut self, arn: &str) {
        let principal = json!({ "AWS": self.domain.account });
        let statement = json!({
            "Sid": "(assumed)", "Effect": "Allow", "Principal": principal, "Action": "kms:*", "Resource": "*",
        });
        let policy_text = json!({ "Statement": statement }).to_string();
        let Ok(policy) = Policy::parse(&policy_text, PolicyKind::Key) else { return };
        let key = Key {
            metadata: KeyMetadata { arn: arn.to_owned(), ..KeyMetadata::default() },
            policy_text,
            policy: Arc::new(policy),
            grants: Vec::new(),
            knows_grants: true,
            rotation_days: None,
        };
        self.keys.insert(arn.to_owned(), key);
    }

    /// The account of the caller in `entry`, unless it is the model's.
    pub(super) fn foreign_caller<'a>(&self, entry: &'a Entry) -> Option<&'a str> {
        caller_account(entry).filter(|account| *account != self.domain.account)
    }

    /// Why a node denies `action` before it reads a policy. `crosses`: the key is in another account
    /// than the caller.
    pub(super) fn denial_by_scope(&self, action: &str, crosses: bool) -> Option<String> {
        match Scope::of_policy_action(action)? {
            Scope::Domain if self.account.is_further() => {
                Some(format!("The action is denied, because {}.", Scope::DOMAIN_ONLY))
            }
            Scope::Domain | Scope::Account if crosses => {
                Some(format!("Only the key's own account may call {action}."))
            }
            Scope::Domain | Scope::Account | Scope::Shared => None,
        }
    }

    /// Refuses a key policy that names an account which cannot exist.
    pub(super) fn check_accounts(&self, policy: &Policy) -> Result<(), PolicyError> {
        match self.account {
            CallerAccount::Only => policy.check_account(&self.domain.account),
            _ => policy.check_accounts(|_| true),
        }
    }
}

/// The warnings of a policy, and the doubts that only its author can settle: a team does not know
/// which other account is the first.
pub fn warnings_before_write(policy: &Policy, environment: &Environment) -> Vec<String> {
    let mut warnings: Vec<_> =
        policy.warnings(environment).iter().map(ToString::to_string).collect();
    let own = environment.account.as_deref().filter(|_| !environment.is_single_account);
    for principal in policy.principals() {
        if let Principal::User(user) = principal
            && own.is_some_and(|own| own != user.account().as_str())
            && !user.name().contains('.')
            && split_subject_name(user.name()).is_none()
        {
            warnings.push(format!(
                "{user} matches nobody, unless {} is the first account. In a further account, a \
                 name begins with the account's name and a dot",
                user.account().as_str()
            ));
        }
    }
    warnings
}

impl Key {
    /// The roles of `account` that an Allow or a grant names.
    pub(super) fn roles_allowed_in(&self, account: &str) -> Vec<String> {
        let mut roles = Vec::new();
        let allows = self.policy.statements.iter().filter(|it| it.effect == StatementEffect::Allow);
        for named in allows.flat_map(|it| &it.principals).flat_map(|it| &it.values) {
            if let Principal::Role { account: id, name } = named
                && id.as_str() == account
            {
                roles.push(name.clone());
            }
        }
        for grant in &self.grants {
            let grantee = without_role_path(&grant.grantee_principal);
            let role =
                grantee.split_once(":role/").filter(|_| account_in(&grantee) == Some(account));
            roles.extend(role.map(|(_, name)| name.to_owned()));
        }
        roles
    }
}
