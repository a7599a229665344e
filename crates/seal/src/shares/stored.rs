//! The share file `shares/<epoch>`: a node's wrapped Shamir share, with all data that the node
//! needs to reconstruct the root key (to *open*).
//!
//! A *dealing* splits a new root key among the members (*holders*), and the epoch numbers the
//! dealings. Each holder writes the file before the dealing is committed. The file contains:
//! - The share, wrapped by the node's *seal*: an HSM key or the operators' key.
//! - The *plan*: the public description of the dealing and of the operators' key. The signature
//!   comes from the domain's *identity key*, which only open nodes have.
//! - The *disk keys*: the MAC keys with which the node detects changes to its Raft log and
//!   snapshot. The *disk secret*, derived from the root key, encrypts the disk keys.
//!
//! The file is self-contained because a node takes no part in Raft before it opens, so the node's
//! records may be older than the share.

#![expect(clippy::disallowed_methods, reason = "wraps and unwraps the disk keys")]

use conclave_crypto::hmac::hmac_sha256_verify;
use conclave_crypto::secret::KEY_LEN;
use conclave_crypto::{Entropy, Key, Share, aead, hmac_sha256, sha256};
use conclave_pki::domain::ProofError;
use conclave_proto::seal;
use prost::Message;
use zeroize::Zeroizing;

use crate::identity_key::IdentityKey;
use crate::ids::{DomainId, EpochNumber, RaftId};
use crate::labels;
use crate::operator::{OperatorKeyRecord, OperatorKeyRecordError};
use crate::shares::epoch::{HolderSecrets, ShareEpoch, ShareEpochError};
use crate::shares::wrapped::{WrappedShare, WrappedShareError};

/// The maximum length of a share file, in bytes. A full chain of identity keys takes 24 KiB and
/// appears three times: in the current and the previous operator key record, and in the proof.
pub const STORED_SHARE_LEN_MAX: usize = 96 * 1024;

/// A signed dealing, in the form that the holders store before the commit.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Plan {
    /// The dealing, without acknowledgements.
    pub dealing: ShareEpoch,
    /// The operator key that belongs to the dealing.
    pub operator: OperatorKeyRecord,
    /// The signature of an open node, made with the domain's identity key.
    proof: Vec<u8>,
}

impl Plan {
    /// Signs a dealing for `domain`.
    pub fn new(
        dealing: ShareEpoch,
        operator: OperatorKeyRecord,
        domain: DomainId,
        identity: &IdentityKey,
    ) -> Self {
        let proof =
            identity.sign(&labels::plan_message(domain, &dealing.encode(), &operator.encode()));
        Self { dealing, operator, proof }
    }

    /// Parses a plan from the encoded records. Use [`Plan::check`] to verify the signature.
    ///
    /// # Errors
    /// [`PlanParseError`] if a record is malformed.
    pub fn parse(dealing: &[u8], operator: &[u8], proof: &[u8]) -> Result<Self, PlanParseError> {
        let (dealing, proof) = (ShareEpoch::parse(dealing)?, proof.to_vec());
        Ok(Self { dealing, operator: OperatorKeyRecord::parse(operator)?, proof })
    }

    /// Verifies that an open node signed the plan for `domain`. `known` is a trusted domain id: the
    /// hash of an identity key of the domain. The signature may come from that identity key or from
    /// a newer identity key.
    ///
    /// # Errors
    /// [`ProofError`].
    pub fn check(&self, domain: DomainId, known: DomainId) -> Result<(), ProofError> {
        let message = labels::plan_message(domain, &self.dealing.encode(), &self.operator.encode());
        known.verify_proof(&self.proof, &message)
    }

    /// Whether both plans have an operator generation in common, and agree on the key of every
    /// common generation.
    pub(crate) fn has_operators_of(&self, other: &Self) -> bool {
        let mut has_common = false;
        for own in self.operator.generations() {
            for theirs in other.operator.generations() {
                if own.generation != theirs.generation {
                    continue;
                }
                if !own.is_same_key(theirs) {
                    return false;
                }
                has_common = true;
            }
        }
        has_common
    }

    /// The hash of the signed message.
    pub(crate) fn digest(&self, domain: DomainId) -> [u8; 32] {
        sha256(&[&labels::plan_message(domain, &self.dealing.encode(), &self.operator.encode())])
    }

    pub(crate) fn proof(&self) -> &[u8] {
        &self.proof
    }
}

/// Encrypts a node's disk keys under the disk secret or the root key of a share epoch. `context` is
/// the associated data.
pub fn encrypt_disk_keys(
    disk_keys: &[&Key],
    (secret, domain, epoch): (&Key, DomainId, EpochNumber),
    context: &[u8],
    entropy: &mut dyn Entropy,
) -> Vec<u8> {
    let key = labels::disk_wrap_key(secret, domain, epoch);
    let disk_keys: Vec<&[u8]> = disk_keys.iter().map(|key| &key.expose()[..]).collect();
    aead::encrypt(&key, entropy, context, &Zeroizing::new(disk_keys.concat()))
}

/// Decrypts the output of [`encrypt_disk_keys`]. Returns `None` if authentication fails.
pub fn decrypt_disk_keys(
    encrypted: &[u8],
    (secret, domain, epoch): (&Key, DomainId, EpochNumber),
    context: &[u8],
) -> Option<Vec<Key>> {
    let key = labels::disk_wrap_key(secret, domain, epoch);
    let disk_keys = aead::decrypt(&key, context, encrypted).ok()?;
    disk_keys.expose().chunks(KEY_LEN).map(|key| Key::from_slice(key).ok()).collect()
}

/// The content of a share file.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StoredShare {
    /// The share, encrypted by the seal of the node.
    pub share: WrappedShare,
    /// The signed dealing that the share belongs to.
    pub plan: Plan,
    /// The node's last applied log index when the share arrived. Only a
    /// [`DealingState`](crate::DealingState) that has reached the index can show that the dealing
    /// was abandoned.
    pub log_index: u64,
    /// Whether the dealing follows the theft of a node. A member that missed the dealing gets no
    /// share later, because the attacker may have forged the member records.
    pub after_theft: bool,
    /// The keys of the MACs on the disk, encrypted with the disk secret.
    disk_keys: Vec<u8>,
    /// A MAC that binds the plan to the share. An attacker may be able to sign a different plan, but
    /// lacks the share.
    plan_mac: Vec<u8>,
}

impl StoredShare {
    /// Builds the share file of `holder`. `wrapped` is the wrapped form of `own`, and `current_key` is
    /// the current key of the MACs on the disk.
    ///
    /// Every share brings a new disk key, because an attacker with an older root key knows the
    /// current disk key. The disk switches to the new key after the older shares are deleted.
    pub fn new(
        (wrapped, own): (WrappedShare, &HolderSecrets),
        plan: Plan,
        holder: RaftId,
        current_key: &Key,
        entropy: &mut dyn Entropy,
    ) -> Self {
        let (log_index, disk_keys, plan_mac) = (0, Vec::new(), Vec::new());
        let mut stored =
            Self { share: wrapped, plan, log_index, after_theft: false, disk_keys, plan_mac };
        stored.bind_plan(&own.share, holder);
        let next = Key::generate(entropy);
        stored.set_disk_keys(&[&next, current_key], &own.disk_secret, holder, entropy);
        stored
    }

    pub(crate) fn bind_plan(&mut self, own: &Share, holder: RaftId) {
        let key = labels::plan_mac_key(&own.y);
        self.plan_mac = hmac_sha256(&key, &[&self.context(holder)]).to_vec();
    }

    /// Whether the plan's MAC verifies with `own`, the share of `holder`.
    pub(crate) fn is_bound(&self, own: &Share, holder: RaftId) -> bool {
        let key = labels::plan_mac_key(&own.y);
        hmac_sha256_verify(&key, &[&self.context(holder)], &self.plan_mac)
    }

    pub(crate) fn set_disk_keys(
        &mut self,
        disk_keys: &[&Key],
        disk_secret: &Key,
        holder: RaftId,
        entropy: &mut dyn Entropy,
    ) {
        let secret = (disk_secret, self.share.domain, self.share.epoch);
        self.disk_keys = encrypt_disk_keys(disk_keys, secret, &self.context(holder), entropy);
    }

    /// The associated data: the holder, and the digest of the plan.
    fn context(&self, holder: RaftId) -> Vec<u8> {
        [&holder.bytes()[..], &self.plan.digest(self.share.domain)].concat()
    }

    /// Decrypts the disk keys of `holder`: the next key if a switch is still due, then the current
    /// key. Returns `None` if the file was altered.
    pub(crate) fn disk_keys(&self, disk_secret: &Key, holder: RaftId) -> Option<Vec<Key>> {
        let secret = (disk_secret, self.share.domain, self.share.epoch);
        decrypt_disk_keys(&self.disk_keys, secret, &self.context(holder))
    }

    /// Decrypts the disk keys of `holder` with the dealing's root key. Returns `None` for an
    /// altered file, and for any other root key: an attacker may have written disk keys under a
    /// made-up root key.
    pub fn disk_keys_by_root(&self, root: &Key, holder: RaftId) -> Option<Vec<Key>> {
        let WrappedShare { domain, epoch, .. } = self.share;
        if !self.plan.dealing.is_root(domain, root) {
            return None;
        }
        self.disk_keys(&labels::disk_secret(root, domain, epoch, holder), holder)
    }

    /// Encodes the file.
    pub fn encode(&self) -> Vec<u8> {
        let Plan { dealing, operator, proof } = &self.plan;
        let (dealing, operator, proof) = (dealing.encode(), operator.encode(), proof.clone());
        let share = Some(self.share.to_proto());
        let (disk_keys, plan_mac) = (self.disk_keys.clone(), self.plan_mac.clone());
        let Self { log_index, after_theft, .. } = *self;
        seal::StoredShare {
            share,
            dealing,
            operator,
            proof,
            disk_keys,
            plan_mac,
            log_index,
            after_theft,
        }
        .encode_to_vec()
    }

    /// Decodes and validates the file.
    ///
    /// # Errors
    /// [`StoredShareError`] if the share or the plan is malformed, or the epochs differ.
    pub fn parse(bytes: &[u8]) -> Result<Self, StoredShareError> {
        if bytes.len() > STORED_SHARE_LEN_MAX {
            return Err(WrappedShareError::Encoding.into());
        }
        let file = seal::StoredShare::decode(bytes).map_err(|_| WrappedShareError::Encoding)?;
        let share = WrappedShare::from_proto(file.share.ok_or(WrappedShareError::Encoding)?)?;
        let plan = Plan::parse(&file.dealing, &file.operator, &file.proof)?;
        if plan.dealing.number != share.epoch {
            return Err(WrappedShareError::Encoding.into());
        }
        let seal::StoredShare { log_index, after_theft, disk_keys, plan_mac, .. } = file;
        Ok(Self { share, plan, log_index, after_theft, disk_keys, plan_mac })
    }
}

/// A plan is malformed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[expect(missing_docs, reason = "the error messages are the documentation")]
pub enum PlanParseError {
    #[error(transparent)]
    Dealing(#[from] ShareEpochError),
    #[error(transparent)]
    Operator(#[from] OperatorKeyRecordError),
}

/// A share file is malformed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[expect(missing_docs, reason = "the error messages are the documentation")]
pub enum StoredShareError {
    #[error(transparent)]
    Share(#[from] WrappedShareError),
    #[error(transparent)]
    Plan(#[from] PlanParseError),
}

#[cfg(test)]
mod tests {
    use conclave_crypto::SeededEntropy;

    use super::*;
    use crate::{IdentityKey, OperatorGeneration, OperatorKey, OperatorSplit, RecoveryKind};

    /// An attacker with access to a node's HSM has the share, but must not be able to forge the disk.
    #[test]
    fn a_share_alone_opens_no_disk_key() {
        let entropy = &mut SeededEntropy::from_number(1);
        let (domain, epoch, me) = (DomainId([7; 16]), EpochNumber(3), RaftId(2));
        let (root, current_key) = (Key::generate(entropy), Key::generate(entropy));
        let dealing = ShareEpoch::deal(domain, epoch, &root, &[RaftId(1), me]).unwrap();
        let own = dealing.derive_holder_secrets(domain, &root, me).unwrap();
        let operator =
            OperatorKey { generation: OperatorGeneration(1), key: Key::generate(entropy) };
        let identity = IdentityKey::first(operator.identity_seed());
        let split = OperatorSplit::new(1, 1).unwrap();
        let record = operator.record(
            domain,
            split,
            Vec::new(),
            identity.keys().clone(),
            RecoveryKind::Hybrid,
        );
        let plan = Plan::new(dealing, record, domain, &identity);
        let wrapped = WrappedShare::from_hsm(domain, epoch, own.share.x, vec![1; 64]);
        let stored = StoredShare::new((wrapped, &own), plan, me, &current_key, entropy);

        let keys = stored.disk_keys_by_root(&root, me).unwrap();
        assert!(keys[1].ct_eq(&current_key));
        assert!(stored.disk_keys_by_root(&own.share.y, me).is_none());
        assert!(stored.disk_keys(&own.share.y, me).is_none());
        assert!(stored.disk_keys_by_root(&root, RaftId(1)).is_none());

        // Anyone can write disk keys under a made-up root key beside a genuine plan.
        let (mut forged, false_root) = (stored.clone(), Key::generate(entropy));
        let false_secret = labels::disk_secret(&false_root, domain, epoch, me);
        forged.set_disk_keys(&[&current_key], &false_secret, me, entropy);
        assert!(forged.disk_keys_by_root(&false_root, me).is_none());
    }
}
