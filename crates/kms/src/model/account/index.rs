//! The names and quotas of all further accounts, in one record.

use std::collections::BTreeMap;

use conclave_policy::AccountId;
use conclave_proto::record;

use super::{Account, MalformedAccount};

/// All further accounts, removed accounts included.
#[derive(Debug, Default)]
pub(crate) struct AccountIndex {
    by_id: BTreeMap<AccountId, record::AccountIndexEntry>,
    by_name: BTreeMap<String, AccountId>,
}

impl AccountIndex {
    pub(crate) fn parse(stored: record::AccountIndex) -> Result<Self, MalformedAccount> {
        let mut index = Self::default();
        for entry in stored.entries {
            let id = AccountId::parse(&entry.id).ok_or(MalformedAccount)?;
            index.by_name.insert(entry.name.clone(), id);
            index.by_id.insert(id, entry);
        }
        Ok(index)
    }

    /// Sorted by id.
    pub(crate) fn entries(&self) -> impl ExactSizeIterator<Item = &record::AccountIndexEntry> {
        self.by_id.values()
    }

    /// The accounts that were not removed, sorted.
    pub(crate) fn live_ids(&self) -> impl Iterator<Item = AccountId> {
        self.by_id.iter().filter(|(_, entry)| !entry.removed).map(|(id, _)| *id)
    }

    /// `None` for the first account, which has no name.
    pub(crate) fn name_of(&self, account: Account) -> Option<&str> {
        Some(&self.by_id.get(&account.further()?)?.name)
    }

    pub(crate) fn is_removed(&self, account: Account) -> bool {
        account.further().and_then(|id| self.by_id.get(&id)).is_some_and(|entry| entry.removed)
    }

    pub(crate) fn contains(&self, id: AccountId) -> bool {
        self.by_id.contains_key(&id)
    }

    pub(crate) fn id_of(&self, name: &str) -> Option<AccountId> {
        self.by_name.get(name).copied()
    }

    /// The account of the client `name`, whether or not it is a principal. The names in a further
    /// account begin with the account's name and a dot.
    pub(crate) fn account_of_name(&self, name: &str) -> Account {
        let id = name.split_once('.').and_then(|(prefix, _)| self.id_of(prefix));
        id.map_or(Account::First, Account::Further)
    }

    /// The part of the domain's quota that the first account cannot use.
    pub(crate) fn keys_reserved(&self) -> u64 {
        self.entries().map(|entry| u64::from(entry.keys_max)).sum()
    }

    /// The stored form after `account` was added or changed.
    pub(crate) fn with(&self, account: &record::Account) -> record::AccountIndex {
        let mut entries: Vec<_> =
            self.entries().filter(|entry| entry.id != account.id).cloned().collect();
        entries.push(record::AccountIndexEntry {
            id: account.id.clone(),
            name: account.name.clone(),
            keys_max: if account.removed { 0 } else { account.keys_max },
            removed: account.removed,
        });
        entries.sort_by(|a, b| a.id.cmp(&b.id));
        record::AccountIndex { entries }
    }
}
