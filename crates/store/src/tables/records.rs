//! The record table, and the *state digest*: a hash over the whole table, by which replicas detect
//! divergence.
//!
//! For each *record* (a replicated object, such as a KMS key), the table holds the digest of the
//! *blob* (the content, which the replica stores), the parent, and the last use. The records of a
//! kind under a parent form a *child set*.

use std::collections::BTreeMap;

use conclave_crypto::sha256;

use crate::tables::child_sets::ChildSets;
use crate::tables::merkle::{IdRange, MerkleTree};
use crate::tables::uses::LastUses;
use crate::view::LastUse;
use crate::{BlobDigest, Kind, RecordId, Saving};

const STATE_TAG: &[u8] = b"conclave/store/state/v2";

#[derive(Clone, Debug)]
pub(crate) struct Records {
    digests: BTreeMap<RecordId, BlobDigest>,
    child_sets: ChildSets,
    uses: LastUses,
    tree: MerkleTree,
    /// See [`State::checksum`](crate::State::checksum).
    checksum: u64,
    /// Not replicated; see [`State::key_writes`](crate::State::key_writes).
    key_writes: u64,
    /// Not replicated either.
    audit_key_writes: u64,
}

impl Default for Records {
    fn default() -> Self {
        Records {
            digests: BTreeMap::new(),
            child_sets: ChildSets::default(),
            uses: LastUses::default(),
            tree: MerkleTree::new("conclave/store/bucket/v1", "conclave/store/state/v1"),
            checksum: 0,
            key_writes: 0,
            audit_key_writes: 0,
        }
    }
}

impl Records {
    pub(crate) fn get(&self, id: &RecordId) -> Option<BlobDigest> {
        self.digests.get(id).copied()
    }

    pub(crate) fn len(&self) -> usize {
        self.digests.len()
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = (&RecordId, &BlobDigest)> {
        self.digests.iter()
    }

    /// Lists up to `limit` records of `kind` with ids greater than `after`.
    pub(crate) fn list(&self, kind: Kind, after: Option<&RecordId>, limit: usize) -> Vec<RecordId> {
        let Some(range) = kind.ids_after(after) else { return Vec::new() };
        self.digests.range(range).take(limit).map(|(id, _)| *id).collect()
    }

    pub(crate) fn child_sets(&self) -> &ChildSets {
        &self.child_sets
    }

    /// Only for restoring set digests. Otherwise use [`Records::put`] and [`Records::delete`].
    pub(crate) fn child_sets_mut(&mut self) -> &mut ChildSets {
        &mut self.child_sets
    }

    pub(crate) fn last_use(&self, id: &RecordId) -> Option<LastUse> {
        self.uses.get(id)
    }

    /// Creates or updates a record. If `parent` is `None`, the record keeps its current parent.
    pub(crate) fn put(&mut self, id: RecordId, digest: BlobDigest, parent: Option<RecordId>) {
        self.count_write(&id);
        if let Some(old) = self.digests.insert(id, digest) {
            self.toggle_checksum(&id, &old);
        }
        self.tree.mark_dirty(&id);
        if let Some(parent) = parent {
            self.child_sets.put(id, parent);
        }
        self.toggle_checksum(&id, &digest);
    }

    pub(crate) fn delete(&mut self, id: &RecordId) {
        self.count_write(id);
        if let Some(old) = self.digests.remove(id) {
            self.toggle_checksum(id, &old);
        }
        self.tree.mark_dirty(id);
        self.child_sets.remove(id);
        self.uses.remove(id);
    }

    pub(crate) fn checksum(&self) -> u64 {
        self.checksum
    }

    /// Adds a record with its present parent to the checksum, or takes it out again. The input of the
    /// hash fits into one block.
    fn toggle_checksum(&mut self, id: &RecordId, digest: &BlobDigest) {
        if Saving::of(id) == Saving::Always {
            let parent = self.child_sets.parent(id).map(RecordId::to_bytes).unwrap_or_default();
            let hash = sha256(&[&id.to_bytes(), &digest.guard().0, &parent]);
            self.checksum ^= u64::from_be_bytes(std::array::from_fn(|byte| hash[byte]));
        }
    }

    pub(crate) fn key_writes(&self) -> u64 {
        self.key_writes
    }

    pub(crate) fn audit_key_writes(&self) -> u64 {
        self.audit_key_writes
    }

    fn count_write(&mut self, id: &RecordId) {
        self.audit_key_writes += u64::from(id.kind() == Kind::AuditKey);
        self.key_writes +=
            u64::from(matches!(id.kind(), Kind::Key | Kind::Alias | Kind::KeyPolicy));
    }

    /// Sets the last use of a record. Ignored if the record does not exist.
    pub(crate) fn record_use(&mut self, id: RecordId, last: LastUse) {
        // A record with a previous use must exist, so repeated uses need only a single lookup.
        if !self.uses.replace(&id, last) && self.digests.contains_key(&id) {
            self.uses.set(id, last);
        }
    }

    /// Computes the state digest and updates the hash caches.
    pub(crate) fn digest(&mut self) -> [u8; 32] {
        let digests = &self.digests;
        let records = self.tree.root(|ids| leaves(digests, ids));
        if self.has_only_records() {
            return records;
        }
        let [parents, summaries] = self.child_sets.roots();
        sha256(&[STATE_TAG, &records, &parents, &summaries, &self.uses.root()])
    }

    /// Computes the state digest without updating the caches.
    pub(crate) fn peek_digest(&self) -> [u8; 32] {
        let records = self.tree.peek_root(|ids| leaves(&self.digests, ids));
        if self.has_only_records() {
            return records;
        }
        let [parents, summaries] = self.child_sets.peek_roots();
        sha256(&[STATE_TAG, &records, &parents, &summaries, &self.uses.peek_root()])
    }

    /// Whether there are no child sets and no last uses. The state digest is then the root of the
    /// records alone, as in version 1 of the digest. The tags separate the two versions.
    fn has_only_records(&self) -> bool {
        self.child_sets.len() == 0 && self.uses.is_empty()
    }

    pub(crate) fn validate(&self) {
        self.tree.validate(self.digests.keys(), |ids| leaves(&self.digests, ids));
        self.child_sets.validate();
        self.uses.validate();
        let known = |id: &RecordId| self.digests.contains_key(id);
        assert!(self.child_sets.children().all(known), "an absent record has a parent");
        assert!(self.uses.records().all(known), "an absent record has a last use");
    }
}

fn leaves(digests: &BTreeMap<RecordId, BlobDigest>, ids: IdRange) -> Vec<u8> {
    let mut bytes = Vec::new();
    for (id, digest) in digests.range(ids) {
        bytes.extend_from_slice(&id.to_bytes());
        bytes.extend_from_slice(&digest.0);
    }
    bytes
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_use_of_a_key_is_no_write() {
        let mut records = Records::default();
        let key = RecordId::numbered(Kind::Key, 1);
        records.put(key, BlobDigest([0; 32]), None);
        records.put(RecordId::numbered(Kind::Principal, 1), BlobDigest([0; 32]), None);
        records.record_use(key, LastUse { time: crate::TimeMs(1), operation: 1, audit_index: 1 });
        assert_eq!(records.key_writes(), 1);
        records.delete(&key);
        assert_eq!(records.key_writes(), 2);
    }

    #[test]
    fn listing_stays_within_its_kind_and_limit() {
        let mut records = Records::default();
        let mut put = |id| records.put(id, BlobDigest([0; 32]), None);
        (0..5).for_each(|number| put(RecordId::numbered(Kind::AuditKey, number)));
        put(RecordId::new(Kind::IndexKey, [0xff; 16]));
        put(RecordId::singleton(Kind::AuditSigningKey));
        let numbers = |after: Option<RecordId>, limit| {
            let listed = records.list(Kind::AuditKey, after.as_ref(), limit);
            listed.iter().map(|id| id.number().unwrap()).collect::<Vec<_>>()
        };
        assert_eq!(numbers(None, 9), [0, 1, 2, 3, 4]);
        assert_eq!(numbers(Some(RecordId::numbered(Kind::AuditKey, 2)), 1), [3]);
        assert_eq!(numbers(Some(RecordId::singleton(Kind::Domain)), 2), [0, 1]);
        assert_eq!(numbers(Some(RecordId::singleton(Kind::Principal)), 2), [0; 0]);
        assert_eq!(numbers(Some(RecordId::new(Kind::AuditKey, [0xff; 16])), 2), [0; 0]);
    }
}
