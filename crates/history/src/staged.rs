//! The *staged* keys: what a plan has salvaged, for a node to add.

use std::collections::BTreeMap;

use conclave_proto::record::JournalEntry;

/// Why a part of a key's saved material is skipped.
pub const UNFIT_MATERIAL: &str = "some saved material does not fit the key with this id";

/// All saved states of one key or stored key.
pub struct KeyStates<'a, Id> {
    /// The id of the key or the stored key.
    pub id: Id,
    /// Oldest first.
    pub entries: Vec<&'a JournalEntry>,
    /// The position of the last state among the entries of all keys.
    pub last_position: usize,
}

/// Groups those of `entries`, which are oldest first, that `id_of` gives an id. The key with the
/// newest state comes last.
pub fn group_by_key<Id: Copy + Ord>(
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
