//! The time and operation of every record's last use, such as the last Encrypt with a KMS key.
//!
//! Last uses are written often and read rarely. Therefore the *guard* (precondition of a
//! transaction) on a record does not cover the last use, so concurrent uses of a key do not
//! conflict. A decision that depends on a last use adds a separate guard. Hashing is deferred until
//! the next *state digest*, the hash by which replicas compare their states.

use std::collections::BTreeMap;

use crate::tables::merkle::{IdRange, MerkleTree};
use crate::{LastUse, RecordId};

#[derive(Clone, Debug)]
pub(crate) struct LastUses {
    by_record: BTreeMap<RecordId, LastUse>,
    tree: MerkleTree,
}

impl Default for LastUses {
    fn default() -> Self {
        LastUses {
            by_record: BTreeMap::new(),
            tree: MerkleTree::new("conclave/store/uses-bucket/v1", "conclave/store/uses/v1"),
        }
    }
}

impl LastUses {
    pub(crate) fn get(&self, id: &RecordId) -> Option<LastUse> {
        self.by_record.get(id).copied()
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.by_record.is_empty()
    }

    /// Replaces a previous use. Returns false, without inserting, if the record has no previous
    /// use.
    pub(crate) fn replace(&mut self, id: &RecordId, last: LastUse) -> bool {
        let Some(previous) = self.by_record.get_mut(id) else { return false };
        *previous = last;
        self.tree.mark_dirty(id);
        true
    }

    pub(crate) fn set(&mut self, id: RecordId, last: LastUse) {
        self.by_record.insert(id, last);
        self.tree.mark_dirty(&id);
    }

    pub(crate) fn remove(&mut self, id: &RecordId) {
        if self.by_record.remove(id).is_some() {
            self.tree.mark_dirty(id);
        }
    }

    pub(crate) fn records(&self) -> impl Iterator<Item = &RecordId> {
        self.by_record.keys()
    }

    /// Computes the Merkle root of all last uses and updates the cache.
    pub(crate) fn root(&mut self) -> [u8; 32] {
        let by_record = &self.by_record;
        self.tree.root(|ids| leaves(by_record, ids))
    }

    /// Computes the root without updating the cache.
    pub(crate) fn peek_root(&self) -> [u8; 32] {
        self.tree.peek_root(|ids| leaves(&self.by_record, ids))
    }

    pub(crate) fn validate(&self) {
        self.tree.validate(self.by_record.keys(), |ids| leaves(&self.by_record, ids));
    }
}

fn leaves(by_record: &BTreeMap<RecordId, LastUse>, ids: IdRange) -> Vec<u8> {
    let mut bytes = Vec::new();
    for (id, last) in by_record.range(ids) {
        bytes.extend_from_slice(&id.to_bytes());
        bytes.extend_from_slice(&last.time.0.to_be_bytes());
        bytes.extend_from_slice(&last.operation.to_be_bytes());
        bytes.extend_from_slice(&last.audit_index.to_be_bytes());
    }
    bytes
}
