//! The record ids of names in use. Every request looks up its caller, and often roles and an alias.
//! Without the cache, each lookup costs an HMAC.
//!
//! An id depends only on the name and the index key, so no entry is ever stale. The cache says
//! nothing about a record: callers read and guard the record as usual.

use std::collections::HashMap;

use conclave_store::RecordId;
use parking_lot::RwLock;

/// A full cache takes a few megabytes, and then starts anew.
const NAMES_MAX: usize = 10_000;

/// Ids by the input of their HMAC.
#[derive(Default)]
pub(super) struct NameCache(RwLock<HashMap<Vec<u8>, RecordId>>);

impl NameCache {
    pub(super) fn get(&self, message: &[u8]) -> Option<RecordId> {
        self.0.read().get(message).copied()
    }

    pub(super) fn insert(&self, message: Vec<u8>, id: RecordId) {
        let mut ids = self.0.write();
        if ids.len() >= NAMES_MAX {
            ids.clear();
        }
        ids.insert(message, id);
    }
}

#[cfg(test)]
mod tests {
    use conclave_store::Kind;

    use super::*;

    #[test]
    fn the_cache_is_bounded_and_takes_new_names_when_full() {
        let cache = NameCache::default();
        for number in 0..=NAMES_MAX as u64 {
            let id = RecordId::numbered(Kind::Alias, number);
            cache.insert(number.to_be_bytes().to_vec(), id);
            assert_eq!(cache.get(&number.to_be_bytes()), Some(id));
            assert!(cache.0.read().len() <= NAMES_MAX);
        }
    }
}
