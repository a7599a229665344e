//! The facts about a request that policies can test.

use std::collections::BTreeMap;

use crate::condition_key::ConditionKey;

/// A principal's request to perform an action on a resource.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct AccessRequest<'a> {
    /// The caller's account.
    pub account: &'a str,
    /// The caller's name.
    pub principal: &'a str,
    /// The names of the roles that the caller holds.
    pub roles: &'a [String],
    /// The action with its prefix, such as `kms:Encrypt` or `conclave:AddNodes`.
    pub action: &'a str,
    /// An ARN, or `*` for an action without a resource.
    pub resource: &'a str,
    /// The account that owns the resource.
    pub resource_account: &'a str,
}

/// The values of the condition keys for a request. Numbers are decimal, dates are seconds since 1970,
/// and booleans are `true` or `false`.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Context(BTreeMap<ConditionKey, Vec<String>>);

impl Context {
    /// Replaces the values of a key. An empty list makes the key absent.
    pub fn insert(&mut self, key: ConditionKey, values: Vec<String>) {
        if values.is_empty() {
            self.0.remove(&key);
        } else {
            self.0.insert(key, values);
        }
    }

    /// The values of a key. Empty if the key is absent.
    pub fn get(&self, key: &ConditionKey) -> &[String] {
        self.0.get(key).map_or(&[], Vec::as_slice)
    }

    /// The present keys with their values, in the order of the keys.
    pub fn iter(&self) -> impl Iterator<Item = (&ConditionKey, &[String])> {
        self.0.iter().map(|(key, values)| (key, values.as_slice()))
    }
}
