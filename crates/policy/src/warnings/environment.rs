//! The facts about a domain that decide whether a statement can match.

use std::collections::{BTreeMap, BTreeSet};

use crate::condition_key::{ConditionKey, ValueType};
use crate::context::DenyMeaning;
use crate::syntax::document::{Policy, Statement};
use crate::syntax::principal::Principal;

/// The place where a policy will be used. An unknown fact causes no warning.
#[derive(Debug, Clone, Default)]
pub struct Environment {
    /// The meaning of a Deny at the domain's feature level.
    pub meaning: DenyMeaning,
    /// The account of the key or the role that has the policy.
    pub account: Option<String>,
    /// Whether the domain is known to have no other account.
    pub is_single_account: bool,
    /// The region in the ARNs of the domain.
    pub region: Option<String>,
    /// The key that has the policy.
    pub key_arn: Option<String>,
    /// The names of all principals.
    pub users: Option<BTreeSet<String>>,
    /// The names of all roles.
    pub roles: Option<BTreeSet<String>>,
    /// The current time, in seconds since 1970.
    pub now_seconds: u64,
    /// All possible values, for the condition keys that have only a few.
    pub values: BTreeMap<ConditionKey, Vec<String>>,
    /// Whether a role has trusts, so that a caller can be the session of a role.
    pub has_sessions: bool,
}

impl Environment {
    /// All values of a key, as an Allow sees the key. `None` if the values are many or unknown.
    pub(super) fn values_of(&self, key: &ConditionKey) -> Option<Vec<String>> {
        use ConditionKey as K;
        let only = |value: &str| vec![value.to_owned()];
        match key {
            _ if is_account(key) => self.account.as_deref().map(only),
            K::RequestedRegion => self.region.as_deref().map(only),
            K::PrincipalType if self.has_sessions => {
                Some([only("User"), only("AssumedRole")].concat())
            }
            K::PrincipalType => Some(only("User")),
            K::SecureTransport => Some(only("true")),
            K::GrantIsForAwsResource => Some(only("false")),
            _ if key.definition().value_type == ValueType::Bool => {
                Some([only("true"), only("false")].concat())
            }
            _ => self.values.get(key).cloned(),
        }
    }
}

impl Policy {
    /// Whether the account, the principals, the roles or the schedules of a domain can add a warning
    /// about a Deny, a resource or a condition.
    pub fn names_objects(&self) -> bool {
        let first = self.principals().find_map(Principal::account).map(|id| id.as_str());
        self.principals().any(|it| it.is_foreign(first))
            || self.statements.iter().any(|statement| {
                let mut principals = statement.principals.iter().flat_map(|named| &named.values);
                statement.effect.is_restrictive()
                    && principals.any(|it| !Principal::is_collective(it))
                    || statement.resources.values.iter().any(|resource| resource.as_str() != "*")
                    || statement.condition_keys().any(|key| {
                        is_account(key)
                            || *key == ConditionKey::Schedules
                            || key.definition().value_type == ValueType::Arn
                    })
            })
    }

    /// Whether a condition or a variable reads the key.
    pub fn reads(&self, key: &ConditionKey) -> bool {
        self.statements.iter().flat_map(Statement::condition_keys).any(|read| read == key)
    }
}

pub(super) fn is_account(key: &ConditionKey) -> bool {
    use ConditionKey::{CallerAccount, PrincipalAccount, ResourceAccount};
    matches!(key, PrincipalAccount | CallerAccount | ResourceAccount)
}
