//! A two-level Merkle tree over a table keyed by record id. Only changed buckets are hashed again.
//!
//! The roots of these trees make up the *state digest*, by which replicas detect divergence. The
//! owner of a table calls `mark_dirty` for every change, and `root` when a digest is needed.
//!
//! A bucket is a contiguous range of ids: the records that share the kind and the first twelve bits
//! of the id. A bucket hash covers the bucket's leaves, and the root covers the hashes of all
//! non-empty buckets. A sum of independent hashes would not do, because an attacker can compute
//! collisions. The tree stores no leaves: callers pass a function that encodes the leaves of a
//! bucket.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;

use conclave_crypto::sha256;

use crate::{Kind, RecordId};

/// The record ids of a bucket.
pub(crate) type IdRange = RangeInclusive<RecordId>;

#[derive(Clone, Debug)]
pub(crate) struct MerkleTree {
    bucket_tag: &'static str,
    root_tag: &'static str,
    /// Cached hashes of the non-empty buckets. The hash of a dirty bucket is out of date.
    hashes: BTreeMap<Bucket, [u8; 32]>,
    dirty: BTreeSet<Bucket>,
}

impl MerkleTree {
    /// Creates an empty tree. The tags provide domain separation for the hashes.
    pub(crate) const fn new(bucket_tag: &'static str, root_tag: &'static str) -> MerkleTree {
        MerkleTree { bucket_tag, root_tag, hashes: BTreeMap::new(), dirty: BTreeSet::new() }
    }

    pub(crate) fn mark_dirty(&mut self, id: &RecordId) {
        self.dirty.insert(Bucket::of(id));
    }

    /// Computes the root and caches the hashes of the dirty buckets.
    pub(crate) fn root(&mut self, leaves: impl Fn(IdRange) -> Vec<u8>) -> [u8; 32] {
        for bucket in std::mem::take(&mut self.dirty) {
            match self.hash(bucket, &leaves) {
                Some(hash) => self.hashes.insert(bucket, hash),
                None => self.hashes.remove(&bucket),
            };
        }
        let mut bytes = Vec::with_capacity(self.hashes.len() * 36);
        for (bucket, hash) in &self.hashes {
            bytes.extend_from_slice(&bucket.0.to_be_bytes());
            bytes.extend_from_slice(hash);
        }
        sha256(&[self.root_tag.as_bytes(), &bytes])
    }

    /// Computes the root without updating the cache.
    pub(crate) fn peek_root(&self, leaves: impl Fn(IdRange) -> Vec<u8>) -> [u8; 32] {
        self.clone().root(leaves)
    }

    fn hash(&self, bucket: Bucket, leaves: impl Fn(IdRange) -> Vec<u8>) -> Option<[u8; 32]> {
        let bytes = leaves(bucket.ids());
        (!bytes.is_empty()).then(|| sha256(&[self.bucket_tag.as_bytes(), &bytes]))
    }

    /// Asserts that the bucket of every id is cached or dirty, and that clean buckets have correct
    /// hashes.
    pub(crate) fn validate<'a>(
        &self,
        ids: impl Iterator<Item = &'a RecordId>,
        leaves: impl Fn(IdRange) -> Vec<u8>,
    ) {
        for bucket in ids.map(Bucket::of) {
            assert!(self.dirty.contains(&bucket) || self.hashes.contains_key(&bucket));
        }
        for (bucket, hash) in self.hashes.iter().filter(|(b, _)| !self.dirty.contains(b)) {
            let now = self.hash(*bucket, &leaves);
            assert_eq!(Some(*hash), now, "a change missed the dirty set");
        }
    }
}

/// A bucket number: the kind byte, then the first twelve bits of the id.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Bucket(u32);

impl Bucket {
    fn of(record: &RecordId) -> Bucket {
        let id = record.id();
        let prefix = u32::from(id[0]) << 4 | u32::from(id[1]) >> 4;
        Bucket(u32::from(record.kind().byte()) << 12 | prefix)
    }

    fn ids(self) -> IdRange {
        let kind = Kind::from_byte((self.0 >> 12) as u8).expect("made from a record's kind");
        let (mut first, mut last) = ([0; 16], [0xff; 16]);
        first[0] = (self.0 >> 4) as u8;
        first[1] = (self.0 << 4) as u8;
        last[0] = first[0];
        last[1] = first[1] | 0x0f;
        RecordId::new(kind, first)..=RecordId::new(kind, last)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Hashing a bucket reads its id range, so the range must contain exactly the bucket's records.
    #[test]
    fn a_bucket_is_the_range_of_the_records_in_it() {
        let ids = [[0; 16], [0xff; 16], [0x12; 16], {
            let mut id = [0x12; 16];
            id[1] = 0x1f;
            id
        }];
        for kind in Kind::ALL {
            for id in ids.map(|id| RecordId::new(kind, id)) {
                for other in ids.map(|id| RecordId::new(kind, id)) {
                    let same = Bucket::of(&id) == Bucket::of(&other);
                    assert_eq!(Bucket::of(&id).ids().contains(&other), same);
                }
            }
        }
    }
}
