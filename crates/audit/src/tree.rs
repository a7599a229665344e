//! The Merkle tree hash of RFC 6962, section 2.1. Only the frontier is stored, so the tree is
//! append-only.
//!
//! The leaves are the hashes of the chain entries. An inclusion proof needs the frontier before the
//! leaf, and either all later leaves, as in an export, or the frontiers before a few of them.

use conclave_crypto::sha256;

use crate::Hash;

/// The hash of a leaf holding `data`.
pub fn leaf_hash(data: &[u8]) -> Hash {
    sha256(&[&[0], data])
}

/// The hash of an inner node.
pub fn node_hash(left: &Hash, right: &Hash) -> Hash {
    sha256(&[&[1], left, right])
}

/// The roots of a tree's perfect subtrees, largest first. There is a subtree for every set bit in
/// the number of leaves.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Frontier(Vec<Hash>);

impl Frontier {
    /// Returns `None` if a tree of `size` leaves has a different number of subtrees.
    pub fn from_parts(size: u64, nodes: Vec<Hash>) -> Option<Self> {
        (nodes.len() == size.count_ones() as usize).then_some(Self(nodes))
    }

    /// The subtrees' roots, largest first.
    pub fn nodes(&self) -> &[Hash] {
        &self.0
    }

    /// Adds a leaf to a tree that has `size` leaves so far.
    pub fn push(&mut self, size: u64, data: &[u8]) {
        let mut node = leaf_hash(data);
        // Every trailing 1 bit of the size is a subtree to merge with the new node.
        for _ in 0..size.trailing_ones() {
            if let Some(left) = self.0.pop() {
                node = node_hash(&left, &node);
            }
        }
        self.0.push(node);
    }

    /// Repeats a [`Frontier::push`] without hashing. `subtree` is the last node after that push.
    pub(crate) fn repeat_push(&mut self, size: u64, subtree: Hash) {
        self.0.truncate(self.0.len().saturating_sub(size.trailing_ones() as usize));
        self.0.push(subtree);
    }

    /// The root of the tree. The root of an empty tree is `SHA-256("")`.
    pub fn root(&self) -> Hash {
        let folded = self.0.iter().copied().rev().reduce(|right, left| node_hash(&left, &right));
        folded.unwrap_or_else(|| sha256(&[]))
    }
}

/// Builds the inclusion proof of one leaf (RFC 6962, section 2.1.1) from the later leaves.
///
/// Each bit of the leaf's index stands for a level of the tree. At a set bit, the sibling is a
/// subtree of the frontier before the leaf. At a clear bit, the sibling consists of later leaves.
#[derive(Debug, Clone)]
pub struct ProofBuilder {
    index: u64,
    left: Vec<Hash>,
    right: Vec<Hash>,
    /// The incomplete right sibling, with its level and its number of leaves.
    open: Frontier,
    level: u32,
    leaves: u64,
}

impl ProofBuilder {
    /// Starts the proof for leaf `index`. `frontier` belongs to the tree of the earlier leaves.
    pub fn new(index: u64, frontier: &[Hash]) -> Self {
        let (left, right, open) = (frontier.to_vec(), Vec::new(), Frontier::default());
        Self { index, left, right, open, level: index.trailing_ones(), leaves: 0 }
    }

    /// Adds the next later leaf.
    pub fn push(&mut self, data: &[u8]) {
        self.open.push(self.leaves, data);
        self.leaves += 1;
        if self.leaves == 1 << self.level {
            self.right.push(std::mem::take(&mut self.open).root());
            self.leaves = 0;
            self.level += 1 + (self.index >> (self.level + 1)).trailing_ones();
        }
    }

    /// The siblings on the way from the leaf to the root.
    pub fn finish(mut self) -> Vec<Hash> {
        self.right.extend((self.leaves > 0).then(|| self.open.root()));
        let mut right = self.right.into_iter();
        let sibling = |level| match (self.index >> level) & 1 {
            1 => self.left.pop(),
            _ => right.next(),
        };
        (0..u64::BITS).filter_map(sibling).collect()
    }
}

/// A leaf, with the tree of the earlier leaves.
#[derive(Debug, Clone)]
pub struct Leaf {
    /// The frontier of the earlier leaves.
    pub frontier: Vec<Hash>,
    /// The content of the leaf.
    pub data: Hash,
}

/// The inclusion proof of leaf `index` in a tree of `size` leaves, where `index` is below `size`.
/// Reads that leaf, and at most one later leaf for each level of the tree.
///
/// # Errors
/// Fails with the first error of `read_leaf`.
pub fn inclusion_proof<E>(
    index: u64,
    size: u64,
    mut read_leaf: impl FnMut(u64) -> Result<Leaf, E>,
) -> Result<Vec<Hash>, E> {
    let mut left = read_leaf(index)?.frontier;
    let mut proof = Vec::new();
    for level in 0..u64::BITS {
        if (index >> level) & 1 == 1 {
            proof.extend(left.pop());
            continue;
        }
        let first = ((index >> level) + 1) << level;
        if first < size {
            // The frontier before the sibling's last leaf ends with the rest of the sibling.
            let last = size.min(first + (1 << level)) - 1;
            let Leaf { frontier, data } = read_leaf(last)?;
            let earlier = first.count_ones() as usize;
            let mut sibling = Frontier(frontier.into_iter().skip(earlier).collect());
            sibling.push(last - first, &data);
            proof.push(sibling.root());
        }
    }
    Ok(proof)
}

/// The root to which `proof` leads from leaf `index` in a tree of `size` leaves (RFC 9162, section
/// 2.1.3.2). `None` if the proof has the wrong length.
pub fn root_from_proof(index: u64, size: u64, data: &[u8], proof: &[Hash]) -> Option<Hash> {
    let (mut position, mut last) = (index, size.checked_sub(1).filter(|last| index <= *last)?);
    let (mut node, mut siblings) = (leaf_hash(data), proof.iter());
    while last > 0 {
        if position % 2 == 1 {
            node = node_hash(siblings.next()?, &node);
        } else if position < last {
            node = node_hash(&node, siblings.next()?);
        }
        (position, last) = (position / 2, last / 2);
    }
    siblings.next().is_none().then_some(node)
}
