//! The keys that each alias names, and has named, according to the entries.

use std::collections::BTreeMap;

use conclave_proto::audit::{Entry, Outcome};

use crate::action::AuditAction;
use crate::parameters::{ALIAS, ALIAS_NAME, TARGET_KEY_ID, parameter};

/// A fold over entries in the order of the log. Aliases begin with `alias/`, and keys are ids.
///
/// The entry that moves or deletes an alias names the old key, so the fold may begin anywhere.
#[derive(Debug, Default)]
pub struct AliasHistory {
    /// The key of each alias.
    present: BTreeMap<String, String>,
    /// By key and alias: the time by which the key had lost the alias.
    former: BTreeMap<String, BTreeMap<String, u64>>,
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
    /// Takes any entry. Returns `None` if an entry about an alias lacks a parameter.
    pub fn add(&mut self, entry: &Entry) -> Option<()> {
        let mut keys = entry.resources.iter().filter_map(|arn| key_id(arn));
        match AuditAction::of(entry).filter(|_| entry.outcome() == Outcome::Success) {
            Some(AuditAction::CreateKey) => {
                if let Some(alias) = parameter(entry, ALIAS) {
                    self.set(alias, Some(keys.next()?), entry);
                }
            }
            Some(AuditAction::RestoreKey) => {
                let key = keys.next()?;
                for (_, name) in entry.resources.iter().filter_map(|it| it.split_once(":alias/")) {
                    self.set(&format!("alias/{name}"), Some(key), entry);
                }
            }
            Some(
                AuditAction::CreateAlias | AuditAction::UpdateAlias | AuditAction::MigrateAlias,
            ) => {
                let target = key_id(parameter(entry, TARGET_KEY_ID)?)?;
                self.set(parameter(entry, ALIAS_NAME)?, Some(target), entry);
            }
            Some(AuditAction::DeleteAlias) => self.set(parameter(entry, ALIAS_NAME)?, None, entry),
            Some(AuditAction::DestroyKey) => {
                for alias in self.aliases_of(keys.next()?) {
                    self.set(&alias, None, entry);
                }
            }
            _ => {}
        }
        Some(())
    }

    /// The key that has `alias` after the last entry.
    pub fn key_of(&self, alias: &str) -> Option<&str> {
        self.present.get(alias).map(String::as_str)
    }

    /// The aliases of a key after the last entry.
    pub fn aliases_of(&self, key_id: &str) -> Vec<String> {
        let aliases = self.present.iter().filter(|(_, target)| *target == key_id);
        aliases.map(|(alias, _)| alias.clone()).collect()
    }

    /// The other keys that have had `alias`, oldest first.
    pub fn former_keys_of(&self, alias: &str) -> Vec<FormerKey<'_>> {
        let mut keys = Vec::new();
        for (key_id, aliases) in &self.former {
            keys.extend(aliases.get(alias).map(|&until_ms| FormerKey { until_ms, key_id }));
        }
        keys.sort_unstable();
        keys
    }

    /// The aliases that a key has lost.
    pub fn former_aliases_of(&self, key_id: &str) -> Vec<&str> {
        let aliases = self.former.get(key_id).into_iter().flat_map(BTreeMap::keys);
        aliases.map(String::as_str).collect()
    }

    /// Gives `alias` to `target`. The alias's last key, and every other key of `entry`, loses it.
    fn set(&mut self, alias: &str, target: Option<&str>, entry: &Entry) {
        let last = self.present.remove(alias);
        for key in entry.resources.iter().filter_map(|arn| key_id(arn)).chain(last.as_deref()) {
            if Some(key) != target {
                let aliases = self.former.entry(key.to_owned()).or_default();
                aliases.insert(alias.to_owned(), entry.time_ms);
            }
        }
        if let Some(target) = target {
            self.present.insert(alias.to_owned(), target.to_owned());
            if let Some(aliases) = self.former.get_mut(target) {
                aliases.remove(alias);
            }
        }
    }
}

fn key_id(arn: &str) -> Option<&str> {
    arn.split_once(":key/").map(|(_, id)| id)
}
