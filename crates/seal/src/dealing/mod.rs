//! Deals a new root key to the members, after a membership change or at an operator's request.
//!
//! A *dealing* generates a root key and splits the key into one Shamir share per member. Shares of
//! an older root key then become useless, for example the share of a removed node. Each dealing has
//! a number, the *share epoch*. The records need no re-encryption, because the root key only wraps
//! other keys:
//!
//! ```text
//! members' shares ──combine──► root key ──wraps──┬──► domain keys ──encrypt──► records
//!                                                └──► identity key ──signs──► each dealing
//! ```
//!
//! For a recovery, a copy of the root key is encrypted to the *operator key*, whose shares people
//! hold. A dealing can also replace the operator key; `operators.rs` describes this case.
//!
//! This module only computes. In the server, `admin/dealing.rs` runs steps 1 to 3, and
//! `reconcile/shares.rs` runs steps 4 and 5 in the background:
//!
//! 1. Commit the next epoch number ([`reserve_epoch`]), so that no number is dealt twice.
//! 2. [`prepare`] the dealing. Send each member its [`Delivery`], which is the encrypted root key,
//!    and the [`Plan`], which is the signed public data of the dealing. The member derives its
//!    share, stores the share on disk, and acknowledges. A running member needs the whole root key
//!    anyway; the shares only protect the key on disk.
//! 3. When the acknowledgements reach the Shamir threshold, commit [`Dealing::writes`]. The dealing
//!    is *complete* if all members have acknowledged. Otherwise the dealing is *pending*, and the
//!    old root key stays valid too, so that a member that was down can unseal with its old share.
//! 4. Repeat the delivery to the missing members, and commit each late acknowledgement
//!    ([`acknowledge_share`]). An operator can give up on a member ([`exclude_member`]).
//! 5. When no member is missing, commit [`complete_pending`]. The old root key then ends.
//!
//! A dealing that stops before step 3 only wastes a number. Members delete its shares after
//! the next reservation, or after [`end_reservation`].
//!
//! A new root key does not help against a person who already knows a domain key. In such cases the
//! dealing sets the flag `domain_key_due`, and the server rotates the domain key after step 5.

mod error;
mod operators;

use std::collections::BTreeMap;

use conclave_crypto::entropy::Entropy;
use conclave_crypto::hpke::HpkeError;
use conclave_crypto::secret::Key;
use conclave_proto::record;
use conclave_store::{Kind, RecordId, Write};
use prost::Message;

pub use self::error::DealingError;
pub use self::operators::NewOperators;
use self::operators::replace_operator_key;
use crate::ids::{DomainId, EpochNumber, RaftId};
use crate::keyring::Keyring;
use crate::operator::OperatorKeyRecord;
use crate::rules;
use crate::shares::delivery::Delivery;
use crate::shares::epoch::ShareEpoch;
use crate::shares::epochs::ShareEpochs;
use crate::shares::members::Recipient;
use crate::shares::pending_wraps::{self, NumberedRoot};
use crate::shares::seal_kind::SealKind;
use crate::shares::stored::Plan;

/// The public records that a dealing reads and changes, all from a single view of the state.
#[derive(Debug, Clone)]
pub struct DealingInputs {
    /// The active dealings: the complete dealing, and the pending dealing if any.
    pub epochs: ShareEpochs,
    /// The domain keys, wrapped under the root keys.
    pub domain_keys: record::DomainKeys,
    /// The public operator key, the root keys encrypted to this key, and the wrapped identity key.
    pub operator: OperatorKeyRecord,
}

impl DealingInputs {
    /// The kinds of the input records. A transaction that depends on the inputs must *guard* all
    /// three, so that it fails if a record has changed meanwhile.
    pub const RECORDS: [Kind; 3] = [Kind::ShareEpoch, Kind::DomainKeys, Kind::OperatorKey];

    fn writes(self) -> Vec<Write> {
        vec![
            Write::put(RecordId::singleton(Kind::ShareEpoch), self.epochs.encode()),
            Write::put(RecordId::singleton(Kind::DomainKeys), self.domain_keys.encode_to_vec()),
            Write::put(RecordId::singleton(Kind::OperatorKey), self.operator.encode()),
        ]
    }

    /// Makes `newest` the complete dealing, and drops the data of older root keys and operator
    /// keys.
    fn complete(&mut self, newest: ShareEpoch) {
        let number = newest.number;
        let domain_key_due = self.epochs.domain_key_due;
        self.epochs = ShareEpochs { complete: newest, pending: None, domain_key_due };
        self.domain_keys.wraps.retain(|wrap| wrap.share_epoch == number.0);
        self.domain_keys.pending = None;
        self.operator.retain_roots(&[number]);
        self.operator.previous = None;
    }
}

/// The choices for one dealing.
#[derive(Debug)]
pub struct DealingParams<'a> {
    /// The epoch number from [`reserve_epoch`].
    pub number: EpochNumber,
    /// The members that get a share.
    pub members: &'a [Recipient],
    /// Raises the threshold, which is otherwise a majority of `members`. The replacement of a node
    /// removes a member for a moment, and uses this field to keep the old threshold.
    pub threshold_min: Option<u8>,
    /// Replaces the operator key in the same dealing.
    pub operators: Option<&'a NewOperators>,
    /// The root key of the complete dealing, for the [`pending_wraps`]. `None` makes no wraps.
    pub complete_root: Option<&'a Key>,
}

impl<'a> DealingParams<'a> {
    /// A dealing with the threshold of a majority, and the present operator key.
    pub fn new(number: EpochNumber, members: &'a [Recipient]) -> Self {
        Self { number, members, threshold_min: None, operators: None, complete_root: None }
    }
}

/// A dealing that is computed but not committed yet.
#[derive(Debug)]
pub struct Dealing {
    /// The new share epoch, without acknowledgements.
    pub epoch: ShareEpoch,
    /// The new root key.
    pub root: Key,
    /// A delivery for every member.
    pub deliveries: Vec<Delivery>,
    /// The records to commit, without the new share epoch.
    records: DealingInputs,
    plan: Plan,
}

/// Returns the next epoch number, and the write that reserves the number. The txn must guard the
/// counter.
///
/// # Errors
/// [`DealingError::Counter`] if the counter is unreadable or behind the active dealings.
pub fn reserve_epoch(
    counter: &[u8],
    current: &ShareEpochs,
) -> Result<(EpochNumber, Write), DealingError> {
    let last = record::ShareCounter::decode(counter).map_err(|_| DealingError::Counter)?.last_dealt;
    if last < current.newest().number.0 {
        return Err(DealingError::Counter);
    }
    let next = last.checked_add(1).ok_or(DealingError::Counter)?;
    let blob = record::ShareCounter { last_dealt: next, void_epoch: 0 }.encode_to_vec();
    Ok((EpochNumber(next), Write::put(RecordId::singleton(Kind::ShareCounter), blob)))
}

/// The write that ends the reservation `number`, so that the members delete its shares. It reserves
/// the next number for nobody, which older nodes understand too. The txn must guard the counter.
pub fn end_reservation(number: EpochNumber) -> Option<Write> {
    let next = number.0.checked_add(1)?;
    let blob = record::ShareCounter { last_dealt: next, void_epoch: next }.encode_to_vec();
    Some(Write::put(RecordId::singleton(Kind::ShareCounter), blob))
}

/// Generates a root key, and computes the deliveries and the new records. `keyring` has the
/// decrypted keys of the node that deals.
///
/// # Errors
/// [`DealingError`].
pub fn prepare(
    keyring: &Keyring,
    inputs: &DealingInputs,
    params: &DealingParams<'_>,
    entropy: &mut dyn Entropy,
) -> Result<Dealing, DealingError> {
    let &DealingParams { number, members, threshold_min, operators, complete_root } = params;
    let newest = inputs.epochs.newest().number;
    if number <= newest {
        return Err(DealingError::NumberUsed { number, newest });
    }
    let mut identity = keyring.identity_key().duplicate();
    if !keyring.has_domain_keys(&inputs.domain_keys) || *identity.keys() != inputs.operator.identity
    {
        return Err(DealingError::StaleKeyring);
    }
    let domain = keyring.domain();
    let root = Key::generate(entropy);
    let mut records = inputs.clone();
    if let Some(operators) = operators {
        let domain_key = records.domain_keys.current;
        let record = &mut records.operator;
        identity = replace_operator_key(record, domain, &identity, operators, domain_key)?;
        // The former operators can decrypt the current domain key.
        records.epochs.domain_key_due = true;
    }

    // Two root keys stay usable: the key of the last complete dealing, and the new key. The new
    // dealing supersedes a pending dealing, whose holders all get a new share.
    let complete = records.epochs.complete.number;
    records.operator.wrap_root(domain, number, &root, entropy)?;
    records.operator.retain_roots(&[complete, number]);
    records.domain_keys.wraps.retain(|wrap| wrap.share_epoch == complete.0);
    records.domain_keys.wraps.extend(keyring.wrap_domain_keys(&root, number, entropy));
    records.operator.wrap_identity(domain, (number, &root), &identity, entropy);

    let ids: Vec<RaftId> = members.iter().map(|member| member.raft_id).collect();
    let epoch =
        ShareEpoch::deal_with_threshold(domain, number, &root, &ids, threshold_min.unwrap_or(1))?;
    let wrap = |key| {
        let complete = NumberedRoot { number: complete, key };
        pending_wraps::wrap(domain, complete, &epoch, &root, members, entropy)
    };
    records.domain_keys.pending = complete_root.map(wrap).transpose()?;
    let plan = Plan::new(epoch.clone(), records.operator.clone(), domain, &identity);
    let deliveries = deliver(domain, (&plan, &root), members, entropy)?;
    Ok(Dealing { epoch, root, deliveries, records, plan })
}

impl Dealing {
    /// The signed plan that every member stores with its share.
    pub fn plan(&self) -> Plan {
        self.plan.clone()
    }

    /// The writes to commit once the members in `acknowledged` have stored their shares.
    ///
    /// The dealing stays pending while a member is missing. But `after_theft`, the stolen root key
    /// must end at once, so the dealing completes without the missing members.
    ///
    /// # Errors
    /// [`DealingError::TooFew`] if the acknowledgements do not reach the threshold, and
    /// [`DealingError::Stranded`] if a missing member could never open again.
    pub fn writes(
        &self,
        acknowledged: &BTreeMap<RaftId, SealKind>,
        after_theft: bool,
    ) -> Result<Vec<Write>, DealingError> {
        let mut epoch = self.epoch.clone();
        for (member, seal) in acknowledged {
            epoch.acknowledge(*member, *seal);
        }
        let (have, wanted) = (epoch.acknowledged_count(), usize::from(epoch.threshold));
        if have < wanted {
            return Err(DealingError::TooFew { have, wanted });
        }
        let stranded = rules::stranded_members(&self.records.epochs, &epoch).next();
        if let Some(member) = stranded.filter(|_| !after_theft) {
            return Err(DealingError::Stranded { member });
        }
        let mut inputs = self.records.clone();
        // Request a new domain key if an outsider may know the current key: the attacker with a node, a
        // member that leaves, or an attacker with enough shares for the old, lower threshold.
        let before = &inputs.epochs.complete;
        let leaves = before.holders.iter().any(|holder| epoch.holder(holder.raft_id).is_none());
        let threshold_grows = before.threshold < epoch.threshold;
        inputs.epochs.domain_key_due |= after_theft || leaves || threshold_grows;
        if after_theft {
            epoch.holders.retain(|holder| holder.acknowledged.is_some());
        }
        if epoch.unacknowledged().next().is_none() {
            inputs.complete(epoch);
        } else {
            if let Some(wraps) = &mut inputs.domain_keys.pending {
                let records = &inputs.epochs;
                wraps.shares.retain(|it| rules::is_escrowed(records, &epoch, RaftId(it.raft_id)));
            }
            inputs.epochs.pending = Some(epoch);
        }
        Ok(inputs.writes())
    }
}

/// The write that records that `member` has stored its share of dealing `number`, wrapped with
/// `seal`. Returns `None` if the acknowledgement is already recorded or no longer needed.
pub fn acknowledge_share(
    epochs: &ShareEpochs,
    number: EpochNumber,
    member: RaftId,
    seal: SealKind,
) -> Option<Write> {
    let mut epochs = epochs.clone();
    let epoch = if epochs.complete.number == number {
        &mut epochs.complete
    } else {
        epochs.pending.as_mut().filter(|pending| pending.number == number)?
    };
    if epoch.holder(member)?.acknowledged == Some(seal) {
        return None;
    }
    epoch.acknowledge(member, seal);
    Some(Write::put(RecordId::singleton(Kind::ShareEpoch), epochs.encode()))
}

/// The writes that complete the pending dealing, once all holders have acknowledged.
pub fn complete_pending(mut inputs: DealingInputs) -> Option<Vec<Write>> {
    let pending = inputs.epochs.pending.take()?;
    if pending.unacknowledged().next().is_some() {
        return None;
    }
    inputs.complete(pending);
    Some(inputs.writes())
}

/// The write that excludes `member` from the pending dealing. The member then holds no share and
/// must be replaced. The domain key stays, because the node is still a trusted member.
///
/// # Errors
/// [`DealingError::NotMissing`] if no pending dealing waits for `member`.
pub fn exclude_member(epochs: &ShareEpochs, member: RaftId) -> Result<Write, DealingError> {
    let mut epochs = epochs.clone();
    let pending = epochs.pending.as_mut().ok_or(DealingError::NotMissing { member })?;
    if !pending.unacknowledged().any(|missing| missing == member) {
        return Err(DealingError::NotMissing { member });
    }
    pending.holders.retain(|holder| holder.raft_id != member);
    Ok(Write::put(RecordId::singleton(Kind::ShareEpoch), epochs.encode()))
}

/// Encrypts the root key to every member.
pub(crate) fn deliver(
    domain: DomainId,
    (plan, root): (&Plan, &Key),
    members: &[Recipient],
    entropy: &mut dyn Entropy,
) -> Result<Vec<Delivery>, HpkeError> {
    members.iter().map(|member| Delivery::new(member, domain, plan, root, entropy)).collect()
}
