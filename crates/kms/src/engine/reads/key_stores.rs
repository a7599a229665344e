//! Reads of key stores. An older node would stop at their guards, so callers check the feature level
//! first, unless they have read a key of a store.

use std::sync::Arc;

use conclave_seal::Keyring;
use conclave_store::{ChildSet, Kind, RecordId, View};

use super::{Reads, misplaced};
use crate::engine::cache::{Cache, CachedRecord};
use crate::engine::plan::DecideError;
use crate::model::account::Account;
use crate::model::key_ref::KeyId;
use crate::model::key_store::{KEY_STORES_MAX, KeyStore, KeyStoreId};

/// The key stores of all accounts, each with its number of keys, sorted by name.
///
/// # Errors
/// [`DecideError`] if a record cannot be read.
pub fn read_key_stores(
    view: &dyn View,
    keyring: &Keyring,
) -> Result<Vec<(KeyStore, u32)>, DecideError> {
    let cache = Cache::new();
    let mut reads = Reads::new(view, keyring, &cache, "");
    let records = view.list(Kind::KeyStore, None, usize::MAX);
    let stores = reads.key_stores_at(records)?.into_iter();
    Ok(stores.map(|it| (KeyStore::clone(&it), reads.unguarded_keys_in(it.id))).collect())
}

/// The record that counts a key for its store.
pub(crate) fn store_key_record_id(key: KeyId) -> RecordId {
    RecordId::new(Kind::KeyStoreKey, *key.bytes())
}

impl Reads<'_> {
    /// A store of any account.
    pub(crate) fn key_store(
        &mut self,
        id: KeyStoreId,
    ) -> Result<Option<Arc<KeyStore>>, DecideError> {
        self.key_store_at(id.record())
    }

    /// The stores of `account`, sorted by name.
    pub(crate) fn key_stores_of(
        &mut self,
        account: Account,
    ) -> Result<Vec<Arc<KeyStore>>, DecideError> {
        // A restore can exceed the quota.
        let records = self.children(stores_of(account), usize::MAX);
        self.key_stores_at(records)
    }

    pub(crate) fn has_room_for_key_store(&mut self) -> bool {
        self.has_room(stores_of(self.account), KEY_STORES_MAX)
    }

    /// The number of keys in a store. The txn conflicts if one comes or goes.
    pub(crate) fn keys_in(&mut self, id: KeyStoreId) -> u32 {
        self.guard_members(keys_of(id));
        self.unguarded_keys_in(id)
    }

    pub(crate) fn unguarded_keys_in(&self, id: KeyStoreId) -> u32 {
        self.view.count(&keys_of(id))
    }

    fn key_stores_at(&mut self, records: Vec<RecordId>) -> Result<Vec<Arc<KeyStore>>, DecideError> {
        let mut stores = Vec::new();
        for record in records {
            stores.extend(self.key_store_at(record)?);
        }
        stores.sort_by(|a, b| a.name.cmp(&b.name));
        Ok(stores)
    }

    fn key_store_at(&mut self, record: RecordId) -> Result<Option<Arc<KeyStore>>, DecideError> {
        match self.read_cached(record)? {
            None => Ok(None),
            Some(CachedRecord::KeyStore(store)) if store.id.record() == record => Ok(Some(store)),
            Some(_) => Err(misplaced(record)),
        }
    }
}

fn stores_of(account: Account) -> ChildSet {
    ChildSet::new(account.parent(), Kind::KeyStore)
}

fn keys_of(store: KeyStoreId) -> ChildSet {
    ChildSet::new(store.record(), Kind::KeyStoreKey)
}
