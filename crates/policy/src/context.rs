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

impl AccessRequest<'_> {
    /// Whether the resource belongs to another account than the caller. Both sides must then name
    /// each other, and no wildcard counts as a name.
    pub fn crosses_accounts(&self) -> bool {
        self.account != self.resource_account
    }
}

/// The values of the condition keys for a request. Numbers are decimal, dates are seconds since 1970,
/// and booleans are `true` or `false`.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Context {
    values: BTreeMap<ConditionKey, Vec<String>>,
    alternatives: BTreeMap<ConditionKey, String>,
    /// The counts of limits, by the name of the statement.
    uses: BTreeMap<String, u32>,
}

impl Context {
    /// Replaces the values of a key. An empty list makes the key absent.
    pub fn insert(&mut self, key: ConditionKey, values: Vec<String>) {
        if values.is_empty() {
            self.values.remove(&key);
        } else {
            self.values.insert(key, values);
        }
    }

    /// Gives a single-valued key a second value. A Deny applies if it matches with either value, and
    /// an Allow never sees the second value.
    pub fn insert_alternative(&mut self, key: ConditionKey, value: String) {
        self.alternatives.insert(key, value);
    }

    /// Sets `conclave:UsesInHour` for the limit with this [name](crate::Watch::name). Other limits
    /// see the key's ordinary value, which only a simulation sets.
    pub fn insert_uses(&mut self, statement: String, uses: u32) {
        self.uses.insert(statement, uses);
    }

    /// The count that a limit sees.
    pub fn uses(&self, statement: impl FnOnce() -> String) -> u32 {
        let own = (!self.uses.is_empty()).then(|| self.uses.get(&statement())).flatten();
        let simulated = || self.get(&ConditionKey::UsesInHour).first()?.parse::<f64>().ok();
        own.copied().unwrap_or_else(|| simulated().map_or(0, |uses| uses as u32))
    }

    /// Takes over all values and counts of `other`.
    pub fn override_with(&mut self, other: &Self) {
        self.values.extend(other.values.clone());
        self.uses.extend(other.uses.clone());
    }

    /// The values of a key. Empty if the key is absent.
    pub fn get(&self, key: &ConditionKey) -> &[String] {
        self.values.get(key).map_or(&[], Vec::as_slice)
    }

    /// The present keys with their values, in the order of the keys.
    pub fn iter(&self) -> impl Iterator<Item = (&ConditionKey, &[String])> {
        self.values.iter().map(|(key, values)| (key, values.as_slice()))
    }

    pub(crate) fn alternatives(&self) -> impl Iterator<Item = (&ConditionKey, &String)> {
        self.alternatives.iter()
    }
}

/// The meaning of a Deny where Conclave and AWS describe a caller differently.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum DenyMeaning {
    /// A Deny sees the same values as an Allow.
    Literal,
    /// A Deny also applies if it would apply in AWS.
    #[default]
    WithAws,
}

/// A way to read a request. The default is the request as it is.
#[derive(Debug, Clone, Default)]
pub(crate) struct Reading {
    /// The values that replace those of the [`Context`].
    values: Vec<(ConditionKey, Vec<String>)>,
    /// Whether `role/PATH/NAME` in a condition stands for the role NAME.
    pub(crate) ignores_paths: bool,
    /// The role whose session the caller would use in AWS.
    pub(crate) role: Option<String>,
}

impl Reading {
    pub(crate) fn with(mut self, key: ConditionKey, values: Vec<String>) -> Self {
        self.values.push((key, values));
        self
    }

    pub(crate) fn get<'a>(&'a self, key: &ConditionKey, context: &'a Context) -> &'a [String] {
        let replaced = self.values.iter().find(|(other, _)| other == key);
        replaced.map_or_else(|| context.get(key), |(_, values)| values)
    }
}
