//! Deals a new root key to the members, after a membership change or at an operator's request.
//!
//! The steps run strictly in order:
//! 1. Reserve the next epoch number in a separate txn ([`reserve_epoch`]). Shares are stored by
//!    epoch number, so a number must never be dealt twice.
//! 2. [`plan`] the dealing, and send every member a [`Delivery`]. A member stores the share before
//!    responding.
//! 3. When all new members and a majority of all members have responded, commit
//!    [`Dealing::writes`]. If the membership changes, use the log entry of the membership change.
//! 4. Any node with the root key repeats the delivery to members that did not respond. A late
//!    member acknowledges in a separate txn ([`acknowledge_share`]). After the last
//!    acknowledgement, commit [`complete_pending`].
//!
//! Abandoning a plan between steps 2 and 3 only wastes a number. Members delete the plan's shares
//! after storing a share of a later plan, or when a later dealing is complete.

use std::collections::BTreeMap;

use conclave_crypto::ed25519::VerifyingKey;
use conclave_crypto::entropy::Entropy;
use conclave_crypto::hpke::HpkeError;
use conclave_crypto::secret::Key;
use conclave_crypto::sharing::SharingError;
use conclave_proto::record;
use conclave_store::{Kind, RecordId, Write};
use prost::Message;

use crate::ids::{DomainId, EpochNumber, OperatorGeneration, RaftId};
use crate::keyring::Keyring;
use crate::operator::share::{self as operator_share, OperatorShareText, OperatorSplit};
use crate::operator::{OperatorKey, OperatorKeyRecord};
use crate::shares::delivery::Delivery;
use crate::shares::epoch::{DealError, ShareEpoch};
use crate::shares::epochs::ShareEpochs;
use crate::shares::members::Recipient;
use crate::shares::seal_kind::SealKind;
use crate::shares::stored::Plan;

/// The public records that a dealing reads and changes, all from a single view of the state.
#[derive(Debug, Clone)]
pub struct DealingInputs {
    /// The active dealings.
    pub epochs: ShareEpochs,
    /// The domain keys, wrapped under the root keys.
    pub domain_keys: record::DomainKeys,
    /// The public operator key, with the root keys encrypted to the operators.
    pub operator: OperatorKeyRecord,
}

impl DealingInputs {
    /// The kinds of the input records. A txn that depends on the inputs must guard all three.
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
        let rotation_due = self.epochs.rotation_due;
        self.epochs = ShareEpochs { complete: newest, pending: None, rotation_due };
        self.domain_keys.wraps.retain(|wrap| wrap.share_epoch == number.0);
        self.operator.retain_roots(&[number]);
        self.operator.previous = None;
    }
}

/// A planned dealing.
#[derive(Debug)]
pub struct Dealing {
    /// The new share epoch, without acknowledgements.
    pub epoch: ShareEpoch,
    /// The new root key.
    pub root: Key,
    /// A delivery for every member.
    pub deliveries: Vec<Delivery>,
    inputs: DealingInputs,
    plan: Plan,
}

/// A new operator key. The nodes always get a new root key when the operators get a new key.
#[derive(Debug)]
pub struct NewOperators {
    /// The operator key of the next generation.
    pub key: OperatorKey,
    /// The threshold and the number of shares.
    pub split: OperatorSplit,
    /// The public signing key of each share.
    pub signing_keys: Vec<VerifyingKey>,
}

impl NewOperators {
    /// Generates the successor of the operator key in `record`, and the shares for the operators.
    ///
    /// # Errors
    /// [`PlanError::Sharing`] indicates a bug in the sharing library.
    pub fn generate_next(
        record: &OperatorKeyRecord,
        domain: DomainId,
        split: OperatorSplit,
        entropy: &mut dyn Entropy,
    ) -> Result<(Self, Vec<OperatorShareText>), PlanError> {
        let generation = record.generation.0.checked_add(1).ok_or(PlanError::IdentityKeys)?;
        let generation = OperatorGeneration(generation);
        let key = OperatorKey { generation, key: Key::generate(entropy) };
        let shares = operator_share::deal(&key, domain, split, entropy)?;
        let texts = shares.iter().map(operator_share::OperatorShare::to_text).collect();
        let signing_keys = operator_share::signing_keys(&shares);
        Ok((Self { key, split, signing_keys }, texts))
    }
}

/// Returns the next epoch number, and the write that reserves the number. The txn must guard the
/// counter.
///
/// # Errors
/// [`PlanError::Counter`] if the counter is unreadable or behind the active dealings.
pub fn reserve_epoch(
    counter: &[u8],
    current: &ShareEpochs,
) -> Result<(EpochNumber, Write), PlanError> {
    let last = record::ShareCounter::decode(counter).map_err(|_| PlanError::Counter)?.last_dealt;
    if last < current.newest().number.0 {
        return Err(PlanError::Counter);
    }
    let next = last.checked_add(1).ok_or(PlanError::Counter)?;
    let blob = record::ShareCounter { last_dealt: next }.encode_to_vec();
    Ok((EpochNumber(next), Write::put(RecordId::singleton(Kind::ShareCounter), blob)))
}

/// Deals a new root key to `members`, and wraps the keyring's domain keys under the new key.
/// `number` must be reserved for this plan alone. The keyring's own root key is not used.
///
/// # Errors
/// [`PlanError`].
pub fn plan(
    keyring: &Keyring,
    inputs: &DealingInputs,
    number: EpochNumber,
    members: &[Recipient],
    operators: Option<&NewOperators>,
    entropy: &mut dyn Entropy,
) -> Result<Dealing, PlanError> {
    plan_with_threshold(keyring, inputs, number, members, 1, operators, entropy)
}

/// Like [`plan`], with a threshold of at least `threshold_min` shares.
///
/// # Errors
/// [`PlanError`], also if there are fewer members than `threshold_min`.
pub fn plan_with_threshold(
    keyring: &Keyring,
    inputs: &DealingInputs,
    number: EpochNumber,
    members: &[Recipient],
    threshold_min: u8,
    operators: Option<&NewOperators>,
    entropy: &mut dyn Entropy,
) -> Result<Dealing, PlanError> {
    let newest = inputs.epochs.newest().number;
    if number <= newest {
        return Err(PlanError::NumberUsed { number, newest });
    }
    if !keyring.has_domain_keys(&inputs.domain_keys) {
        return Err(PlanError::DomainKeys);
    }
    let mut identity = keyring.identity_key().duplicate();
    if *identity.keys() != inputs.operator.identity {
        return Err(PlanError::DomainKeys);
    }
    let domain = keyring.domain();
    let root = Key::generate(entropy);
    let mut inputs = inputs.clone();

    if let Some(operators) = operators {
        // Nodes may still hold shares that are wrapped for the previous generation.
        if inputs.operator.previous.is_some() {
            return Err(PlanError::OperatorsPending);
        }
        let (planned, present) = (operators.key.generation, inputs.operator.generation);
        if present.0.checked_add(1) != Some(planned.0) {
            return Err(PlanError::OperatorsChanged { planned, present });
        }
        identity = identity.next(operators.key.identity_seed()).ok_or(PlanError::IdentityKeys)?;
        let (signing_keys, keys) = (operators.signing_keys.clone(), identity.keys().clone());
        let record = operators.key.record(domain, operators.split, signing_keys, keys);
        let before = std::mem::replace(&mut inputs.operator, record);
        inputs.operator.previous = Some(Box::new(OperatorKeyRecord { previous: None, ..before }));
    }
    inputs.operator.wrap_root(domain, number, &root, entropy)?;
    // The new dealing supersedes a pending dealing, so drop the wraps of the pending root key.
    let complete = inputs.epochs.complete.number;
    inputs.operator.retain_roots(&[complete, number]);
    inputs.domain_keys.wraps.retain(|wrap| wrap.share_epoch == complete.0);
    inputs.domain_keys.wraps.extend(keyring.wrap_domain_keys(&root, number, entropy));

    let ids: Vec<RaftId> = members.iter().map(|member| member.raft_id).collect();
    let epoch = ShareEpoch::deal_with_threshold(domain, number, &root, &ids, threshold_min)?;
    inputs.operator.wrap_identity(domain, (number, &root), &identity, entropy);
    let plan = Plan::new(epoch.clone(), inputs.operator.clone(), domain, &identity);
    let deliveries = deliver(domain, (&plan, &root), members, entropy)?;
    // The former operators can decrypt all data under the current domain key.
    inputs.epochs.rotation_due |= operators.is_some();
    Ok(Dealing { epoch, root, deliveries, inputs, plan })
}

impl Dealing {
    /// The signed plan that every member stores with its share.
    pub fn plan(&self) -> Plan {
        self.plan.clone()
    }

    /// The writes to commit once the members in `acknowledged` have stored their shares.
    ///
    /// The dealing is complete if all members have acknowledged, or if `exclude_missing` is set.
    /// Excluded members must enrol again. Otherwise the dealing is pending.
    ///
    /// # Errors
    /// [`PlanError::TooFew`] if the acknowledgements do not reach the threshold.
    pub fn writes(
        &self,
        acknowledged: &BTreeMap<RaftId, SealKind>,
        exclude_missing: bool,
    ) -> Result<Vec<Write>, PlanError> {
        let mut epoch = self.epoch.clone();
        for (member, seal) in acknowledged {
            epoch.acknowledge(*member, *seal);
        }
        let (have, wanted) = (epoch.acknowledged_count(), usize::from(epoch.threshold));
        if have < wanted {
            return Err(PlanError::TooFew { have, wanted });
        }
        let mut inputs = self.inputs.clone();
        // A departing member may know the domain key, and so may a thief with enough shares for the
        // old threshold.
        let before = &inputs.epochs.complete;
        let leaves = before.holders.iter().any(|holder| epoch.holder(holder.raft_id).is_none());
        let threshold_grows = before.threshold < epoch.threshold;
        inputs.epochs.rotation_due |= exclude_missing || leaves || threshold_grows;
        if exclude_missing {
            epoch.holders.retain(|holder| holder.acknowledged.is_some());
        }
        if epoch.unacknowledged().next().is_none() {
            inputs.complete(epoch);
        } else {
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
/// must enrol again.
///
/// # Errors
/// [`PlanError::NotMissing`] if no pending dealing waits for `member`.
pub fn exclude_member(epochs: &ShareEpochs, member: RaftId) -> Result<Write, PlanError> {
    let mut epochs = epochs.clone();
    let pending = epochs.pending.as_mut().ok_or(PlanError::NotMissing { member })?;
    if !pending.unacknowledged().any(|missing| missing == member) {
        return Err(PlanError::NotMissing { member });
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

/// A dealing cannot be planned or committed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[expect(missing_docs, reason = "the error messages are the documentation")]
pub enum PlanError {
    #[error("the share epoch counter is damaged or behind the committed epoch")]
    Counter,
    #[error("share epoch {number} is not after the newest one, {newest}; reserve a new number")]
    NumberUsed { number: EpochNumber, newest: EpochNumber },
    /// The keyring's domain keys or identity key differ from the records.
    #[error("this node's keyring lags behind the domain keys; retry in a moment")]
    DomainKeys,
    /// Every new operator key adds an identity key, and the chain of identity keys is full.
    #[error("this domain has reached the limit of 255 operator keys; use a new domain")]
    IdentityKeys,
    /// Two generations of operator shares are already active.
    #[error(
        "some nodes have not switched to the latest operator shares; wait until no share epoch is pending, or exclude lost nodes with `conclave node exclude`"
    )]
    OperatorsPending,
    /// Different operator shares were committed after the planned shares were generated.
    #[error(
        "operator shares of generation {present} already exist; destroy the shares just created (generation {planned}), and run `conclave operator deal` again"
    )]
    OperatorsChanged { planned: OperatorGeneration, present: OperatorGeneration },
    #[error(
        "only {have} members have stored their new shares, and {wanted} are needed; start and unseal the missing nodes, then repeat the command"
    )]
    TooFew { have: usize, wanted: usize },
    #[error("no dealing waits for the node with Raft id {member}")]
    NotMissing { member: RaftId },
    /// An enrolment key or the recovery key is weak.
    #[error(transparent)]
    WeakKey(#[from] HpkeError),
    #[error(transparent)]
    Deal(#[from] DealError),
    /// Splitting the operator key failed because of a bug.
    #[error(transparent)]
    Sharing(#[from] SharingError),
}
