//! Puts the saved records of keys in order, and finds each key as it was before its destruction.

use std::collections::BTreeMap;

use conclave_kms::journal::{SavedKey, SavedStoredKey};
use conclave_proto::record::{JournalEntry, JournalRecord};
use conclave_seal::Keyring;
use conclave_store::{Kind, RecordId};

/// The place of a backup or a change. The greatest decides a key's properties, policy and aliases.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Rank {
    /// Whether the running domain continues it. Other histories only add versions.
    pub(super) is_own: bool,
    pub(super) recovery_ms: u64,
    pub(super) log_index: u64,
    pub(super) time_ms: u64,
}

/// What a backup or a change says about a key.
pub(super) enum Event {
    /// A backup has the key, and lists all its parts next.
    Listing,
    /// The key itself or a part, under the key of the running domain.
    Put(RecordId, JournalRecord),
    /// A policy was deleted, or an alias was deleted or moved.
    Removal(RecordId),
    Destruction,
}

/// The events of one key.
#[derive(Default)]
pub(super) struct Timeline(Vec<(Rank, Event)>);

/// The saved states of a key and of its stored keys, oldest first, each with its time.
pub(super) type Entries = Vec<(JournalEntry, u64)>;

impl Timeline {
    pub(super) fn push(&mut self, rank: Rank, event: Event) {
        self.0.push((rank, event));
    }

    /// Empty if no event has the key itself.
    pub(super) fn into_entries(mut self, keyring: &Keyring) -> Entries {
        self.0.sort_by_key(|(rank, _)| *rank);
        let mut states = Vec::<(Rank, JournalEntry)>::new();
        let mut parts = BTreeMap::new();
        let mut is_destroyed = false;
        for (rank, event) in self.0 {
            match event {
                Event::Listing => parts.clear(),
                Event::Put(id, record) if id.kind() == Kind::Key => {
                    let state = JournalEntry { records: vec![record] };
                    // An earlier state of a history matters only if the key has lost material since.
                    states.pop_if(|(last, earlier)| {
                        last.recovery_ms == rank.recovery_ms
                            && count_versions(earlier, keyring) <= count_versions(&state, keyring)
                    });
                    states.push((rank, state));
                    is_destroyed = false;
                }
                Event::Put(id, record) => _ = parts.insert(id, (record, rank.time_ms)),
                Event::Removal(id) if !is_destroyed => _ = parts.remove(&id),
                Event::Removal(_) => {}
                Event::Destruction => is_destroyed = true,
            }
        }
        let mut entries: Entries =
            states.into_iter().map(|(rank, it)| (it, rank.time_ms)).collect();
        let Some(newest) = entries.len().checked_sub(1) else { return entries };
        for (id, (record, time_ms)) in parts {
            if id.kind() != Kind::StoredKey {
                entries[newest].0.records.push(record);
                continue;
            }
            let stored = JournalEntry { records: vec![record] };
            if !SavedStoredKey::decrypt(&stored, keyring).is_ok_and(|it| it.is_destroyed()) {
                entries.push((stored, time_ms));
            }
        }
        entries
    }
}

fn count_versions(state: &JournalEntry, keyring: &Keyring) -> u32 {
    SavedKey::decrypt(state, keyring).map_or(0, |key| key.lasting_versions())
}
