//! The target for the identity chain that a node or a linked domain sends on a new connection.

use std::sync::LazyLock;

use conclave_crypto::SeededEntropy;
use conclave_crypto::ed25519::SigningKey;
use conclave_pki::domain::{IdentityKeys, UnverifiedProof, link_message, next_key_message};

use crate::Target;
use crate::fixture::DOMAIN;

pub(super) const DOMAIN_PROOF: Target =
    Target { name: "domain_proof", run: proof, valid: || PROOFS.clone(), smoke_cases: 3_000 };

/// The proofs of one domain, with one, two and three identity keys.
static PROOFS: LazyLock<Vec<Vec<u8>>> = LazyLock::new(|| {
    let key = |seed| SigningKey::generate(&mut SeededEntropy::from_number(seed)).expect("a key");
    let mut chain = IdentityKeys::first(key(1).verifying_key().as_bytes());
    let mut proofs = Vec::new();
    for seed in 1..=3 {
        let (newest, next) = (key(seed), *key(seed + 1).verifying_key().as_bytes());
        proofs.push(chain.proof(&newest.sign(&message())));
        let endorsement = newest.sign(&next_key_message(&next));
        chain = chain.with_next_key(&next, &endorsement).expect("the chain has room");
    }
    proofs
});

fn message() -> Vec<u8> {
    link_message(&[7; 32], DOMAIN)
}

fn proof(input: &[u8]) -> bool {
    let Ok(proof) = UnverifiedProof::parse(input) else { return false };
    let first = proof.claimed_ids()[0];
    if proof.verify(&message()).is_err() {
        return false;
    }
    assert_eq!(first.verify_proof(input, &message()), Ok(()), "a client would refuse the proof");
    let real = UnverifiedProof::parse(&PROOFS[0]).expect("a valid proof").claimed_ids()[0];
    assert!(first != real || PROOFS.iter().any(|it| it == input), "a forged proof is accepted");
    true
}
