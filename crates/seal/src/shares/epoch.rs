//! A share epoch: the public description of a dealing of a root key.
//!
//! A *dealing* splits a new root key into a Shamir share per member (*holder*). The description has
//! no secrets, and is stored in the replicated records and in each holder's share file. Nodes use
//! the description to verify single shares and the reconstructed root key. A holder *acknowledges*
//! the dealing once its share is on disk.
//!
//! The Shamir coefficients derive from the root key and the epoch number, so a node with the root
//! key can recompute any member's share. So a member receives the root key, and derives its own
//! share. The price: fewer shares than the threshold hide the key only computationally. An epoch number is dealt only once (see
//! [`crate::dealing`]), so the number also identifies the root key.

#![expect(clippy::disallowed_methods, reason = "publishes the root key's check value")]

use conclave_crypto::ed25519::VerifyingKey;
use conclave_crypto::secret::Key;
use conclave_crypto::sharing::{self, Share, SharingError};
use conclave_proto::record;
use prost::Message;

use crate::ids::{DomainId, EpochNumber, RaftId};
use crate::labels;
use crate::shares::members::MEMBERS_MAX;
use crate::shares::seal_kind::SealKind;

/// The secrets that a holder gets from a dealing.
#[derive(Debug)]
pub struct HolderSecrets {
    /// The holder's share of the root key.
    pub share: Share,
    /// The secret that encrypts the holder's disk keys (the MAC keys of its log and snapshot).
    /// The secret derives from the root key and is never stored, because an attacker with a node's
    /// share must not be able to forge the node's disk.
    pub disk_secret: Key,
    /// The root key, which stays in memory.
    pub root: Key,
}

/// A validated dealing, stored as part of [`crate::ShareEpochs`].
///
/// Numbers are non-zero, members and x coordinates are unique, the threshold is reachable, and
/// every verification key is a curve point.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ShareEpoch {
    /// The number of this dealing.
    pub number: EpochNumber,
    /// The number of shares needed to reconstruct the root key.
    pub threshold: u8,
    /// The holders, in the order of the record.
    pub holders: Vec<Holder>,
    /// The check value for a reconstructed root key.
    pub root_check: [u8; 32],
}

/// A member that holds a share of a dealing.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Holder {
    /// The member's Raft id.
    pub raft_id: RaftId,
    /// The x coordinate of the share, 1 to 255.
    pub x: u8,
    /// The Ed25519 public key derived from the share. Verifies the holder's signatures. To verify a
    /// share, derive the key from the share again and compare.
    pub verification_key: VerifyingKey,
    /// The share's protection: the operators, an HSM or a KMS. `None` until the holder reports the
    /// share as durably stored.
    pub acknowledged: Option<SealKind>,
}

impl ShareEpoch {
    /// Deals `root` to `members` at x = 1, 2, 3 …, ordered by Raft id. The threshold is a majority
    /// of the members. The result has no acknowledgements.
    ///
    /// # Errors
    /// [`DealError`] if there are no members or too many, a member appears twice, or a number is 0.
    pub fn deal(
        domain: DomainId,
        number: EpochNumber,
        root: &Key,
        members: &[RaftId],
    ) -> Result<Self, DealError> {
        Self::deal_with_threshold(domain, number, root, members, 1)
    }

    /// Like [`ShareEpoch::deal`], with a threshold of at least `threshold_min` shares. The
    /// replacement of a node removes a member for a moment, and must not lower the threshold.
    pub(crate) fn deal_with_threshold(
        domain: DomainId,
        number: EpochNumber,
        root: &Key,
        members: &[RaftId],
        threshold_min: u8,
    ) -> Result<Self, DealError> {
        if members.is_empty() || members.len() > MEMBERS_MAX {
            return Err(DealError::Members { found: members.len() });
        }
        if number.0 == 0 {
            return Err(DealError::NumberZero);
        }
        let mut members = members.to_vec();
        members.sort_unstable();
        if members.first() == Some(&RaftId(0)) {
            return Err(DealError::NumberZero);
        }
        if let Some(pair) = members.windows(2).find(|pair| pair[0] == pair[1]) {
            return Err(DealError::MemberTwice { raft_id: pair[0] });
        }

        let count =
            u8::try_from(members.len()).map_err(|_| DealError::Members { found: members.len() })?;
        let threshold = threshold_min.max(count / 2 + 1);
        let xs: Vec<u8> = (1..=count).collect();
        let coefficients = labels::share_coefficients(root, domain, number, threshold);
        let shares = sharing::deal(root, threshold, &xs, &coefficients)?;

        let holders = members
            .iter()
            .zip(&shares)
            .map(|(&raft_id, share)| Holder {
                raft_id,
                x: share.x,
                verification_key: labels::share_signing_key(&share.y, domain, number, share.x)
                    .verifying_key(),
                acknowledged: None,
            })
            .collect();
        let root_check = *labels::root_check(root, domain, number).expose();
        Ok(Self { number, threshold, holders, root_check })
    }

    /// Recomputes the share of `member` from the root key, and verifies the share.
    ///
    /// # Errors
    /// [`ShareError`] if `member` is not a holder, or `root` belongs to a different dealing.
    pub fn derive_share(
        &self,
        domain: DomainId,
        root: &Key,
        member: RaftId,
    ) -> Result<Share, ShareError> {
        let holder = self.holder(member).ok_or(ShareError::NotAHolder { raft_id: member })?;
        let coefficients = labels::share_coefficients(root, domain, self.number, self.threshold);
        let share = sharing::share_at(root, self.threshold, holder.x, &coefficients)
            .map_err(|_| ShareError::Wrong { raft_id: member })?;
        self.check_share(domain, member, &share)?;
        Ok(share)
    }

    /// Derives the share and the disk secret of `member` from the root key.
    ///
    /// # Errors
    /// See [`ShareEpoch::derive_share`].
    pub fn derive_holder_secrets(
        &self,
        domain: DomainId,
        root: &Key,
        member: RaftId,
    ) -> Result<HolderSecrets, ShareError> {
        let disk_secret = labels::disk_secret(root, domain, self.number, member);
        Ok(HolderSecrets {
            share: self.derive_share(domain, root, member)?,
            disk_secret,
            root: root.duplicate(),
        })
    }

    /// Verifies `share` against the verification key of `member`.
    ///
    /// # Errors
    /// [`ShareError`] if `member` is not a holder, or the share is wrong.
    pub fn check_share(
        &self,
        domain: DomainId,
        member: RaftId,
        share: &Share,
    ) -> Result<(), ShareError> {
        let holder = self.holder(member).ok_or(ShareError::NotAHolder { raft_id: member })?;
        let key = labels::share_signing_key(&share.y, domain, self.number, share.x);
        if share.x != holder.x || key.verifying_key() != holder.verification_key {
            return Err(ShareError::Wrong { raft_id: member });
        }
        Ok(())
    }

    /// Signs the statement that the holder has stored `own`, wrapped by `seal`. Signing needs the
    /// share, so only the holder or another node with the root key can sign.
    pub fn sign_acknowledgement(
        &self,
        domain: DomainId,
        own: &Share,
        seal: SealKind,
    ) -> Option<Vec<u8>> {
        let holder = self.holders.iter().find(|holder| holder.x == own.x)?.raft_id;
        let message = labels::stored_message(domain, self.number, holder, seal.as_str());
        let key = labels::share_signing_key(&own.y, domain, self.number, own.x);
        Some(key.sign(&message).to_vec())
    }

    /// Whether `signature` is a [`ShareEpoch::sign_acknowledgement`] signature of `member`.
    pub fn verify_acknowledgement(
        &self,
        domain: DomainId,
        member: RaftId,
        seal: SealKind,
        signature: &[u8],
    ) -> bool {
        let message = labels::stored_message(domain, self.number, member, seal.as_str());
        let holder = self.holder(member);
        holder.is_some_and(|holder| holder.verification_key.verify(&message, signature).is_ok())
    }

    /// Whether `root` is the dealt root key. Runs in constant time.
    pub fn is_root(&self, domain: DomainId, root: &Key) -> bool {
        let check = labels::root_check(root, domain, self.number);
        check.ct_eq(&Key::from_array(Box::new(self.root_check)))
    }

    /// Reconstructs the root key from `shares`.
    ///
    /// # Errors
    /// [`CombineError`] if there are too few shares, or the result fails the check value.
    pub fn combine(&self, domain: DomainId, shares: &[Share]) -> Result<Key, CombineError> {
        if shares.len() < usize::from(self.threshold) {
            return Err(CombineError::TooFew { held: shares.len(), threshold: self.threshold });
        }
        let root = sharing::combine(shares).map_err(|_| CombineError::WrongRoot)?;
        if self.is_root(domain, &root) { Ok(root) } else { Err(CombineError::WrongRoot) }
    }

    /// Finds `member` among the holders.
    pub fn holder(&self, member: RaftId) -> Option<&Holder> {
        self.holders.iter().find(|holder| holder.raft_id == member)
    }

    /// The number of holders that have acknowledged.
    pub fn acknowledged_count(&self) -> usize {
        self.holders.iter().filter(|holder| holder.acknowledged.is_some()).count()
    }

    /// The holders that have not acknowledged.
    pub fn unacknowledged(&self) -> impl Iterator<Item = RaftId> {
        let missing = self.holders.iter().filter(|holder| holder.acknowledged.is_none());
        missing.map(|holder| holder.raft_id)
    }

    /// Records that `member` has stored its share, wrapped with `seal`.
    pub fn acknowledge(&mut self, member: RaftId, seal: SealKind) {
        if let Some(holder) = self.holders.iter_mut().find(|holder| holder.raft_id == member) {
            holder.acknowledged = Some(seal);
        }
    }

    /// Encodes the dealing for the disk and the wire.
    pub fn encode(&self) -> Vec<u8> {
        self.to_proto().encode_to_vec()
    }

    pub(crate) fn to_proto(&self) -> record::ShareEpoch {
        let holders = self.holders.iter().map(|holder| record::ShareHolder {
            raft_id: holder.raft_id.0,
            x: holder.x.into(),
            verification_key: holder.verification_key.as_bytes().to_vec(),
            acknowledged: holder.acknowledged.is_some(),
            seal: holder.acknowledged.map(SealKind::as_str).unwrap_or_default().to_owned(),
        });
        record::ShareEpoch {
            epoch: self.number.0,
            threshold: self.threshold.into(),
            holders: holders.collect(),
            root_check: self.root_check.to_vec(),
            // `ShareEpochs` uses the same message, and sets these two fields.
            pending: None,
            domain_key_due: false,
        }
    }

    /// Decodes and validates a dealing.
    ///
    /// # Errors
    /// [`ShareEpochError`] if the bytes are not a valid dealing.
    pub fn parse(bytes: &[u8]) -> Result<Self, ShareEpochError> {
        let message = record::ShareEpoch::decode(bytes).map_err(|_| ShareEpochError::Encoding)?;
        Self::from_proto(message)
    }

    pub(crate) fn from_proto(record: record::ShareEpoch) -> Result<Self, ShareEpochError> {
        if record.epoch == 0 {
            return Err(ShareEpochError::NumberZero);
        }
        // `ShareEpochs` uses the same message, and owns these two fields.
        if record.pending.is_some() || record.domain_key_due {
            return Err(ShareEpochError::Pending);
        }
        if record.holders.len() > MEMBERS_MAX {
            return Err(ShareEpochError::Holders { found: record.holders.len() });
        }
        let threshold = u8::try_from(record.threshold).unwrap_or(0);
        if threshold == 0 || usize::from(threshold) > record.holders.len() {
            return Err(ShareEpochError::Threshold {
                threshold: record.threshold,
                holders: record.holders.len(),
            });
        }
        let root_check =
            record.root_check.as_slice().try_into().map_err(|_| ShareEpochError::RootCheck)?;

        let mut holders: Vec<Holder> = Vec::with_capacity(record.holders.len());
        for holder in record.holders {
            let raft_id = RaftId(holder.raft_id);
            let x = u8::try_from(holder.x).unwrap_or(0);
            let taken = holders.iter().any(|other| other.raft_id == raft_id || other.x == x);
            if raft_id.0 == 0 || x == 0 || taken {
                return Err(ShareEpochError::InvalidHolder { raft_id, x: holder.x });
            }
            let verification_key = VerifyingKey::from_bytes(&holder.verification_key)
                .map_err(|_| ShareEpochError::VerificationKey { raft_id })?;
            let seal = SealKind::parse(&holder.seal);
            let acknowledged = match (holder.acknowledged, seal) {
                (false, None) if holder.seal.is_empty() => None,
                (true, Some(seal)) => Some(seal),
                _ => return Err(ShareEpochError::Seal { raft_id }),
            };
            holders.push(Holder { raft_id, x, verification_key, acknowledged });
        }
        Ok(Self { number: EpochNumber(record.epoch), threshold, holders, root_check })
    }
}

/// A root key cannot be dealt to the given members.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[expect(missing_docs, reason = "the error messages are the documentation")]
pub enum DealError {
    #[error("a share epoch has 1 to {MEMBERS_MAX} members, not {found}")]
    Members { found: usize },
    #[error("node with Raft id {raft_id} is named twice; name each member once")]
    MemberTwice { raft_id: RaftId },
    #[error("Raft ids and share epochs start at 1")]
    NumberZero,
    /// Shamir sharing failed because of a bug.
    #[error(transparent)]
    Sharing(#[from] SharingError),
}

/// A share failed verification.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[expect(missing_docs, reason = "the error messages are the documentation")]
pub enum ShareError {
    #[error("the node with Raft id {raft_id} holds no share of this epoch")]
    NotAHolder { raft_id: RaftId },
    #[error("the share of the node with Raft id {raft_id} does not match its verification key")]
    Wrong { raft_id: RaftId },
}

/// The root key cannot be reconstructed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[expect(missing_docs, reason = "the error messages are the documentation")]
pub enum CombineError {
    #[error("the root key needs {threshold} shares, but only {held} are available")]
    TooFew { held: usize, threshold: u8 },
    #[error("the shares do not reconstruct the root key of this epoch")]
    WrongRoot,
}

/// A share-epoch record is malformed. A replica that agrees with its peers never has a malformed
/// record.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[expect(missing_docs, reason = "the error messages are the documentation")]
pub enum ShareEpochError {
    #[error("the share-epoch record cannot be decoded")]
    Encoding,
    #[error("the share-epoch record has no epoch")]
    NumberZero,
    /// The pending dealing is nested or out of order, or the complete dealing lacks
    /// acknowledgements.
    #[error("the share-epoch record has an invalid pending share epoch")]
    Pending,
    /// An acknowledgement has no known seal, or a seal has no acknowledgement.
    #[error("the share-epoch record has an invalid seal for Raft id {raft_id}")]
    Seal { raft_id: RaftId },
    #[error("the share-epoch record names {found} holders, the limit is {MEMBERS_MAX}")]
    Holders { found: usize },
    #[error("the share-epoch record has threshold {threshold} with {holders} holders")]
    Threshold { threshold: u32, holders: usize },
    #[error("the share-epoch record has a zero or duplicate holder: Raft id {raft_id}, x = {x}")]
    InvalidHolder { raft_id: RaftId, x: u32 },
    #[error("the share-epoch record has an invalid verification key for Raft id {raft_id}")]
    VerificationKey { raft_id: RaftId },
    #[error("the share-epoch record has an invalid root check value")]
    RootCheck,
}
