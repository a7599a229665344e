//! An ordered map with a two-level Merkle tree. Only changed buckets are hashed again.
//!
//! The roots of these maps make up the *state digest*, by which replicas detect divergence.
//!
//! A bucket is a contiguous range of ids: the records that share the kind and the first twelve bits
//! of the id. A bucket hash covers the bucket's leaves, and the root covers the hashes of all
//! non-empty buckets. A sum of independent hashes would not do, because an attacker can compute
//! collisions.
//!
//! A clone shares each bucket, with its cached hash, until one side changes it. So another thread
//! can hash or serialize a million records while the log is applied.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::ops::Bound;
use std::sync::{Arc, OnceLock};

use conclave_crypto::sha256;

use crate::RecordId;

pub(crate) const BUCKETS_PER_KIND: u64 = 1 << 12;

/// The start of a key, in the form of a record's id.
pub(crate) type Prefix = [u8; RecordId::LEN];

/// A value of a [`MerkleMap`]. The tags provide domain separation for the hashes.
pub(crate) trait Leaf: Copy {
    type Key: Copy + Ord + std::fmt::Debug;
    const BUCKET_TAG: &str;
    const ROOT_TAG: &str;

    /// Chooses the bucket. Keys must sort by it first.
    fn prefix(key: &Self::Key) -> Prefix;

    /// Appends the bytes that follow the prefix.
    fn encode(&self, key: &Self::Key, bytes: &mut Vec<u8>);
}

#[derive(Clone, Debug)]
pub(crate) struct MerkleMap<V: Leaf> {
    /// No bucket is empty.
    buckets: BTreeMap<Bucket, Arc<Leaves<V>>>,
    len: usize,
}

#[derive(Clone, Debug)]
struct Leaves<V: Leaf> {
    by_key: BTreeMap<V::Key, V>,
    hash: OnceLock<[u8; 32]>,
}

impl<V: Leaf> Default for MerkleMap<V> {
    fn default() -> Self {
        Self { buckets: BTreeMap::new(), len: 0 }
    }
}

impl<V: Leaf> MerkleMap<V> {
    pub(crate) fn len(&self) -> usize {
        self.len
    }

    pub(crate) fn get(&self, key: &V::Key) -> Option<V> {
        self.buckets.get(&Self::bucket(key))?.by_key.get(key).copied()
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = (&V::Key, &V)> {
        self.buckets.values().flat_map(|leaves| &leaves.by_key)
    }

    /// The keys from `start` on, in order.
    pub(crate) fn keys_from(&self, start: Bound<V::Key>) -> impl Iterator<Item = V::Key> {
        let first = match &start {
            Bound::Included(key) | Bound::Excluded(key) => Self::bucket(key),
            Bound::Unbounded => Bucket(0),
        };
        self.buckets
            .range(first..)
            .flat_map(move |(_, leaves)| leaves.by_key.range((start, Bound::Unbounded)))
            .map(|(key, _)| *key)
    }

    /// The leaves of one bucket.
    pub(crate) fn bucket_numbered(&self, number: u32) -> impl Iterator<Item = (&V::Key, &V)> {
        self.buckets.get(&Bucket(number)).into_iter().flat_map(|leaves| &leaves.by_key)
    }

    /// Returns the replaced value.
    pub(crate) fn insert(&mut self, key: V::Key, value: V) -> Option<V> {
        let empty = || Arc::new(Leaves { by_key: BTreeMap::new(), hash: OnceLock::new() });
        let leaves = self.buckets.entry(Self::bucket(&key)).or_insert_with(empty);
        let old = Leaves::edit(leaves).insert(key, value);
        self.len += usize::from(old.is_none());
        old
    }

    pub(crate) fn remove(&mut self, key: &V::Key) -> Option<V> {
        let Entry::Occupied(mut bucket) = self.buckets.entry(Self::bucket(key)) else {
            return None;
        };
        let old = *bucket.get().by_key.get(key)?;
        if bucket.get().by_key.len() == 1 {
            bucket.remove();
        } else {
            Leaves::edit(bucket.get_mut()).remove(key);
        }
        self.len -= 1;
        Some(old)
    }

    pub(crate) fn root(&self) -> [u8; 32] {
        let mut bytes = Vec::with_capacity(self.buckets.len() * 36);
        let mut buffer = Vec::new();
        for (bucket, leaves) in &self.buckets {
            bytes.extend_from_slice(&bucket.0.to_be_bytes());
            bytes.extend_from_slice(leaves.hash.get_or_init(|| leaves.compute_hash(&mut buffer)));
        }
        sha256(&[V::ROOT_TAG.as_bytes(), &bytes])
    }

    pub(crate) fn validate(&self) {
        assert_eq!(self.len, self.iter().count());
        assert!(self.iter().is_sorted_by_key(|(key, _)| key));
        for leaves in self.buckets.values() {
            assert!(!leaves.by_key.is_empty());
            if let Some(cached) = leaves.hash.get() {
                assert_eq!(*cached, leaves.compute_hash(&mut Vec::new()), "a change kept the hash");
            }
        }
    }

    fn bucket(key: &V::Key) -> Bucket {
        Bucket::of(V::prefix(key))
    }
}

impl<V: Leaf> Leaves<V> {
    /// Copies the bucket if it is shared, and forgets its hash.
    fn edit(leaves: &mut Arc<Self>) -> &mut BTreeMap<V::Key, V> {
        let leaves = Arc::make_mut(leaves);
        leaves.hash.take();
        &mut leaves.by_key
    }

    fn compute_hash(&self, buffer: &mut Vec<u8>) -> [u8; 32] {
        buffer.clear();
        for (key, value) in &self.by_key {
            buffer.extend_from_slice(&V::prefix(key));
            value.encode(key, buffer);
        }
        sha256(&[V::BUCKET_TAG.as_bytes(), buffer])
    }
}

/// A bucket number: the kind byte, then the first twelve bits of the id.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Bucket(u32);

impl Bucket {
    fn of([kind, first, second, ..]: Prefix) -> Bucket {
        Bucket(u32::from(kind) << 12 | u32::from(first) << 4 | u32::from(second) >> 4)
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::{BlobDigest, Kind};

    /// Two kinds, with four ids in each bucket.
    fn id(number: u8) -> RecordId {
        let mut id = [0; 16];
        id[1] = number << 2;
        RecordId::new([Kind::Key, Kind::Alias][usize::from(number / 16)], id)
    }

    fn map_of(leaves: impl IntoIterator<Item = (RecordId, BlobDigest)>) -> MerkleMap<BlobDigest> {
        let mut map = MerkleMap::default();
        for (id, digest) in leaves {
            map.insert(id, digest);
        }
        map
    }

    #[test]
    fn hashing_a_clone_spares_the_original_all_buckets_but_the_changed_one() {
        let mut map = map_of((0..32).map(|number| (id(number), BlobDigest([0; 32]))));
        let clone = map.clone();
        map.insert(id(5), BlobDigest([1; 32]));
        clone.root();
        let is_hashed = Vec::from_iter(map.buckets.values().map(|it| it.hash.get().is_some()));
        assert_eq!(is_hashed, [true, false, true, true, true, true, true, true]);
    }

    proptest! {
        #![proptest_config(ProptestConfig {
            cases: 64,
            rng_seed: proptest::test_runner::RngSeed::Fixed(1),
            ..ProptestConfig::default()
        })]

        #[test]
        fn every_clone_keeps_its_leaves_and_its_root(
            steps in prop::collection::vec((0..32_u8, any::<Option<u8>>(), any::<[bool; 2]>()), 0..100),
        ) {
            let mut map = MerkleMap::default();
            let mut model = BTreeMap::new();
            let mut clones = Vec::new();
            for (number, value, [is_hashed, is_cloned]) in steps {
                let id = id(number);
                match value.map(|byte| BlobDigest([byte; 32])) {
                    Some(digest) => assert_eq!(map.insert(id, digest), model.insert(id, digest)),
                    None => assert_eq!(map.remove(&id), model.remove(&id)),
                }
                assert_eq!(map.get(&id).as_ref(), model.get(&id));
                let later = model.keys().copied().filter(|other| *other > id);
                assert!(map.keys_from(Bound::Excluded(id)).eq(later));
                if is_hashed {
                    map.root();
                }
                if is_cloned {
                    clones.push((map.clone(), model.clone()));
                }
            }
            for (map, model) in clones {
                map.validate();
                assert!(map.iter().eq(&model));
                assert_eq!(map.root(), map_of(model).root());
            }
        }
    }
}
