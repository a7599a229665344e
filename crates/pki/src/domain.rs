//! Domain proofs, by which clients and nodes recognize an open node of their domain.
//!
//! A *domain* is one Raft group with its keys. An *open* node holds the domain's keys in memory,
//! and a *sealed* node does not. A certificate cannot show the difference, and an attacker can copy a
//! TLS key from a node's disk.
//!
//! All open nodes of a domain hold the *identity key* (Ed25519), and the domain id is a hash of the
//! public key. When the operators (the people who unseal nodes) replace their Shamir shares, the
//! domain gets a new identity key, and so a new domain id. The old key signs the new key, so an
//! older domain id keeps working.
//!
//! A *proof* is a chain of public keys with signatures: each key signs the next key, and the newest
//! key signs the message. After the TLS handshake, a node sends a proof to clients that request the
//! protocol [`ALPN`]. The message is the TLS exporter (RFC 8446, section 7.5). The exporter is
//! unique to the connection, so a proof cannot be relayed.

use std::fmt;
use std::str::FromStr;

use aws_lc_rs::digest::{SHA256, digest};
use aws_lc_rs::signature::{ED25519, UnparsedPublicKey};
use thiserror::Error;

/// The ALPN protocol name for HTTP/2 preceded by a proof.
pub const ALPN: &[u8] = b"conclave/1";
/// The ALPN protocol name between linked domains: the callee's proof, the caller's proof, HTTP/2.
pub const LINK_ALPN: &[u8] = b"conclave-link/1";
/// The label of the TLS exporter; there is no context.
pub const EXPORTER_LABEL: &[u8] = b"EXPORTER-conclave-domain";
/// Length of a public key with its signature, in bytes. On a connection, one byte with the number
/// of keys comes before a proof. A sealed node sends 0.
pub const SIGNED_KEY_LEN: usize = KEY_LEN + SIGNATURE_LEN;

/// The maximum number of identity keys over the lifetime of a domain.
const KEYS_MAX: usize = u8::MAX as usize;
const KEY_LEN: usize = 32;
const SIGNATURE_LEN: usize = 64;
const ID_LABEL: &[u8] = b"conclave/domain-id/v1";
const NEXT_KEY_LABEL: &[u8] = b"conclave/next-identity/v1";
const PROOF_LABEL: &[u8] = b"conclave/domain-proof/v1";
const LINK_LABEL: &[u8] = b"conclave/link/v1";

/// The id of a domain, part of the configuration of clients and nodes.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct DomainId(pub [u8; 16]);

impl DomainId {
    /// Computes the domain id of an identity key.
    pub fn from_public_key(public_key: &[u8; 32]) -> Self {
        let hash = digest(&SHA256, &[ID_LABEL, public_key].concat());
        let mut id = [0; 16];
        id.copy_from_slice(&hash.as_ref()[..16]);
        Self(id)
    }

    /// Verifies that an open node of the domain signed `message`.
    ///
    /// # Errors
    /// [`ProofError`] if the proof is empty, invalid or from a different domain.
    pub fn verify_proof(&self, proof: &[u8], message: &[u8]) -> Result<(), ProofError> {
        let UnverifiedProof(keys) = UnverifiedProof::parse(proof)?;
        // Verify the chain from the key that this domain id names. Ignore older keys, because older
        // keys may have been stolen.
        let Some(known) =
            keys.iter().rposition(|key| Self::from_public_key(public_key(key)) == *self)
        else {
            let found = Self::from_public_key(public_key(&keys[keys.len() - 1]));
            return Err(ProofError::OtherDomain { found, expected: *self });
        };
        UnverifiedProof(&keys[known..]).verify(message)
    }
}

/// A proof with 1 to 255 keys, whose signatures are not checked yet.
///
/// A client verifies the chain from the key that the client knows. A linked domain verifies the
/// whole chain, because the first key is the other domain's permanent identity.
#[derive(Clone, Copy, Debug)]
pub struct UnverifiedProof<'a>(&'a [[u8; SIGNED_KEY_LEN]]);

impl<'a> UnverifiedProof<'a> {
    /// Splits a proof into its keys.
    ///
    /// # Errors
    /// [`ProofError`] if the proof is empty or has an invalid length.
    pub fn parse(proof: &'a [u8]) -> Result<Self, ProofError> {
        match proof.as_chunks::<SIGNED_KEY_LEN>() {
            ([], []) => Err(ProofError::Sealed),
            (keys, []) if keys.len() <= KEYS_MAX => Ok(Self(keys)),
            _ => Err(ProofError::Signature),
        }
    }

    /// The domain ids that the sender claims, the oldest first.
    pub fn claimed_ids(self) -> Vec<DomainId> {
        self.0.iter().map(|key| DomainId::from_public_key(public_key(key))).collect()
    }

    /// Verifies that each key has signed the next key, and the newest key `message`.
    ///
    /// # Errors
    /// [`ProofError::Signature`] if any signature is invalid.
    pub fn verify(self, message: &[u8]) -> Result<(), ProofError> {
        let is_signed = |key: &[u8; SIGNED_KEY_LEN], message: &[u8]| {
            let (public_key, signature) = key.split_at(KEY_LEN);
            UnparsedPublicKey::new(&ED25519, public_key).verify(message, signature).is_ok()
        };
        for pair in self.0.windows(2) {
            if !is_signed(&pair[0], &next_key_message(public_key(&pair[1]))) {
                return Err(ProofError::Signature);
            }
        }
        match self.0.last().is_some_and(|newest| is_signed(newest, message)) {
            true => Ok(()),
            false => Err(ProofError::Signature),
        }
    }
}

/// The public key in an element of a proof.
fn public_key(signed: &[u8; SIGNED_KEY_LEN]) -> &[u8; KEY_LEN] {
    signed.first_chunk().expect("a signed key begins with the key")
}

/// The public identity keys of a domain, the oldest first. Each key but the newest is followed by
/// its signature over the next key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct IdentityKeys(Vec<u8>);

impl IdentityKeys {
    /// The only key of a new domain.
    pub fn first(public_key: &[u8; 32]) -> Self {
        Self(public_key.to_vec())
    }

    /// Parses the output of [`IdentityKeys::as_bytes`] without checking the signatures. Returns
    /// `None` if the length is invalid.
    pub fn from_bytes(bytes: &[u8]) -> Option<Self> {
        let is_list = bytes.len() % SIGNED_KEY_LEN == KEY_LEN;
        (is_list && bytes.len() < KEYS_MAX * SIGNED_KEY_LEN).then(|| Self(bytes.to_vec()))
    }

    /// The keys, with their signatures.
    pub fn as_bytes(&self) -> &[u8] {
        &self.0
    }

    /// The domain id of the newest key. Clients and nodes should be configured with this id.
    pub fn domain(&self) -> DomainId {
        DomainId::from_public_key(self.0.last_chunk().expect("there is a key"))
    }

    /// Appends `next`, given the newest key's signature over [`next_key_message`]. Returns `None`
    /// if the chain is full.
    pub fn with_next_key(&self, next: &[u8; 32], signature: &[u8; 64]) -> Option<Self> {
        Self::from_bytes(&[&self.0[..], signature, next].concat())
    }

    /// Builds a proof from the newest key's signature over a message.
    pub fn proof(&self, signature: &[u8; 64]) -> Vec<u8> {
        [&self.0[..], signature].concat()
    }
}

/// The message that an identity key signs to endorse the next key.
pub fn next_key_message(next: &[u8; 32]) -> Vec<u8> {
    [NEXT_KEY_LABEL, next].concat()
}

/// The message that an open node signs for a connection.
pub fn proof_message(exporter: &[u8; 32]) -> Vec<u8> {
    [PROOF_LABEL, exporter].concat()
}

/// The message that an open node signs for its connection to a linked domain, whose permanent id is
/// `callee`.
pub fn link_message(exporter: &[u8; 32], callee: DomainId) -> Vec<u8> {
    [LINK_LABEL, exporter, &callee.0].concat()
}

/// Encodes a proof for the start of a connection. A sealed node sends an empty proof.
pub fn encode_proof(proof: &[u8]) -> Vec<u8> {
    let keys = u8::try_from(proof.len() / SIGNED_KEY_LEN).expect("a domain has at most 255 keys");
    [&[keys][..], proof].concat()
}

impl fmt::Display for DomainId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&hex::encode(self.0))
    }
}

impl fmt::Debug for DomainId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "DomainId({self})")
    }
}

impl FromStr for DomainId {
    type Err = DomainIdError;

    fn from_str(text: &str) -> Result<Self, DomainIdError> {
        let mut id = [0; 16];
        hex::decode_to_slice(text.trim(), &mut id).map_err(|_| DomainIdError)?;
        Ok(Self(id))
    }
}

/// A domain id is malformed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
#[error(
    "a domain id has 32 hexadecimal digits, as `conclave operator init` and `conclave operator deal` print it"
)]
pub struct DomainIdError;

/// Why a node's domain proof was rejected.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
pub enum ProofError {
    /// The node reports being sealed.
    #[error(
        "this node is sealed, or another machine answers in its place; use another endpoint, or follow the advice of `conclave status`"
    )]
    Sealed,
    /// The node belongs to another domain.
    #[error(
        "the node claims to belong to domain {found}, not to {expected}; check the endpoint, and compare CONCLAVE_DOMAIN_ID with the id that `conclave operator init` or `conclave operator deal` printed for the shares in use; after a restore, these are the backup's shares"
    )]
    OtherDomain {
        /// The domain of the node.
        found: DomainId,
        /// The domain of this client.
        expected: DomainId,
    },
    /// The proof is malformed, or a signature is invalid for the connection.
    #[error("the node does not have the identity key of the domain: an impostor may be responding")]
    Signature,
}

#[cfg(test)]
mod tests {
    use aws_lc_rs::signature::{Ed25519KeyPair, KeyPair};

    use super::*;

    fn key(seed: u8) -> (Ed25519KeyPair, [u8; 32]) {
        let key = Ed25519KeyPair::from_seed_unchecked(&[seed; 32]).unwrap();
        let public_key = key.public_key().as_ref().try_into().unwrap();
        (key, public_key)
    }

    fn sign(key: &Ed25519KeyPair, message: &[u8]) -> [u8; 64] {
        key.sign(message).as_ref().try_into().unwrap()
    }

    /// A chain of keys with the given seeds.
    fn keys(seeds: &[u8]) -> IdentityKeys {
        let first = IdentityKeys::first(&key(seeds[0]).1);
        seeds.windows(2).fold(first, |keys, pair| {
            let next = key(pair[1]).1;
            keys.with_next_key(&next, &sign(&key(pair[0]).0, &next_key_message(&next))).unwrap()
        })
    }

    fn proof(keys: &IdentityKeys, signer: u8, exporter: u8) -> Vec<u8> {
        keys.proof(&sign(&key(signer).0, &proof_message(&[exporter; 32])))
    }

    #[test]
    fn a_proof_is_good_for_one_domain_and_one_connection() {
        let (domain, message) = (keys(&[1]).domain(), proof_message(&[7; 32]));
        let good = proof(&keys(&[1]), 1, 7);
        assert_eq!(domain.verify_proof(&good, &message), Ok(()));
        assert_eq!(
            domain.verify_proof(&good, &proof_message(&[8; 32])),
            Err(ProofError::Signature)
        );
        assert_eq!(domain.verify_proof(&[], &message), Err(ProofError::Sealed));
        assert_eq!(domain.verify_proof(&good[1..], &message), Err(ProofError::Signature));
        let found = keys(&[2]).domain();
        let refused = domain.verify_proof(&proof(&keys(&[2]), 2, 7), &message);
        assert_eq!(refused, Err(ProofError::OtherDomain { found, expected: domain }));
        assert_eq!(domain.to_string().parse(), Ok(domain));
        assert_eq!("00".parse::<DomainId>(), Err(DomainIdError));
    }

    #[test]
    fn a_linked_domain_refuses_a_chain_with_a_false_first_key() {
        let message = proof_message(&[7; 32]);
        let good = proof(&keys(&[1, 2]), 2, 7);
        let parsed = UnverifiedProof::parse(&good).unwrap();
        assert_eq!(parsed.claimed_ids(), [keys(&[1]).domain(), keys(&[1, 2]).domain()]);
        assert_eq!(parsed.verify(&message), Ok(()));
        let as_caller = link_message(&[7; 32], keys(&[3]).domain());
        assert_eq!(parsed.verify(&as_caller), Err(ProofError::Signature));

        let forged = [&key(9).1[..], &good[KEY_LEN..]].concat();
        assert_eq!(keys(&[1, 2]).domain().verify_proof(&forged, &message), Ok(()));
        let refused = UnverifiedProof::parse(&forged).unwrap().verify(&message);
        assert_eq!(refused, Err(ProofError::Signature));
    }

    #[test]
    fn each_domain_id_finds_the_domain_and_only_newer_keys_prove_it() {
        let message = proof_message(&[7; 32]);
        let [first, second, third] = [&[1][..], &[1, 2], &[1, 2, 3]].map(keys);
        for known in [&first, &second, &third] {
            assert_eq!(known.domain().verify_proof(&proof(&third, 3, 7), &message), Ok(()));
        }
        // An attacker with the first key can sign a new key, and can present public keys without having
        // the private keys.
        let stolen = keys(&[1, 9]);
        assert_eq!(first.domain().verify_proof(&proof(&stolen, 9, 7), &message), Ok(()));
        let expected = second.domain();
        for forged in [proof(&first, 1, 7), proof(&stolen, 9, 7)] {
            let refused = expected.verify_proof(&forged, &message).unwrap_err();
            assert!(matches!(refused, ProofError::OtherDomain { .. }), "{refused}");
        }
        let signature = sign(&key(1).0, &next_key_message(&key(9).1));
        let grafted = second.with_next_key(&key(9).1, &signature).unwrap();
        for forged in [proof(&second, 1, 7), proof(&grafted, 9, 7)] {
            assert_eq!(expected.verify_proof(&forged, &message), Err(ProofError::Signature));
        }
        assert_eq!(IdentityKeys::from_bytes(third.as_bytes()), Some(third));
        assert_eq!(IdentityKeys::from_bytes(&[0; 96]), None);
    }
}
