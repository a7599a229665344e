//! Inclusion proofs and receipts.

use crate::common::{audit_key, exported, head, note};
use conclave_audit::Hash;
use conclave_audit::export::DecryptedEntry;
use conclave_audit::receipt::{Receipt, ReceiptError};
use conclave_audit::tree::{Frontier, Leaf, ProofBuilder, inclusion_proof, root_from_proof};

fn tree(leaves: &[Hash]) -> Frontier {
    let mut tree = Frontier::default();
    (0..).zip(leaves).for_each(|(size, leaf)| tree.push(size, leaf));
    tree
}

/// `PATH(m, D[n])` of RFC 6962, section 2.1.1.
fn reference_proof(index: usize, leaves: &[Hash]) -> Vec<Hash> {
    if leaves.len() == 1 {
        return Vec::new();
    }
    let (left, right) = leaves.split_at(leaves.len().next_power_of_two() / 2);
    match index.checked_sub(left.len()) {
        None => [reference_proof(index, left), vec![tree(right).root()]].concat(),
        Some(index) => [reference_proof(index, right), vec![tree(left).root()]].concat(),
    }
}

fn proof(index: usize, leaves: &[Hash]) -> Vec<Hash> {
    let mut builder = ProofBuilder::new(index as u64, tree(&leaves[..index]).nodes());
    leaves[index + 1..].iter().for_each(|leaf| builder.push(leaf));
    builder.finish()
}

fn receipt(index: usize, size: u64) -> Receipt {
    let entries: Vec<_> =
        exported(size).iter().map(|entry| DecryptedEntry::try_from(entry).unwrap()).collect();
    let leaves: Vec<_> = entries.iter().map(|entry| entry.hash).collect();
    Receipt {
        entry: entries[index].clone(),
        previous_hash: head(index as u64).hash,
        proof: proof(index, &leaves),
        checkpoint: note(size),
    }
}

#[test]
fn proofs_are_those_of_rfc_6962() {
    for size in 1..=35 {
        let leaves: Vec<Hash> = (0..size).map(|leaf| [leaf; 32]).collect();
        for (index, leaf) in leaves.iter().enumerate() {
            let proof = proof(index, &leaves);
            assert_eq!(proof, reference_proof(index, &leaves), "{index} of {size}");
            let root = |index| root_from_proof(index, size.into(), leaf, &proof);
            assert_eq!(root(index as u64), Some(tree(&leaves).root()));
            assert_ne!(root(index as u64 + 1), Some(tree(&leaves).root()));
        }
    }
}

#[test]
fn a_proof_from_frontiers_reads_at_most_one_leaf_for_each_level() {
    let leaves: Vec<Hash> = (0..35).map(|leaf| [leaf; 32]).collect();
    let trees: Vec<_> = (0..leaves.len()).map(|size| tree(&leaves[..size])).collect();
    for size in 1..=leaves.len() {
        for index in 0..size {
            let mut reads = 0;
            let found = inclusion_proof(index as u64, size as u64, |at| {
                let at = at as usize;
                assert!((index..size).contains(&at), "an earlier leaf may be archived");
                reads += 1;
                Ok::<_, ()>(Leaf { frontier: trees[at].nodes().to_vec(), data: leaves[at] })
            });
            assert_eq!(found, Ok(proof(index, &leaves[..size])), "{index} of {size}");
            assert!(reads <= 1 + size.next_power_of_two().ilog2(), "{index} of {size}");
        }
    }
}

#[test]
fn every_changed_byte_of_a_receipt_is_found() {
    let good = receipt(1, 7).encode();
    assert_eq!(String::from_utf8_lossy(&good), include_str!("../golden/receipt.jsonl"));
    let (verified, checkpoint) = Receipt::verify(&good, &audit_key()).unwrap();
    assert_eq!((verified.entry.entry.action.as_str(), checkpoint.size), ("Encrypt", 7));
    for at in 0..good.len() {
        let mut bytes = good.clone();
        bytes[at] ^= 1;
        assert!(Receipt::verify(&bytes, &audit_key()).is_err(), "byte {at}");
        assert!(Receipt::verify(&good[..at], &audit_key()).is_err(), "cut at {at}");
    }
}

#[test]
fn a_checkpoint_from_before_the_entry_proves_nothing() {
    let early = Receipt { checkpoint: note(5), ..receipt(5, 7) };
    let refused = Receipt::verify(&early.encode(), &audit_key()).err();
    assert_eq!(refused, Some(ReceiptError::NotIncluded));
}
