//! The keys that each alias names, and has named, according to the entries.

use std::collections::{BTreeMap, BTreeSet};

use conclave_proto::audit::{Entry, Outcome};

use crate::accounts::alias_account;
use crate::action::AuditAction;
use crate::parameters::{ALIAS, ALIAS_NAME, TARGET_KEY_ID, parameter};

/// A fold over entries in the order of the log. Aliases begin with `alias/`, and keys are ids.
///
/// The entry that moves or deletes an alias names the old key, so the fold may begin anywhere.
/// Each account has its own aliases. An `account` is the id of a further account, or `None` for the
/// first account.
#[derive(Debug, Default)]
pub struct AliasHistory {
    /// The key of each alias.
    present: BTreeMap<Alias, String>,
    /// The same pairs, sorted by key.
    by_key: BTreeSet<(String, Alias)>,
    /// By key and alias: the time by which the key had lost the alias.
    former: BTreeMap<String, BTreeMap<Alias, u64>>,
    /// The pairs of `former`, sorted by alias.
    former_by_alias: BTreeSet<(Alias, String)>,
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Alias {
    account: Option<String>,
    name: String,
}

impl Alias {
    fn new(account: Option<&str>, name: &str) -> Self {
        Self { account: account.map(str::to_owned), name: name.to_owned() }
    }
}

/// A key that has lost an alias.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct FormerKey<'a> {
    /// The time by which the key had lost the alias, in milliseconds since the Unix epoch.
    pub until_ms: u64,
    /// The id of the key.
    pub key_id: &'a str,
}

impl AliasHistory {
    /// The actions that [`Self::add`] reads.
    pub const ACTIONS: &[AuditAction] = &[
        AuditAction::CreateKey,
        AuditAction::RestoreKey,
        AuditAction::CreateAlias,
        AuditAction::UpdateAlias,
        AuditAction::MigrateAlias,
        AuditAction::DeleteAlias,
        AuditAction::DestroyKey,
    ];

    /// Takes any entry. Returns `None` if an entry about an alias lacks a parameter.
    pub fn add(&mut self, entry: &Entry) -> Option<()> {
        let mut keys = entry.resources.iter().filter_map(|arn| key_id(arn));
        let account = alias_account(entry);
        let alias = |name| parameter(entry, name).map(|it| Alias::new(account, it));
        match AuditAction::of(entry)
            .filter(|action| Self::ACTIONS.contains(action) && entry.outcome() == Outcome::Success)
        {
            Some(AuditAction::CreateKey) => {
                if let Some(alias) = alias(ALIAS) {
                    self.set(alias, Some(keys.next()?), entry);
                }
            }
            Some(AuditAction::RestoreKey) => {
                let key = keys.next()?;
                for (_, name) in entry.resources.iter().filter_map(|it| it.split_once(":alias/")) {
                    self.set(Alias::new(account, &format!("alias/{name}")), Some(key), entry);
                }
            }
            Some(
                AuditAction::CreateAlias | AuditAction::UpdateAlias | AuditAction::MigrateAlias,
            ) => {
                let target = key_id(parameter(entry, TARGET_KEY_ID)?)?;
                self.set(alias(ALIAS_NAME)?, Some(target), entry);
            }
            Some(AuditAction::DeleteAlias) => self.set(alias(ALIAS_NAME)?, None, entry),
            Some(AuditAction::DestroyKey) => {
                for alias in self.find_aliases(keys.next()?) {
                    self.set(alias, None, entry);
                }
            }
            _ => {}
        }
        Some(())
    }

    /// The key that has `alias` after the last entry.
    pub fn key_of(&self, account: Option<&str>, alias: &str) -> Option<&str> {
        self.present.get(&Alias::new(account, alias)).map(String::as_str)
    }

    /// The aliases of a key after the last entry.
    pub fn aliases_of(&self, key_id: &str) -> Vec<String> {
        self.find_aliases(key_id).into_iter().map(|alias| alias.name).collect()
    }

    /// The other keys that have had `alias`, oldest first.
    pub fn former_keys_of(&self, account: Option<&str>, alias: &str) -> Vec<FormerKey<'_>> {
        let alias = Alias::new(account, alias);
        let mut keys = Vec::new();
        let pairs = self.former_by_alias.range((alias.clone(), String::new())..);
        for (_, key_id) in pairs.take_while(|(other, _)| *other == alias) {
            keys.push(FormerKey { until_ms: self.former[key_id][&alias], key_id });
        }
        keys.sort_unstable();
        keys
    }

    /// The other keys that have had one of the present aliases of a key.
    pub fn predecessors_of(&self, key_id: &str) -> Vec<FormerKey<'_>> {
        let aliases = self.find_aliases(key_id).into_iter();
        aliases.flat_map(|it| self.former_keys_of(it.account.as_deref(), &it.name)).collect()
    }

    /// The aliases that a key has lost.
    pub fn former_aliases_of(&self, key_id: &str) -> Vec<&str> {
        let aliases = self.former.get(key_id).into_iter().flat_map(BTreeMap::keys);
        aliases.map(|alias| alias.name.as_str()).collect()
    }

    fn find_aliases(&self, key_id: &str) -> Vec<Alias> {
        let pairs = self.by_key.range((key_id.to_owned(), Alias::new(None, ""))..);
        pairs.take_while(|(key, _)| key == key_id).map(|(_, alias)| alias.clone()).collect()
    }

    /// Gives `alias` to `target`. The alias's last key, and every other key of `entry`, loses it.
    fn set(&mut self, alias: Alias, target: Option<&str>, entry: &Entry) {
        let last = self.present.remove(&alias);
        if let Some(last) = &last {
            self.by_key.remove(&(last.clone(), alias.clone()));
        }
        for key in entry.resources.iter().filter_map(|arn| key_id(arn)).chain(last.as_deref()) {
            if Some(key) != target {
                let aliases = self.former.entry(key.to_owned()).or_default();
                aliases.insert(alias.clone(), entry.time_ms);
                self.former_by_alias.insert((alias.clone(), key.to_owned()));
            }
        }
        if let Some(target) = target {
            if let Some(aliases) = self.former.get_mut(target) {
                aliases.remove(&alias);
                self.former_by_alias.remove(&(alias.clone(), target.to_owned()));
            }
            self.by_key.insert((target.to_owned(), alias.clone()));
            self.present.insert(alias, target.to_owned());
        }
    }
}

fn key_id(arn: &str) -> Option<&str> {
    arn.split_once(":key/").map(|(_, id)| id)
}
