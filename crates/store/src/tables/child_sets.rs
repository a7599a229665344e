//! The parent-child relation between records. With the relation, a transaction (txn) can have a
//! *guard* (precondition) on a whole set of records, such as "no alias of this key was added or
//! removed since I listed the aliases".
//!
//! A *child set* is all records of a kind under a parent, such as the aliases of a key. The *set
//! digest* is a hash chain over the additions and removals, in commit order. An unchanged digest
//! proves that a listing is still current; the children's contents do not affect the digest. An
//! empty set is dropped, so the hash chain restarts with the next child.
//!
//! A parent is only an id. The store does not check that the parent exists, and deleting a parent
//! leaves the children in place. The KMS layer enforces such rules with guards.

use std::collections::{BTreeMap, BTreeSet};

use conclave_crypto::sha256;

use crate::tables::merkle::{IdRange, MerkleTree};
use crate::{ChildSet, GuardDigest, Kind, RecordId};

const LINK_TAG: &[u8] = b"conclave/store/chain/v1";
/// The set digest before the first child is added.
const INITIAL_DIGEST: GuardDigest = GuardDigest([0; GuardDigest::LEN]);

/// All child sets, indexed both by child and by parent.
#[derive(Clone, Debug)]
pub(crate) struct ChildSets {
    parents: BTreeMap<RecordId, RecordId>,
    /// Pairs of parent and child.
    children: BTreeSet<(RecordId, RecordId)>,
    summaries: BTreeMap<ChildSet, SetSummary>,
    /// The roots of both trees are part of the state digest, by which replicas detect divergence.
    parents_tree: MerkleTree,
    summaries_tree: MerkleTree,
}

/// The size and digest of a non-empty child set.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct SetSummary {
    pub(crate) count: u32,
    pub(crate) digest: GuardDigest,
}

impl Default for ChildSets {
    fn default() -> Self {
        ChildSets {
            parents: BTreeMap::new(),
            children: BTreeSet::new(),
            summaries: BTreeMap::new(),
            parents_tree: MerkleTree::new(
                "conclave/store/parents-bucket/v1",
                "conclave/store/parents/v1",
            ),
            summaries_tree: MerkleTree::new(
                "conclave/store/chains-bucket/v1",
                "conclave/store/chains/v1",
            ),
        }
    }
}

impl ChildSets {
    pub(crate) fn parent(&self, child: &RecordId) -> Option<RecordId> {
        self.parents.get(child).copied()
    }

    pub(crate) fn summary(&self, set: &ChildSet) -> Option<SetSummary> {
        self.summaries.get(set).copied()
    }

    /// All non-empty sets, ordered by parent and kind.
    pub(crate) fn summaries(&self) -> impl Iterator<Item = (&ChildSet, &SetSummary)> {
        self.summaries.iter()
    }

    pub(crate) fn len(&self) -> usize {
        self.summaries.len()
    }

    /// Lists up to `limit` children with ids greater than `after`, in id order.
    pub(crate) fn list(
        &self,
        set: &ChildSet,
        after: Option<&RecordId>,
        limit: usize,
    ) -> Vec<RecordId> {
        let Some((start, end)) = set.kind.ids_after(after) else { return Vec::new() };
        let with_parent = |id| (set.parent, id);
        let range = self.children.range((start.map(with_parent), end.map(with_parent)));
        range.take(limit).map(|(_, child)| *child).collect()
    }

    /// Moves `child` under `parent`.
    pub(crate) fn put(&mut self, child: RecordId, parent: RecordId) {
        if self.parents.get(&child) == Some(&parent) {
            return;
        }
        self.remove(&child);
        self.parents.insert(child, parent);
        self.children.insert((parent, child));
        self.parents_tree.mark_dirty(&child);
        let set = ChildSet::new(parent, child.kind());
        let summary =
            self.summaries.entry(set).or_insert(SetSummary { count: 0, digest: INITIAL_DIGEST });
        summary.count += 1;
        summary.digest = extend_digest(summary.digest, SetChange::Added, &child);
        self.summaries_tree.mark_dirty(&parent);
    }

    /// Detaches `child` from its parent, if any.
    pub(crate) fn remove(&mut self, child: &RecordId) {
        let Some(parent) = self.parents.remove(child) else { return };
        self.children.remove(&(parent, *child));
        self.parents_tree.mark_dirty(child);
        let set = ChildSet::new(parent, child.kind());
        if let Some(summary) = self.summaries.get_mut(&set) {
            summary.count -= 1;
            summary.digest = extend_digest(summary.digest, SetChange::Removed, child);
            if summary.count == 0 {
                self.summaries.remove(&set);
            }
        }
        self.summaries_tree.mark_dirty(&parent);
    }

    /// Sets the digest of a set from a snapshot. Returns false if the set is empty.
    pub(crate) fn restore_digest(&mut self, set: &ChildSet, digest: GuardDigest) -> bool {
        let Some(summary) = self.summaries.get_mut(set) else { return false };
        summary.digest = digest;
        self.summaries_tree.mark_dirty(&set.parent);
        true
    }

    /// Computes the Merkle roots of the parent links and of the set summaries, and updates the
    /// caches.
    pub(crate) fn roots(&mut self) -> [[u8; 32]; 2] {
        let (parents, summaries) = (&self.parents, &self.summaries);
        [
            self.parents_tree.root(|ids| parent_leaves(parents, ids)),
            self.summaries_tree.root(|ids| summary_leaves(summaries, ids)),
        ]
    }

    /// Computes both roots without updating the caches.
    pub(crate) fn peek_roots(&self) -> [[u8; 32]; 2] {
        [
            self.parents_tree.peek_root(|ids| parent_leaves(&self.parents, ids)),
            self.summaries_tree.peek_root(|ids| summary_leaves(&self.summaries, ids)),
        ]
    }

    pub(crate) fn children(&self) -> impl Iterator<Item = &RecordId> {
        self.parents.keys()
    }

    pub(crate) fn validate(&self) {
        let children: BTreeSet<_> =
            self.parents.iter().map(|(id, parent)| (*parent, *id)).collect();
        assert_eq!(children, self.children);
        let mut counts = BTreeMap::new();
        for (child, parent) in &self.parents {
            *counts.entry(ChildSet::new(*parent, child.kind())).or_insert(0) += 1;
        }
        let counted = self.summaries.iter().map(|(set, summary)| (*set, summary.count));
        assert_eq!(counts, counted.collect());
        self.parents_tree.validate(self.parents.keys(), |ids| parent_leaves(&self.parents, ids));
        let parents = self.summaries.keys().map(|set| &set.parent);
        self.summaries_tree.validate(parents, |ids| summary_leaves(&self.summaries, ids));
    }
}

enum SetChange {
    Added = 1,
    Removed = 2,
}

fn extend_digest(before: GuardDigest, change: SetChange, child: &RecordId) -> GuardDigest {
    let hash = sha256(&[LINK_TAG, &before.0, &[change as u8], &child.to_bytes()]);
    crate::BlobDigest(hash).guard()
}

fn parent_leaves(parents: &BTreeMap<RecordId, RecordId>, ids: IdRange) -> Vec<u8> {
    let mut bytes = Vec::new();
    for (child, parent) in parents.range(ids) {
        bytes.extend_from_slice(&child.to_bytes());
        bytes.extend_from_slice(&parent.to_bytes());
    }
    bytes
}

fn summary_leaves(summaries: &BTreeMap<ChildSet, SetSummary>, parents: IdRange) -> Vec<u8> {
    let mut bytes = Vec::new();
    let first = ChildSet::new(*parents.start(), Kind::ALL[0]);
    let in_bucket = |set: &ChildSet| set.parent <= *parents.end();
    for (set, summary) in summaries.range(first..).take_while(|(set, _)| in_bucket(set)) {
        bytes.extend_from_slice(&set.parent.to_bytes());
        bytes.push(set.kind.byte());
        bytes.extend_from_slice(&summary.count.to_be_bytes());
        bytes.extend_from_slice(&summary.digest.0);
    }
    bytes
}

#[cfg(test)]
mod tests {
    use super::*;

    const PARENT: RecordId = RecordId::new(Kind::Key, [7; 16]);
    const GRANTS: ChildSet = ChildSet::new(PARENT, Kind::Grant);

    fn grant(number: u64) -> RecordId {
        RecordId::numbered(Kind::Grant, number)
    }

    fn digest(sets: &ChildSets) -> Option<GuardDigest> {
        sets.validate();
        sets.summary(&GRANTS).map(|summary| summary.digest)
    }

    /// The digest reflects exactly the additions and removals since the set was last empty.
    #[test]
    fn a_set_digest_reflects_the_history_of_the_set() {
        let mut sets = ChildSets::default();
        assert_eq!(digest(&sets), None);
        sets.put(grant(1), PARENT);
        let one = digest(&sets);
        sets.put(grant(1), PARENT);
        assert_eq!(digest(&sets), one, "it is under this parent already");
        sets.put(RecordId::singleton(Kind::Alias), PARENT);
        assert_eq!(digest(&sets), one, "another set of the same parent");
        sets.put(grant(2), PARENT);
        let both = digest(&sets);
        sets.remove(&grant(2));
        let left = digest(&sets);
        sets.put(grant(2), PARENT);
        let back = digest(&sets);
        let all = BTreeSet::from([one, both, left, back].map(Option::unwrap));
        assert_eq!(all.len(), 4, "removing and adding a child again changes the digest");
        sets.put(grant(1), RecordId::singleton(Kind::Domain));
        sets.put(grant(2), RecordId::singleton(Kind::Domain));
        assert_eq!(digest(&sets), None);
        sets.put(grant(1), PARENT);
        assert_eq!(digest(&sets), one, "a set that was empty has no history");
    }

    #[test]
    fn listing_stays_within_the_child_set() {
        let mut sets = ChildSets::default();
        let other = RecordId::new(Kind::Key, [8; 16]);
        (1..=3).for_each(|n| sets.put(grant(n), PARENT));
        sets.put(grant(4), other);
        sets.put(RecordId::new(Kind::KeyPolicy, [0xff; 16]), PARENT);
        sets.put(RecordId::singleton(Kind::ScheduledAction), PARENT);
        let list = |after: Option<RecordId>, limit| sets.list(&GRANTS, after.as_ref(), limit);
        assert_eq!(list(None, 9), [1, 2, 3].map(grant));
        assert_eq!(list(Some(grant(1)), 1), [grant(2)]);
        assert_eq!(list(Some(RecordId::singleton(Kind::Alias)), 1), [grant(1)]);
        assert_eq!(list(Some(RecordId::singleton(Kind::ScheduledAction)), 1), []);
        assert_eq!(sets.list(&ChildSet::new(other, Kind::ScheduledAction), None, 9), []);
        assert_eq!(sets.summary(&GRANTS).map(|summary| summary.count), Some(3));
    }
}
