//! The Merkle tree hash of RFC 6962, section 2.1. Only the frontier is stored, so the tree is
//! append-only.
//!
//! The leaves are the hashes of the chain entries. Inclusion and consistency proofs are not
//! implemented yet; both would need the entries from the segment files.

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

    /// The root of the tree. The root of an empty tree is `SHA-256("")`.
    pub fn root(&self) -> Hash {
        let folded = self.0.iter().copied().rev().reduce(|right, left| node_hash(&left, &right));
        folded.unwrap_or_else(|| sha256(&[]))
    }
}
