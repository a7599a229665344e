//! Unsealing: the steps from a node's start to the root key.
//!
//! 1. The node is *sealed*: its Shamir share of the root key is wrapped on disk. Either operators
//!    enter their own shares, which reconstruct the unwrapping key (`unseal_with_share`), or the
//!    HSM unwraps the share (`on_hsm_unwrapped`). In this module, a KMS counts as an HSM.
//! 2. The server requests the shares of the peers, and passes each to `on_share_received`.
//! 3. At the threshold, the node reconstructs the root key and is *open*. The returned effect
//!    `Opened` hands the root key to the server.
//!
//! The steps run per *dealing*: one root key with its shares, numbered by an epoch. The share file
//! holds the *plan*, the signed public description of the dealing. A node that joins, recovers or
//! takes part in a new dealing gets the root key directly (`adopt_root`).

use std::collections::BTreeMap;

use conclave_crypto::secret::{Key, Secret};
use conclave_crypto::sharing::Share;

use super::{CollectError, NodeSeal, SealEffect, SealState, Secrets, UnsealError};
use crate::ids::{EpochNumber, OperatorGeneration, RaftId};
use crate::labels;
use crate::operator::OperatorKey;
use crate::operator::pool::PoolProgress;
use crate::rules::Custody;
use crate::shares::stored::StoredShare;
use crate::shares::wrapped::{UnwrapError, WrappingKey};

impl NodeSeal {
    /// Adds an operator share. At the operators' threshold, ends an `operator seal` and unwraps this
    /// node's share of the root key, unless the HSM must do so. Opening may still need peer shares.
    ///
    /// # Errors
    /// [`UnsealError`]. A refused share does not discard the shares entered before.
    pub fn unseal_with_share(
        &mut self,
        text: &str,
        now_ms: u64,
    ) -> Result<Vec<SealEffect>, UnsealError> {
        // Accept operator shares even after unsealing, while the operator key still wraps one of
        // the stored shares. During a change of the root key, peers may need the old or the new
        // share.
        let is_wrapped = |(number, stored): (&EpochNumber, &StoredShare)| {
            !stored.share.wrap.kind().is_automatic() && !self.secrets.own.contains_key(number)
        };
        if self.state() != SealState::Sealed && !self.shares.iter().any(is_wrapped) {
            return Ok(Vec::new());
        }
        let Some(operator) = self.collect_operator_share(text, now_ms)? else {
            return Ok(Vec::new());
        };
        // The command `operator seal` blocks the HSM until operators enter their shares. Lift the
        // block, and leave the unwrapping to the HSM if the HSM wraps a share.
        if std::mem::take(&mut self.operator_sealed) && self.next_share_to_unwrap().is_some() {
            return Ok(Vec::new());
        }
        self.unwrap_own(&operator);
        if self.state() == SealState::Sealed {
            self.explain_unwrap_failure(operator.generation)?;
        }
        Ok(self.advance())
    }

    /// Adds an operator share to the pool. Returns the operator key at the threshold.
    ///
    /// # Errors
    /// [`UnsealError`]. A refused share does not discard the shares entered before.
    pub fn collect_operator_share(
        &mut self,
        text: &str,
        now_ms: u64,
    ) -> Result<Option<OperatorKey>, UnsealError> {
        let record = self.operator_record().ok_or(UnsealError::NotCaughtUp)?.clone();
        match self.pool.add(text, self.domain, &record, now_ms)? {
            PoolProgress::Incomplete { .. } => Ok(None),
            PoolProgress::Complete(operator) => Ok(Some(operator)),
        }
    }

    /// Handles the HSM's result for the share from [`NodeSeal::next_share_to_unwrap`].
    ///
    /// # Errors
    /// [`UnwrapError`] if `y` is not this node's share.
    pub fn on_hsm_unwrapped(
        &mut self,
        number: EpochNumber,
        y: &Secret,
    ) -> Result<Vec<SealEffect>, UnwrapError> {
        let Some(stored) = self.shares.get(&number).filter(|_| !self.operator_sealed) else {
            return Ok(Vec::new());
        };
        let own = stored.share.verify_unwrapped(y, &stored.plan.dealing, self.me)?;
        // The plan in the file lists the peers' keys, which an attacker could replace. Verify the
        // plan's MAC, whose key derives from this share.
        if !stored.is_bound(&own, self.me) {
            return Err(UnwrapError::NotAuthentic);
        }
        self.secrets.own.insert(number, own);
        Ok(self.advance())
    }

    /// Handles a peer's share from [`crate::exchange::ShareRequest::receive`].
    ///
    /// # Errors
    /// [`CollectError`] if the share does not belong to `from`, or the reconstruction fails.
    pub fn on_share_received(
        &mut self,
        from: RaftId,
        number: EpochNumber,
        share: Share,
    ) -> Result<Vec<SealEffect>, CollectError> {
        // Ignore a late response: the node has the root key, or the dealing is no longer active.
        let Some(epoch) =
            self.dealings_to_collect().into_iter().find(|epoch| epoch.number == number)
        else {
            return Ok(Vec::new());
        };
        if from == self.me {
            return Ok(Vec::new());
        }
        epoch.check_share(self.domain, from, &share)?;
        self.secrets.collected.entry(number).or_default().insert(from, share);
        self.try_open(number)
    }

    /// Opens `epoch` with a root key from elsewhere, and derives this node's share if one is stored.
    /// Returns `false` if `root` has ended, or contradicts the known dealing. Without a known dealing
    /// of `epoch`, accepts any key, so the caller must authenticate `root`.
    pub fn adopt_root(&mut self, epoch: EpochNumber, root: &Key) -> bool {
        let records = self.epochs.as_ref().and_then(|epochs| epochs.get(epoch));
        let dealing = self.dealing(epoch).or(records);
        if self.has_ended(epoch) || dealing.is_some_and(|it| !it.is_root(self.domain, root)) {
            return false;
        }
        if let Some(stored) = self.shares.get(&epoch)
            && let Ok(own) = stored.plan.dealing.derive_holder_secrets(self.domain, root, self.me)
            && stored.is_bound(&own.share, self.me)
        {
            self.secrets.own.insert(epoch, own.share);
            self.secrets.disk_secrets.insert(epoch, own.disk_secret);
        }
        self.secrets.opened.insert(epoch);
        self.secrets.collected.remove(&epoch);
        true
    }

    /// Forgets the root keys that the caller has refused or wiped, so that the node can get them again.
    pub fn forget_roots(&mut self, is_gone: impl Fn(EpochNumber) -> bool) {
        self.secrets.opened.retain(|number| !is_gone(*number));
    }

    /// Tries again to reconstruct a root key from the shares in memory.
    pub fn reopen(&mut self) -> Vec<SealEffect> {
        self.advance()
    }

    /// Decrypts the node's shares that are encrypted to the operators. Anyone can encrypt to the
    /// operators' public key, so the plan must be signed.
    fn unwrap_own(&mut self, operator: &OperatorKey) {
        for (number, stored) in &self.shares {
            let StoredShare { share, plan, .. } = stored;
            if let Ok(own) = share.unwrap(operator, &plan.dealing, (self.me, &self.name))
                && plan.check(self.domain, operator.domain()).is_ok()
                && stored.is_bound(&own, self.me)
            {
                self.secrets.own.insert(*number, own);
            }
        }
    }

    /// Returns the reason why the operator key of `generation` unwrapped no share.
    fn explain_unwrap_failure(&self, generation: OperatorGeneration) -> Result<(), UnsealError> {
        let newest = self.shares.values().next_back().ok_or(UnsealError::NoShare)?;
        match newest.share.wrap {
            WrappingKey::Pkcs11 => Err(UnsealError::NeedsHsm),
            WrappingKey::Kms(_) => Err(UnsealError::NeedsKms),
            WrappingKey::File(_) => Err(UnsealError::NeedsKeyFile),
            WrappingKey::Operator(wanted) if wanted != generation => {
                Err(UnsealError::OtherGeneration { given: generation, wanted })
            }
            WrappingKey::Operator(_) => Err(UnsealError::Unwrap(UnwrapError::NotAuthentic)),
        }
    }

    /// Reconstructs a root key if possible: at threshold 1, or with peer shares that arrived
    /// earlier.
    pub(super) fn advance(&mut self) -> Vec<SealEffect> {
        let wanted: Vec<EpochNumber> =
            self.dealings_to_collect().into_iter().map(|epoch| epoch.number).collect();
        // If verified shares do not yield the root key, the only remedy is to request shares again.
        for number in wanted {
            if let Ok(effects) = self.try_open(number)
                && !effects.is_empty()
            {
                return effects;
            }
        }
        Vec::new()
    }

    /// Reconstructs the root key of `number` if the node's own share and the collected shares reach
    /// the threshold. Discards the collected shares even if the reconstruction fails.
    fn try_open(&mut self, number: EpochNumber) -> Result<Vec<SealEffect>, CollectError> {
        let Some(StoredShare { plan, .. }) = self.shares.get(&number) else {
            return Ok(Vec::new());
        };
        let dealing = &plan.dealing;
        let Secrets { own, collected, opened, disk_secrets } = &mut self.secrets;
        let threshold = usize::from(dealing.threshold);
        let others = collected.get(&number);
        let Some(own) = own.get(&number).filter(|_| !opened.contains(&number)) else {
            return Ok(Vec::new());
        };
        if others.map_or(0, BTreeMap::len) + 1 < threshold {
            return Ok(Vec::new());
        }
        let copy = |share: &Share| Share { x: share.x, y: share.y.duplicate() };
        let others = others.into_iter().flat_map(BTreeMap::values);
        let shares: Vec<Share> =
            std::iter::once(own).chain(others).take(threshold).map(copy).collect();
        collected.remove(&number);
        let root = dealing.combine(self.domain, &shares)?;
        opened.insert(number);
        disk_secrets.insert(number, labels::disk_secret(&root, self.domain, number, self.me));
        Ok(vec![SealEffect::Opened { epoch: number, root }])
    }
}
