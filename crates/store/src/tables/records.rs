//! The record table, and the *state digest*: a hash over the whole table, by which replicas detect
//! divergence.
//!
//! For each *record* (a replicated object, such as a KMS key), the table holds the digest of the
//! *blob* (the content, which the replica stores), the parent, and the last use. The records of a
//! kind under a parent form a *child set*.
//!
//! Last uses are written often and read rarely. Therefore the *guard* (precondition of a
//! transaction) on a record does not cover the last use, so concurrent uses of a key do not
//! conflict. A decision that depends on a last use adds a separate guard.

use conclave_crypto::sha256;

use crate::tables::child_sets::ChildSets;
use crate::tables::counters::Counters;
use crate::tables::merkle::{Leaf, MerkleMap, Prefix};
use crate::view::LastUse;
use crate::{BlobDigest, Kind, RecordId, Saving};

const STATE_TAG: &[u8] = b"conclave/store/state/v2";
const COUNTED_STATE_TAG: &[u8] = b"conclave/store/state/v3";

#[derive(Clone, Debug, Default)]
pub(crate) struct Records {
    digests: MerkleMap<BlobDigest>,
    child_sets: ChildSets,
    uses: MerkleMap<LastUse>,
    /// They belong to no record, and are here because the state digest covers them.
    pub(crate) counters: Counters,
    /// See [`State::checksum`](crate::State::checksum).
    checksum: u64,
    /// Not replicated.
    audit_key_writes: u64,
}

impl Records {
    /// A quick copy, in which no children can be listed.
    pub(crate) fn image(&self) -> Self {
        Self {
            digests: self.digests.clone(),
            child_sets: self.child_sets.image(),
            uses: self.uses.clone(),
            counters: self.counters.clone(),
            ..*self
        }
    }

    pub(crate) fn get(&self, id: &RecordId) -> Option<BlobDigest> {
        self.digests.get(id)
    }

    pub(crate) fn len(&self) -> usize {
        self.digests.len()
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = (&RecordId, &BlobDigest)> {
        self.digests.iter()
    }

    /// Lists up to `limit` records of `kind` with ids greater than `after`.
    pub(crate) fn list(&self, kind: Kind, after: Option<&RecordId>, limit: usize) -> Vec<RecordId> {
        let Some((start, _)) = kind.ids_after(after) else { return Vec::new() };
        self.digests.keys_from(start).take_while(|id| id.kind() == kind).take(limit).collect()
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
        if let Some(parent) = parent {
            self.child_sets.put(id, parent);
        }
        self.toggle_checksum(&id, &digest);
    }

    /// Like [`Self::put`], for a new record from a snapshot.
    pub(crate) fn restore(&mut self, id: RecordId, digest: BlobDigest, parent: Option<RecordId>) {
        if let Some(parent) = parent {
            self.child_sets.restore_child(id, parent);
        }
        self.put(id, digest, None);
    }

    pub(crate) fn delete(&mut self, id: &RecordId) {
        self.count_write(id);
        if let Some(old) = self.digests.remove(id) {
            self.toggle_checksum(id, &old);
        }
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

    pub(crate) fn audit_key_writes(&self) -> u64 {
        self.audit_key_writes
    }

    fn count_write(&mut self, id: &RecordId) {
        self.audit_key_writes += u64::from(id.kind() == Kind::AuditKey);
    }

    /// Sets the last use of a record. Ignored if the record does not exist.
    pub(crate) fn record_use(&mut self, id: RecordId, last: LastUse) {
        if self.get(&id).is_some() {
            self.uses.insert(id, last);
        }
    }

    /// Computes the state digest. Without counters, it is the digest of version 2.
    pub(crate) fn digest(&self) -> [u8; 32] {
        let uncounted = self.digest_without_counters();
        match self.counters.len() {
            0 => uncounted,
            _ => sha256(&[COUNTED_STATE_TAG, &uncounted, &self.counters.root()]),
        }
    }

    fn digest_without_counters(&self) -> [u8; 32] {
        let records = self.digests.root();
        if self.has_only_records() {
            return records;
        }
        let [parents, summaries] = self.child_sets.roots();
        sha256(&[STATE_TAG, &records, &parents, &summaries, &self.uses.root()])
    }

    /// Whether there are no child sets and no last uses. The state digest is then the root of the
    /// records alone, as in version 1 of the digest. The tags separate the two versions.
    fn has_only_records(&self) -> bool {
        self.child_sets.len() == 0 && self.uses.len() == 0
    }

    pub(crate) fn validate(&self) {
        self.digests.validate();
        self.child_sets.validate();
        self.uses.validate();
        self.counters.validate();
        let known = |id: &RecordId| self.get(id).is_some();
        assert!(self.child_sets.children().all(known), "an absent record has a parent");
        assert!(self.uses.iter().all(|(id, _)| known(id)), "an absent record has a last use");
    }
}

impl Leaf for BlobDigest {
    type Key = RecordId;
    const BUCKET_TAG: &str = "conclave/store/bucket/v1";
    const ROOT_TAG: &str = "conclave/store/state/v1";

    fn prefix(key: &RecordId) -> Prefix {
        key.to_bytes()
    }

    fn encode(&self, _: &RecordId, bytes: &mut Vec<u8>) {
        bytes.extend_from_slice(&self.0);
    }
}

impl Leaf for LastUse {
    type Key = RecordId;
    const BUCKET_TAG: &str = "conclave/store/uses-bucket/v1";
    const ROOT_TAG: &str = "conclave/store/uses/v1";

    fn prefix(key: &RecordId) -> Prefix {
        key.to_bytes()
    }

    fn encode(&self, _: &RecordId, bytes: &mut Vec<u8>) {
        bytes.extend_from_slice(&self.time.0.to_be_bytes());
        bytes.extend_from_slice(&self.operation.to_be_bytes());
        bytes.extend_from_slice(&self.audit_index.to_be_bytes());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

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
