//! The share-epoch record with the *active* dealings: the complete dealing, and possibly a pending
//! successor.
//!
//! A *dealing* splits a new root key into a Shamir share per member (*holder*). Each holder
//! *acknowledges* that it has stored its share. A node *opens* by reconstructing a root key.
//!
//! A dealing is committed once enough holders have stored their shares. The dealing is *complete*
//! if all holders have done so, and *pending* otherwise. While a dealing is pending, both root keys
//! open the domain, so a node that was down can open with the old share and then receive the new
//! share. When the last holder acknowledges or is excluded, the pending dealing becomes complete,
//! and all nodes destroy their older shares.

use conclave_crypto::secret::Key;
use conclave_proto::record;
use conclave_store::public;
use prost::Message;

use crate::ids::{DomainId, EpochNumber, RaftId};
use crate::shares::epoch::{ShareEpoch, ShareEpochError};

/// What the [rules](crate::rules) know of a dealing. Their model has dealings without keys.
pub trait DealingFacts {
    /// The share epoch.
    fn number(&self) -> EpochNumber;
    /// The number of shares that reconstruct the root key.
    fn threshold(&self) -> usize;
    /// The members that get a share.
    fn holder_ids(&self) -> impl Iterator<Item = RaftId>;
    /// Whether `member` gets a share.
    fn has_holder(&self, member: RaftId) -> bool;
    /// Whether `member` has reported its share as stored.
    fn has_acknowledged(&self, member: RaftId) -> bool;
}

impl DealingFacts for ShareEpoch {
    fn number(&self) -> EpochNumber {
        self.number
    }

    fn threshold(&self) -> usize {
        self.threshold.into()
    }

    fn holder_ids(&self) -> impl Iterator<Item = RaftId> {
        self.holders.iter().map(|holder| holder.raft_id)
    }

    fn has_holder(&self, member: RaftId) -> bool {
        self.holder(member).is_some()
    }

    fn has_acknowledged(&self, member: RaftId) -> bool {
        self.holder(member).is_some_and(|holder| holder.acknowledged.is_some())
    }
}

/// The validated share-epoch record.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct ShareEpochs<D = ShareEpoch> {
    /// The last dealing that all holders acknowledged.
    pub complete: D,
    /// A later dealing that still lacks acknowledgements.
    pub pending: Option<D>,
    /// Whether the domain key, which encrypts the records, must be rotated as soon as no dealing is
    /// pending. A removed node, former operators or an attacker with enough old shares may know the
    /// key.
    pub domain_key_due: bool,
}

/// The state of all dealings at a log index.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DealingState<D = ShareEpoch> {
    /// The active dealings.
    pub epochs: ShareEpochs<D>,
    /// The last reserved epoch number. Uncommitted dealings with any other number can never be
    /// committed.
    pub last_dealt: EpochNumber,
    /// The index of the last applied log entry.
    pub log_index: u64,
}

impl<D: DealingFacts> ShareEpochs<D> {
    /// The pending dealing if any, otherwise the complete dealing.
    pub fn newest(&self) -> &D {
        self.pending.as_ref().unwrap_or(&self.complete)
    }

    /// The active dealings, oldest first.
    pub fn active(&self) -> impl Iterator<Item = &D> {
        std::iter::once(&self.complete).chain(&self.pending)
    }

    /// The active dealing with `number`, if any.
    pub fn get(&self, number: EpochNumber) -> Option<&D> {
        self.active().find(|epoch| epoch.number() == number)
    }

    /// Whether `member` holds a share of an active dealing.
    pub fn is_holder(&self, member: RaftId) -> bool {
        self.active().any(|epoch| epoch.has_holder(member))
    }

    /// Whether the dealing `number` will never be active again.
    pub fn has_ended(&self, number: EpochNumber) -> bool {
        number < self.newest().number() && self.get(number).is_none()
    }
}

impl ShareEpochs {
    /// The stored record, as this checked type.
    pub const RECORD: public::PublicRecord<Self> =
        public::SHARE_EPOCH.parsed_by(|blob| Self::parse(blob).ok());

    /// The active dealing with the root key `root`, if any.
    pub fn find_by_root(&self, domain: DomainId, root: &Key) -> Option<&ShareEpoch> {
        self.active().find(|epoch| epoch.is_root(domain, root))
    }

    /// Encodes the record.
    pub fn encode(&self) -> Vec<u8> {
        let pending = self.pending.as_ref().map(|epoch| Box::new(epoch.to_proto()));
        let domain_key_due = self.domain_key_due;
        record::ShareEpoch { pending, domain_key_due, ..self.complete.to_proto() }.encode_to_vec()
    }

    /// Decodes and validates the record.
    ///
    /// # Errors
    /// [`ShareEpochError`] unless the blob is a complete dealing with an optional later dealing.
    pub fn parse(blob: &[u8]) -> Result<Self, ShareEpochError> {
        let mut record = record::ShareEpoch::decode(blob).map_err(|_| ShareEpochError::Encoding)?;
        let pending = record.pending.take().map(|pending| ShareEpoch::from_proto(*pending));
        let domain_key_due = std::mem::take(&mut record.domain_key_due);
        let complete = ShareEpoch::from_proto(record)?;
        let epochs = Self { complete, pending: pending.transpose()?, domain_key_due };
        let is_complete = epochs.complete.unacknowledged().next().is_none();
        let in_order =
            epochs.pending.as_ref().is_none_or(|later| later.number > epochs.complete.number);
        if is_complete && in_order { Ok(epochs) } else { Err(ShareEpochError::Pending) }
    }
}
