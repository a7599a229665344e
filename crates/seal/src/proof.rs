//! Proof of being open: two nodes prove possession of a common root key.
//!
//! A node is *open* while it has a root key in memory, and *sealed* otherwise. Only open nodes take
//! part in Raft, so a stolen TLS key alone is not enough to act as a member. Each *dealing* (a
//! split among the members) has a new root key and a new epoch number. The replicated records list
//! the *active* epochs. Two epochs are active while a member still lacks its newest share.
//!
//! After the TLS handshake, both ends of a peer connection send a frame, and then prove membership
//! in the domain ([`member_proof`]). The frame has a MAC over the TLS exporter (RFC 8446, section
//! 7.5) for every root key of the sender. The exporter is unique to the connection. A frame cannot
//! be replayed on a different connection, in the opposite direction or under a different name.

use std::collections::BTreeMap;

use conclave_crypto::hmac::hmac_sha256_verify;
use conclave_crypto::{Key, hmac_sha256};

use crate::ids::EpochNumber;
use crate::labels;
pub use crate::labels::Binding;

/// The maximum number of root keys at a time: the old key and the new key during a dealing, and the
/// key of an abandoned dealing. Without current records, a node cannot tell an abandoned dealing
/// from a new dealing.
pub const ROOTS_MAX: usize = 3;
/// The length of an epoch number and a MAC, in bytes.
const SLOT_LEN: usize = 8 + 32;

/// Length of a frame, in bytes.
pub const FRAME_LEN: usize = ROOTS_MAX * SLOT_LEN;
/// The label of the TLS exporter; there is no context.
pub const EXPORTER_LABEL: &[u8] = b"EXPORTER-conclave-open";

/// The root keys that a node holds. Without any, the node is sealed.
#[derive(Debug, Default)]
pub struct HeldRoots(BTreeMap<EpochNumber, Key>);

impl HeldRoots {
    /// Adds the root key of a share epoch; only the newest root keys stay.
    pub fn insert(&mut self, epoch: EpochNumber, root: Key) {
        self.0.insert(epoch, root);
        while self.0.len() > ROOTS_MAX {
            self.0.pop_first();
        }
    }

    /// Drops the root keys of inactive epochs, unless no root key would remain.
    pub fn retain(&mut self, is_active: impl Fn(EpochNumber) -> bool) {
        if self.0.keys().any(|epoch| is_active(*epoch)) {
            self.0.retain(|epoch, _| is_active(*epoch));
        }
    }

    /// Drops the root key of a dealing that can never be committed.
    pub fn remove(&mut self, epoch: EpochNumber) {
        self.0.remove(&epoch);
    }

    /// Whether the node holds a root key for `epoch`.
    pub fn contains(&self, epoch: EpochNumber) -> bool {
        self.0.contains_key(&epoch)
    }

    /// The root key of `epoch`, if the node holds it.
    pub fn get(&self, epoch: EpochNumber) -> Option<&Key> {
        self.0.get(&epoch)
    }

    /// Whether the node's root key for `epoch` equals `root`.
    pub fn holds(&self, epoch: EpochNumber, root: &Key) -> bool {
        self.0.get(&epoch).is_some_and(|held| held.ct_eq(root))
    }

    /// Whether the node holds no root key, and so is sealed.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// The root keys, the newest first.
    pub fn newest_first(&self) -> impl Iterator<Item = (EpochNumber, &Key)> {
        self.0.iter().rev().map(|(epoch, root)| (*epoch, root))
    }

    /// Builds the frame to send. A sealed node sends zeros.
    pub fn frame(&self, binding: &Binding<'_>) -> [u8; FRAME_LEN] {
        let mut frame = [0; FRAME_LEN];
        for (slot, (epoch, root)) in frame.as_chunks_mut::<SLOT_LEN>().0.iter_mut().zip(&self.0) {
            let tag = hmac_sha256(&labels::open_proof_key(root), &labels::open_proof(binding));
            slot[..8].copy_from_slice(&epoch.bytes());
            slot[8..].copy_from_slice(&tag);
        }
        frame
    }

    /// Whether the sender of `frame` shares an active root key with this node.
    pub fn proves_open(
        &self,
        frame: &[u8; FRAME_LEN],
        binding: &Binding<'_>,
        is_active: impl Fn(EpochNumber) -> bool,
    ) -> bool {
        for slot in frame.as_chunks::<SLOT_LEN>().0 {
            let (epoch, tag) = slot.split_at(8);
            for (held, root) in &self.0 {
                if !is_active(*held) || held.bytes() != epoch {
                    continue;
                }
                let key = labels::open_proof_key(root);
                if hmac_sha256_verify(&key, &labels::open_proof(binding), tag) {
                    return true;
                }
            }
        }
        false
    }
}

/// The message to sign with the domain's identity key, an Ed25519 key that all open nodes hold. The
/// signature authenticates nodes without a common root key.
pub fn member_proof(binding: &Binding<'_>) -> Vec<u8> {
    labels::member_proof(binding)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn roots(epochs: &[u8]) -> HeldRoots {
        let mut roots = HeldRoots::default();
        for epoch in epochs {
            let root = Key::from_slice(&[*epoch; 32]).expect("32 bytes");
            roots.insert(EpochNumber((*epoch).into()), root);
        }
        roots
    }

    #[test]
    fn a_proof_is_good_for_one_connection() {
        let binding = Binding { exporter: &[7; 32], from_client: true, name: "n1" };
        let frame = roots(&[1, 2]).frame(&binding);
        // A single common root key is enough.
        for held in [&[1][..], &[2], &[1, 2], &[2, 3]] {
            assert!(roots(held).proves_open(&frame, &binding, |_| true), "{held:?}");
        }
        for held in [&[][..], &[3], &[3, 4], &[1, 2, 3, 4, 5]] {
            assert!(!roots(held).proves_open(&frame, &binding, |_| true), "{held:?}");
        }
        // A frame that is relayed, reflected, or sent under a different name.
        for other in [
            Binding { exporter: &[8; 32], ..binding },
            Binding { from_client: false, ..binding },
            Binding { name: "n2", ..binding },
        ] {
            assert!(!roots(&[1, 2]).proves_open(&frame, &other, |_| true), "{other:?}");
        }
        assert!(!roots(&[1]).proves_open(&roots(&[]).frame(&binding), &binding, |_| true));
        // A different root key with the same epoch number.
        let mut foreign = HeldRoots::default();
        foreign.insert(EpochNumber(1), Key::from_slice(&[9; 32]).expect("32 bytes"));
        assert!(!roots(&[1]).proves_open(&foreign.frame(&binding), &binding, |_| true));
    }
}
