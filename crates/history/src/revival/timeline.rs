//! Puts the saved records of keys in order, and finds each key as it was before its destruction.

use std::collections::{BTreeMap, BTreeSet};

use conclave_kms::journal::{SavedKey, SavedStoredKey};
use conclave_proto::record::{JournalEntry, JournalRecord};
use conclave_seal::Keyring;
use conclave_store::{Kind, RecordId};

/// The place of a backup or a change. The greatest decides a key's properties, policy and aliases.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Rank {
    /// Whether the running domain continues it. Other histories decide only if it has no such state.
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

/// A key as it was before its destruction.
#[derive(Default)]
pub(super) struct LastState {
    /// The saved states of the key, oldest first, and then its stored keys, each with its time.
    pub(super) entries: Vec<(JournalEntry, u64)>,
    pub(super) stored_keys: Vec<RecordId>,
    /// Whether the properties or a part come from a history that the domain does not continue.
    pub(super) is_from_other_history: bool,
}

impl Timeline {
    pub(super) fn push(&mut self, rank: Rank, event: Event) {
        self.0.push((rank, event));
    }

    /// Empty if no event has the key itself.
    pub(super) fn into_last_state(mut self, keyring: &Keyring) -> LastState {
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
                            && read_versions(earlier, keyring)
                                .is_subset(&read_versions(&state, keyring))
                    });
                    states.push((rank, state));
                    is_destroyed = false;
                }
                Event::Put(id, record) => _ = parts.insert(id, (record, rank)),
                Event::Removal(id) if !is_destroyed => _ = parts.remove(&id),
                Event::Removal(_) => {}
                Event::Destruction => is_destroyed = true,
            }
        }
        let Some((newest_rank, _)) = states.last() else { return LastState::default() };
        let newest = states.len() - 1;
        let mut last = LastState {
            is_from_other_history: !newest_rank.is_own,
            entries: states.into_iter().map(|(rank, it)| (it, rank.time_ms)).collect(),
            stored_keys: Vec::new(),
        };
        for (id, (record, rank)) in parts {
            last.is_from_other_history |= !rank.is_own;
            if id.kind() != Kind::StoredKey {
                last.entries[newest].0.records.push(record);
                continue;
            }
            let stored = JournalEntry { records: vec![record] };
            if !SavedStoredKey::decrypt(&stored, keyring).is_ok_and(|it| it.is_destroyed()) {
                last.entries.push((stored, rank.time_ms));
                last.stored_keys.push(id);
            }
        }
        last
    }
}

fn read_versions(state: &JournalEntry, keyring: &Keyring) -> BTreeSet<[u8; 32]> {
    SavedKey::decrypt(state, keyring).map(|key| key.lasting_versions()).unwrap_or_default()
}
