//! The *staged* keys: what a plan has salvaged, for a node to add.

use std::collections::BTreeMap;

use conclave_kms::KeyId;
use conclave_kms::journal::{
    EntryError, RestoreKey, RestoreStoredKey, SavedKey, SavedStoredKey, entry_key, entry_stored_key,
};
use conclave_kms::stored_keys::StoredKeyId;
use conclave_proto::record::JournalEntry;
use conclave_seal::Keyring;

/// Why a part of a key's saved material is skipped.
pub const UNFIT_MATERIAL: &str = "some saved material does not fit the key with this id";

/// All saved states of one key or stored key.
pub struct KeyStates<'a, Id> {
    /// The id of the key or the stored key.
    pub id: Id,
    /// Oldest first.
    entries: Vec<&'a JournalEntry>,
    /// The position of the last state among the entries of all keys.
    pub(crate) last_position: usize,
}

/// Groups the keys among `entries`, which are oldest first. The key with the newest state comes last.
pub fn group_keys(entries: &[JournalEntry]) -> Vec<KeyStates<'_, KeyId>> {
    group_by_id(entries, entry_key)
}

/// Like [`group_keys`], for the stored keys.
pub fn group_stored_keys(entries: &[JournalEntry]) -> Vec<KeyStates<'_, StoredKeyId>> {
    group_by_id(entries, entry_stored_key)
}

impl KeyStates<'_, KeyId> {
    /// The request that adds these states to a domain.
    pub fn to_request(&self, keyring: &Keyring, only_adds: bool) -> Result<RestoreKey, EntryError> {
        let saved = self.entries.iter().map(|entry| SavedKey::decrypt(entry, keyring));
        let restore = RestoreKey::new(saved.collect::<Result<_, _>>()?);
        Ok(restore.expect("the states are of one key").only_adding(only_adds))
    }
}

impl KeyStates<'_, StoredKeyId> {
    /// The request that adds these states to a domain.
    pub fn to_request(
        &self,
        keyring: &Keyring,
        only_adds: bool,
    ) -> Result<RestoreStoredKey, EntryError> {
        let saved = self.entries.iter().map(|entry| SavedStoredKey::decrypt(entry, keyring));
        let restore = RestoreStoredKey::new(saved.collect::<Result<_, _>>()?);
        Ok(restore.expect("the states are of one stored key").only_adding(only_adds))
    }
}

fn group_by_id<Id: Copy + Ord>(
    entries: &[JournalEntry],
    id_of: fn(&JournalEntry) -> Option<Id>,
) -> Vec<KeyStates<'_, Id>> {
    let mut keys = BTreeMap::new();
    for (position, entry) in entries.iter().enumerate() {
        let Some(id) = id_of(entry) else { continue };
        let states =
            keys.entry(id).or_insert(KeyStates { id, entries: Vec::new(), last_position: 0 });
        states.entries.push(entry);
        states.last_position = position;
    }
    let mut keys: Vec<_> = keys.into_values().collect();
    keys.sort_by_key(|key| key.last_position);
    keys
}
