//! The parent-child relation between records, so that a txn can guard a whole set of records.
//!
//! A *child set* is all records of a kind under a parent, such as the aliases of a key. The *set
//! digest* is a hash chain over the additions and removals, in commit order. An unchanged digest
//! proves that a listing is still current; the children's blobs do not affect the digest. An empty
//! set is dropped, so the hash chain restarts with the next child.
//!
//! A parent is only an id. The store does not check that the parent exists, and deleting a parent
//! leaves the children in place. The KMS layer enforces such rules with guards.

use std::collections::{BTreeMap, BTreeSet};

use conclave_crypto::sha256;

use crate::tables::merkle::{Ids, Tree};
use crate::{Family, GuardDigest, Kind, RecordId};

const LINK_TAG: &[u8] = b"conclave/store/chain/v1";
/// The set digest before the first child is added.
const START: GuardDigest = GuardDigest([0; GuardDigest::LEN]);

/// All child sets, indexed both by child and by parent.
#[derive(Clone, Debug)]
pub(crate) struct Families {
    parents: BTreeMap<RecordId, RecordId>,
    /// Pairs of parent and child.
    members: BTreeSet<(RecordId, RecordId)>,
    chains: BTreeMap<Family, Chain>,
    parents_tree: Tree,
    chains_tree: Tree,
}

/// The size and digest of a non-empty child set.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Chain {
    pub(crate) members: u32,
    pub(crate) digest: GuardDigest,
}

impl Default for Families {
    fn default() -> Self {
        Families {
            parents: BTreeMap::new(),
            members: BTreeSet::new(),
            chains: BTreeMap::new(),
            parents_tree: Tree::new(
                "conclave/store/parents-bucket/v1",
                "conclave/store/parents/v1",
            ),
            chains_tree: Tree::new("conclave/store/chains-bucket/v1", "conclave/store/chains/v1"),
        }
    }
}

impl Families {
    pub(crate) fn parent(&self, member: &RecordId) -> Option<RecordId> {
        self.parents.get(member).copied()
    }

    pub(crate) fn chain(&self, family: &Family) -> Option<Chain> {
        self.chains.get(family).copied()
    }

    /// All non-empty sets, ordered by parent and kind.
    pub(crate) fn chains(&self) -> impl Iterator<Item = (&Family, &Chain)> {
        self.chains.iter()
    }

    pub(crate) fn len(&self) -> usize {
        self.chains.len()
    }

    /// Lists up to `limit` children with ids greater than `after`, in id order.
    pub(crate) fn list(
        &self,
        family: &Family,
        after: Option<&RecordId>,
        limit: usize,
    ) -> Vec<RecordId> {
        let Some((start, end)) = family.kind.ids_after(after) else { return Vec::new() };
        let with_parent = |id| (family.parent, id);
        let range = self.members.range((start.map(with_parent), end.map(with_parent)));
        range.take(limit).map(|(_, member)| *member).collect()
    }

    /// Moves `child` under `parent`.
    pub(crate) fn put(&mut self, member: RecordId, parent: RecordId) {
        if self.parents.get(&member) == Some(&parent) {
            return;
        }
        self.remove(&member);
        self.parents.insert(member, parent);
        self.members.insert((parent, member));
        self.parents_tree.changed(&member);
        let family = Family::new(parent, member.kind());
        let chain = self.chains.entry(family).or_insert(Chain { members: 0, digest: START });
        chain.members += 1;
        chain.digest = link(chain.digest, Change::Joined, &member);
        self.chains_tree.changed(&parent);
    }

    /// Detaches `child` from its parent, if any.
    pub(crate) fn remove(&mut self, member: &RecordId) {
        let Some(parent) = self.parents.remove(member) else { return };
        self.members.remove(&(parent, *member));
        self.parents_tree.changed(member);
        let family = Family::new(parent, member.kind());
        if let Some(chain) = self.chains.get_mut(&family) {
            chain.members -= 1;
            chain.digest = link(chain.digest, Change::Left, member);
            if chain.members == 0 {
                self.chains.remove(&family);
            }
        }
        self.chains_tree.changed(&parent);
    }

    /// Sets the digest of a set from a snapshot. Returns false if the set is empty.
    pub(crate) fn restore_chain(&mut self, family: &Family, digest: GuardDigest) -> bool {
        let Some(chain) = self.chains.get_mut(family) else { return false };
        chain.digest = digest;
        self.chains_tree.changed(&family.parent);
        true
    }

    /// Computes the Merkle roots of the parent links and of the set summaries, and updates the
    /// caches.
    pub(crate) fn roots(&mut self) -> [[u8; 32]; 2] {
        let (parents, chains) = (&self.parents, &self.chains);
        [
            self.parents_tree.root(|ids| parent_leaves(parents, ids)),
            self.chains_tree.root(|ids| chain_leaves(chains, ids)),
        ]
    }

    /// Computes both roots without updating the caches.
    pub(crate) fn peek_roots(&self) -> [[u8; 32]; 2] {
        [
            self.parents_tree.peek_root(|ids| parent_leaves(&self.parents, ids)),
            self.chains_tree.peek_root(|ids| chain_leaves(&self.chains, ids)),
        ]
    }

    pub(crate) fn members(&self) -> impl Iterator<Item = &RecordId> {
        self.parents.keys()
    }

    pub(crate) fn validate(&self) {
        let members: BTreeSet<_> = self.parents.iter().map(|(id, parent)| (*parent, *id)).collect();
        assert_eq!(members, self.members);
        let mut counts = BTreeMap::new();
        for (member, parent) in &self.parents {
            *counts.entry(Family::new(*parent, member.kind())).or_insert(0) += 1;
        }
        let counted = self.chains.iter().map(|(family, chain)| (*family, chain.members));
        assert_eq!(counts, counted.collect());
        self.parents_tree.validate(self.parents.keys(), |ids| parent_leaves(&self.parents, ids));
        let parents = self.chains.keys().map(|family| &family.parent);
        self.chains_tree.validate(parents, |ids| chain_leaves(&self.chains, ids));
    }
}

enum Change {
    Joined = 1,
    Left = 2,
}

fn link(before: GuardDigest, change: Change, member: &RecordId) -> GuardDigest {
    let hash = sha256(&[LINK_TAG, &before.0, &[change as u8], &member.to_bytes()]);
    crate::BlobDigest(hash).guard()
}

fn parent_leaves(parents: &BTreeMap<RecordId, RecordId>, ids: Ids) -> Vec<u8> {
    let mut bytes = Vec::new();
    for (member, parent) in parents.range(ids) {
        bytes.extend_from_slice(&member.to_bytes());
        bytes.extend_from_slice(&parent.to_bytes());
    }
    bytes
}

fn chain_leaves(chains: &BTreeMap<Family, Chain>, parents: Ids) -> Vec<u8> {
    let mut bytes = Vec::new();
    let first = Family::new(*parents.start(), Kind::ALL[0]);
    let of_these = |family: &Family| family.parent <= *parents.end();
    for (family, chain) in chains.range(first..).take_while(|(family, _)| of_these(family)) {
        bytes.extend_from_slice(&family.parent.to_bytes());
        bytes.push(family.kind.byte());
        bytes.extend_from_slice(&chain.members.to_be_bytes());
        bytes.extend_from_slice(&chain.digest.0);
    }
    bytes
}

#[cfg(test)]
mod tests {
    use super::*;

    const PARENT: RecordId = RecordId::new(Kind::Key, [7; 16]);
    const GRANTS: Family = Family::new(PARENT, Kind::Grant);

    fn grant(number: u64) -> RecordId {
        RecordId::numbered(Kind::Grant, number)
    }

    fn digest(families: &Families) -> Option<GuardDigest> {
        families.validate();
        families.chain(&GRANTS).map(|chain| chain.digest)
    }

    /// The digest reflects exactly the additions and removals since the set was last empty.
    #[test]
    fn a_chain_is_the_history_of_its_set() {
        let mut families = Families::default();
        assert_eq!(digest(&families), None);
        families.put(grant(1), PARENT);
        let one = digest(&families);
        families.put(grant(1), PARENT);
        assert_eq!(digest(&families), one, "it is under this parent already");
        families.put(RecordId::singleton(Kind::Alias), PARENT);
        assert_eq!(digest(&families), one, "another set of the same parent");
        families.put(grant(2), PARENT);
        let both = digest(&families);
        families.remove(&grant(2));
        let left = digest(&families);
        families.put(grant(2), PARENT);
        let back = digest(&families);
        let all = BTreeSet::from([one, both, left, back].map(Option::unwrap));
        assert_eq!(all.len(), 4, "removing and adding a child again changes the digest");
        families.put(grant(1), RecordId::singleton(Kind::Domain));
        families.put(grant(2), RecordId::singleton(Kind::Domain));
        assert_eq!(digest(&families), None);
        families.put(grant(1), PARENT);
        assert_eq!(digest(&families), one, "a set that was empty has no history");
    }

    #[test]
    fn listing_stays_within_the_family() {
        let mut families = Families::default();
        let other = RecordId::new(Kind::Key, [8; 16]);
        (1..=3).for_each(|n| families.put(grant(n), PARENT));
        families.put(grant(4), other);
        families.put(RecordId::new(Kind::KeyPolicy, [0xff; 16]), PARENT);
        families.put(RecordId::singleton(Kind::Due), PARENT);
        let list = |after: Option<RecordId>, limit| families.list(&GRANTS, after.as_ref(), limit);
        assert_eq!(list(None, 9), [1, 2, 3].map(grant));
        assert_eq!(list(Some(grant(1)), 1), [grant(2)]);
        assert_eq!(list(Some(RecordId::singleton(Kind::Alias)), 1), [grant(1)]);
        assert_eq!(list(Some(RecordId::singleton(Kind::Due)), 1), []);
        assert_eq!(families.list(&Family::new(other, Kind::Due), None, 9), []);
        assert_eq!(families.chain(&GRANTS).map(|chain| chain.members), Some(3));
    }
}
