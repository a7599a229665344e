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

use crate::tables::merkle::{Leaf, MerkleMap, Prefix};
use crate::{ChildSet, GuardDigest, RecordId};

const LINK_TAG: &[u8] = b"conclave/store/chain/v1";
/// The set digest before the first child is added.
const INITIAL_DIGEST: GuardDigest = GuardDigest([0; GuardDigest::LEN]);

/// All child sets, indexed both by child and by parent.
#[derive(Clone, Debug, Default)]
pub(crate) struct ChildSets {
    parents: MerkleMap<Parent>,
    /// Pairs of parent and child.
    children: BTreeSet<(RecordId, RecordId)>,
    summaries: MerkleMap<SetSummary>,
}

#[derive(Clone, Copy, Debug)]
struct Parent(RecordId);

/// The size and digest of a non-empty child set.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct SetSummary {
    pub(crate) count: u32,
    pub(crate) digest: GuardDigest,
}

impl ChildSets {
    /// A quick copy, without the index by parent.
    pub(crate) fn image(&self) -> Self {
        Self {
            parents: self.parents.clone(),
            children: BTreeSet::new(),
            summaries: self.summaries.clone(),
        }
    }

    pub(crate) fn parent(&self, child: &RecordId) -> Option<RecordId> {
        self.parents.get(child).map(|parent| parent.0)
    }

    pub(crate) fn summary(&self, set: &ChildSet) -> Option<SetSummary> {
        self.summaries.get(set)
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
        match self.parent(&child) {
            Some(old) if old == parent => return,
            Some(_) => self.remove(&child),
            None => {}
        }
        self.add(child, parent, |old| extend_digest(old, SetChange::Added, &child));
    }

    /// Adds a new child from a snapshot, and leaves the digest to [`Self::restore_digest`].
    pub(crate) fn restore_child(&mut self, child: RecordId, parent: RecordId) {
        self.add(child, parent, |old| old);
    }

    fn add(
        &mut self,
        child: RecordId,
        parent: RecordId,
        next: impl FnOnce(GuardDigest) -> GuardDigest,
    ) {
        self.parents.insert(child, Parent(parent));
        self.children.insert((parent, child));
        let set = ChildSet::new(parent, child.kind());
        let old = self.summary(&set).unwrap_or(SetSummary { count: 0, digest: INITIAL_DIGEST });
        let digest = next(old.digest);
        self.summaries.insert(set, SetSummary { count: old.count + 1, digest });
    }

    /// Detaches `child` from its parent, if any.
    pub(crate) fn remove(&mut self, child: &RecordId) {
        let Some(Parent(parent)) = self.parents.remove(child) else { return };
        self.children.remove(&(parent, *child));
        let set = ChildSet::new(parent, child.kind());
        if let Some(old) = self.summaries.remove(&set)
            && old.count > 1
        {
            let digest = extend_digest(old.digest, SetChange::Removed, child);
            self.summaries.insert(set, SetSummary { count: old.count - 1, digest });
        }
    }

    /// Sets the digest of a set from a snapshot. Returns false if the set is empty.
    pub(crate) fn restore_digest(&mut self, set: &ChildSet, digest: GuardDigest) -> bool {
        let Some(summary) = self.summary(set) else { return false };
        self.summaries.insert(*set, SetSummary { digest, ..summary });
        true
    }

    /// Computes the Merkle roots of the parent links and of the set summaries.
    pub(crate) fn roots(&self) -> [[u8; 32]; 2] {
        [self.parents.root(), self.summaries.root()]
    }

    pub(crate) fn children(&self) -> impl Iterator<Item = &RecordId> {
        self.parents.iter().map(|(child, _)| child)
    }

    pub(crate) fn validate(&self) {
        let children: BTreeSet<_> =
            self.parents.iter().map(|(id, parent)| (parent.0, *id)).collect();
        assert_eq!(children, self.children);
        let mut counts = BTreeMap::new();
        for (parent, child) in children {
            *counts.entry(ChildSet::new(parent, child.kind())).or_insert(0) += 1;
        }
        let counted = self.summaries.iter().map(|(set, summary)| (*set, summary.count));
        assert_eq!(counts, counted.collect());
        self.parents.validate();
        self.summaries.validate();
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

impl Leaf for Parent {
    type Key = RecordId;
    const BUCKET_TAG: &str = "conclave/store/parents-bucket/v1";
    const ROOT_TAG: &str = "conclave/store/parents/v1";

    fn prefix(key: &RecordId) -> Prefix {
        key.to_bytes()
    }

    fn encode(&self, _: &RecordId, bytes: &mut Vec<u8>) {
        bytes.extend_from_slice(&self.0.to_bytes());
    }
}

impl Leaf for SetSummary {
    type Key = ChildSet;
    const BUCKET_TAG: &str = "conclave/store/chains-bucket/v1";
    const ROOT_TAG: &str = "conclave/store/chains/v1";

    fn prefix(key: &ChildSet) -> Prefix {
        key.parent.to_bytes()
    }

    fn encode(&self, set: &ChildSet, bytes: &mut Vec<u8>) {
        bytes.push(set.kind.byte());
        bytes.extend_from_slice(&self.count.to_be_bytes());
        bytes.extend_from_slice(&self.digest.0);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Kind;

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
