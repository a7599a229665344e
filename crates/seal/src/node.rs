//! The seal state machine of a node: sealed → share-ready → open.
//!
//! [`NodeSeal`] does no I/O. The caller reports events, and executes the returned [`SealEffect`]s
//! in order. [`SealEffect::PersistShare`] must be durable *before* the caller acknowledges
//! anything. If the write fails, the caller stops the node or calls
//! [`NodeSeal::on_persist_failed`]. Only the persisted shares and the applied records survive a
//! crash, and [`NodeSeal::new`] restarts from there.
//!
//! Two rules decide when a share is deleted:
//! - The share of a plan stays until a newer dealing is committed or has begun, because the node
//!   cannot know whether the plan was committed.
//! - The share of an older dealing stays until a newer dealing is complete, *and* the node has its
//!   new share or is not a holder.
//!
//! The records of a sealed node may be old, so a sealed node collects shares for every dealing on
//! its disk. An open node collects shares for the active dealings and for later dealings: once a
//! dealing is committed, a node without the new root key is locked out of Raft.

mod errors;
mod look;

use std::collections::{BTreeMap, BTreeSet};

use conclave_crypto::Entropy;
use conclave_crypto::secret::Key;
use conclave_crypto::sharing::Share;
use conclave_planted_bugs::Bug;

pub use errors::{CollectError, StoreShareError, UnsealError};

use crate::epoch::DealtShare;
use crate::epochs::{Dealings, ShareEpochs};
use crate::ids::{DomainId, EpochNumber, OperatorGeneration, RaftId};
use crate::labels;
use crate::operator::{OperatorKey, OperatorKeyRecord};
use crate::pool::{OperatorSharePool, Progress};
use crate::stored::{Plan, STORED_SHARE_LEN_MAX, StoredShare};
use crate::wrapped::{UnwrapError, Wrap, WrappedShare};

/// The progress of a node towards the root key.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SealState {
    /// The node has not unwrapped its share.
    Sealed,
    /// The node has unwrapped its share, and requests the shares of the peers.
    ShareReady,
    /// The node has the root key.
    Open,
}

impl SealState {
    /// The name of the state in the status output.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Sealed => "sealed",
            Self::ShareReady => "share-ready",
            Self::Open => "open",
        }
    }
}

/// An action that the caller must execute.
#[derive(Debug)]
#[expect(missing_docs, reason = "the variants describe their fields")]
//> Effect SealEffect
pub enum Effect {
    /// Write the file `shares/<epoch>`, durably.
    PersistShare { epoch: EpochNumber, bytes: Vec<u8> },
    /// Delete the file `shares/<epoch>`.
    DeleteShare { epoch: EpochNumber },
    /// Open the keyring with the reconstructed root key of `epoch`.
    Opened { epoch: EpochNumber, root: Key },
    /// Drop the keyring, because the node is no longer a member.
    DropKeyring,
}

/// The seal state of a node in a domain.
#[derive(Debug)]
pub struct NodeSeal {
    domain: DomainId,
    me: RaftId,
    name: String,
    /// The wrapped shares on the disk.
    shares: BTreeMap<EpochNumber, StoredShare>,
    /// The committed records, as far as this node has applied them.
    epochs: Option<ShareEpochs>,
    operator: Option<OperatorKeyRecord>,
    pool: OperatorSharePool,
    /// Whether an operator has sealed the node. The HSM is not used until operators unseal the
    /// node.
    operator_sealed: bool,
    secrets: Secrets,
}

/// The secrets that a restart or a wipe erases.
#[derive(Debug, Default)]
struct Secrets {
    /// The node's own unwrapped and verified shares, of active dealings and of plans.
    own: BTreeMap<EpochNumber, Share>,
    /// The verified shares of peers. Wiped as soon as the root key is reconstructed.
    collected: BTreeMap<EpochNumber, BTreeMap<RaftId, Share>>,
    /// The dealings whose root key the caller has.
    opened: BTreeSet<EpochNumber>,
    /// The secrets that encrypt the disk keys in the share files.
    disk_secrets: BTreeMap<EpochNumber, Key>,
}

impl Secrets {
    /// Wipes the shares and disk secrets of the matching dealings.
    fn wipe_epochs(&mut self, is_gone: impl Fn(&EpochNumber) -> bool) {
        self.own.retain(|number, _| !is_gone(number));
        self.disk_secrets.retain(|number, _| !is_gone(number));
        self.collected.retain(|number, _| !is_gone(number));
    }
}

impl NodeSeal {
    /// A sealed node called `name`, with the shares found on its disk.
    pub fn new(
        domain: DomainId,
        me: RaftId,
        name: String,
        shares: impl IntoIterator<Item = StoredShare>,
    ) -> Self {
        let shares =
            shares.into_iter().map(|stored| (stored.plan.dealing.number, stored)).collect();
        Self {
            domain,
            me,
            name,
            shares,
            epochs: None,
            operator: None,
            pool: OperatorSharePool::default(),
            operator_sealed: false,
            secrets: Secrets::default(),
        }
    }

    /// Handles an applied operator key record.
    //> operator_key_changed on_operator_key_changed
    pub fn operator_key_changed(&mut self, record: OperatorKeyRecord) {
        self.operator = Some(record);
    }

    /// Handles a share-epoch record that was just applied, or was read at startup.
    //> epochs_changed on_epochs_changed
    pub fn epochs_changed(&mut self, epochs: ShareEpochs) -> Vec<Effect> {
        let mut effects = Vec::new();
        // Only former holders are wiped: the operator key may have opened a node that is about to
        // become a holder.
        let was_holder = self.epochs.as_ref().is_some_and(|known| known.is_holder(self.me));
        if was_holder && !epochs.is_holder(self.me) && self.state() != SealState::Sealed {
            self.seal_now();
            effects.push(Effect::DropKeyring);
        }

        let (complete, newest) = (epochs.complete.number, epochs.newest().number);
        let is_own = |number: EpochNumber| {
            epochs.get(number).is_some_and(|epoch| epoch.holder(self.me).is_some())
        };
        let is_obsolete = |number: &EpochNumber| {
            *number <= newest && !is_own(*number) && !Bug::OldShareAccepted.is_active()
        };
        let is_safe =
            self.shares.contains_key(&complete) || epochs.complete.holder(self.me).is_none();
        let gone = self.shares.extract_if(.., |number, _| is_obsolete(number) && is_safe);
        effects.extend(gone.map(|(epoch, _)| Effect::DeleteShare { epoch }));
        self.secrets.wipe_epochs(is_obsolete);
        self.epochs = Some(epochs);
        effects.extend(self.advance());
        effects
    }

    /// Adds an operator share, and unseals the node at the threshold. Also ends an `operator seal`.
    ///
    /// # Errors
    /// [`UnsealError`]. A refused share does not discard the shares entered before.
    //> operator_share unseal_with_share
    pub fn operator_share(&mut self, text: &str, now_ms: u64) -> Result<Vec<Effect>, UnsealError> {
        // While two dealings are active, peers may need this node's share of either dealing.
        let is_wrapped = |(number, stored): (&EpochNumber, &StoredShare)| {
            stored.share.wrap != Wrap::Pkcs11 && !self.secrets.own.contains_key(number)
        };
        if self.state() != SealState::Sealed && !self.shares.iter().any(is_wrapped) {
            return Ok(Vec::new());
        }
        let Some(operator) = self.collect(text, now_ms)? else { return Ok(Vec::new()) };
        // The operators have ended the `operator seal`, so the HSM can unwrap the share.
        if std::mem::take(&mut self.operator_sealed) && self.to_unwrap().is_some() {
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
    //> collect collect_operator_share
    pub fn collect(&mut self, text: &str, now_ms: u64) -> Result<Option<OperatorKey>, UnsealError> {
        let record = self.operator_record().ok_or(UnsealError::NotCaughtUp)?.clone();
        match self.pool.add(text, self.domain, &record, now_ms)? {
            Progress::Held { .. } => Ok(None),
            Progress::Complete(operator) => Ok(Some(operator)),
        }
    }

    /// Handles the HSM's result for the share from [`NodeSeal::next_share_to_unwrap`].
    ///
    /// # Errors
    /// [`UnwrapError`] if `y` is not this node's share.
    //> unwrapped on_hsm_unwrapped
    pub fn unwrapped(&mut self, number: EpochNumber, y: &[u8]) -> Result<Vec<Effect>, UnwrapError> {
        let Some(stored) = self.shares.get(&number).filter(|_| !self.operator_sealed) else {
            return Ok(Vec::new());
        };
        let own = stored.share.unwrapped(y, &stored.plan.dealing, self.me)?;
        // An attacker may have replaced the plan in the file, with the attacker's keys for the
        // peers.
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
    //> share_received on_share_received
    pub fn share_received(
        &mut self,
        from: RaftId,
        number: EpochNumber,
        share: Share,
    ) -> Result<Vec<Effect>, CollectError> {
        // Ignore a late response: the node has the root key, or the dealing is no longer active.
        let Some(epoch) = self.wanted().into_iter().find(|epoch| epoch.number == number) else {
            return Ok(Vec::new());
        };
        if from == self.me {
            return Ok(Vec::new());
        }
        epoch.check_share(self.domain, from, &share)?;
        self.secrets.collected.entry(number).or_default().insert(from, share);
        self.try_open(number)
    }

    /// The next key for the MACs on the node's disk. Returns `None` while an older share is left or
    /// the dealing is not committed, because the records then still need an older root key.
    pub fn next_disk_key(&self) -> Option<(EpochNumber, Key)> {
        let (number, stored) = self.shares.first_key_value().filter(|_| self.shares.len() == 1)?;
        self.epochs.as_ref()?.get(*number)?;
        let mut keys = stored.disk_keys(self.secrets.disk_secrets.get(number)?, self.me)?;
        (keys.len() > 1).then(|| (*number, keys.swap_remove(0)))
    }

    /// Records that all MACs on the disk now use `key`, the disk key of the share of `epoch`.
    //> disk_key_changed on_disk_key_changed
    pub fn disk_key_changed(
        &mut self,
        epoch: EpochNumber,
        key: &Key,
        entropy: &mut dyn Entropy,
    ) -> Vec<Effect> {
        let secret = self.secrets.disk_secrets.get(&epoch);
        let Some((stored, secret)) = self.shares.get_mut(&epoch).zip(secret) else {
            return Vec::new();
        };
        stored.set_disk_keys(&[key], secret, self.me, entropy);
        vec![Effect::PersistShare { epoch, bytes: stored.encode() }]
    }

    /// Stores the delivered share `own`. `stored` contains the share wrapped by the node's seal.
    /// Acknowledge the delivery only after executing the effects.
    ///
    /// # Errors
    /// [`StoreShareError`]. The state is then unchanged.
    pub fn store_share(
        &mut self,
        stored: StoredShare,
        own: DealtShare,
    ) -> Result<Vec<Effect>, StoreShareError> {
        let StoredShare { share, plan, .. } = &stored;
        let dealing = &plan.dealing;
        let number = dealing.number;
        if share.domain != self.domain || share.epoch != number {
            return Err(StoreShareError::OtherPlan);
        }
        let x = dealing.holder(self.me).map(|holder| holder.x);
        if x != Some(share.x) {
            return Err(StoreShareError::WrongCoordinate { me: self.me });
        }
        let active = self.epochs.as_ref().and_then(|epochs| epochs.get(number));
        if let Some(newest) = self.epochs.as_ref().map(|epochs| epochs.newest().number)
            && number <= newest
            && active.is_none()
        {
            return Err(StoreShareError::Superseded { plan: number, newest });
        }
        if active.is_some_and(|epoch| epoch.root_check != dealing.root_check) {
            return Err(StoreShareError::OtherPlan);
        }
        // A repeated delivery is acknowledged again but never replaces the share: an epoch is dealt
        // only once, and the stored share may be the only copy.
        if let Some(stored) = self.shares.get(&number) {
            if stored.plan.dealing.root_check != dealing.root_check {
                return Err(StoreShareError::OtherPlan);
            }
            return Ok(vec![Effect::PersistShare { epoch: number, bytes: stored.encode() }]);
        }
        // Open nodes encrypt every new root key to the operators in the plan. Compare with the
        // committed plan, because an abandoned plan may have different operators.
        let committed = self.epochs.as_ref().and_then(|it| self.shares.get(&it.newest().number));
        if committed.is_some_and(|committed| !plan.has_operators_of(&committed.plan)) {
            return Err(StoreShareError::OtherOperators);
        }
        // Use the plan and not the records, because a recovered domain may continue with the
        // previous operators.
        let wanted = plan.operator.generation;
        if let Wrap::Operator(found) = share.wrap
            && found != wanted
        {
            return Err(StoreShareError::OtherGeneration { found, wanted });
        }
        let bytes = stored.encode();
        if bytes.len() > STORED_SHARE_LEN_MAX {
            return Err(StoreShareError::TooLong { found: bytes.len() });
        }
        let DealtShare { share: own, disk_secret, .. } = own;
        dealing.check_share(self.domain, self.me, &own).map_err(UnwrapError::from)?;
        self.secrets.own.insert(number, own);
        self.secrets.disk_secrets.insert(number, disk_secret);
        let mut effects = vec![Effect::PersistShare { epoch: number, bytes }];
        self.shares.insert(number, stored);
        effects.extend(self.advance());
        Ok(effects)
    }

    /// Deletes the shares of plans that can no longer be committed. A compromised member may have
    /// dealt the plans. The last shares of a node stay on disk, because the files hold the disk
    /// key.
    //> drop_given_up drop_abandoned_shares
    pub fn drop_given_up(&mut self, state: &Dealings) -> Vec<Effect> {
        let is_given_up =
            |(number, stored): (&EpochNumber, &StoredShare)| state.is_abandoned(*number, stored);
        let abandoned: BTreeSet<EpochNumber> =
            self.shares.iter().filter(|it| is_given_up(*it)).map(|(number, _)| *number).collect();
        self.secrets.wipe_epochs(|number| abandoned.contains(number));
        if abandoned.len() == self.shares.len() {
            return Vec::new();
        }
        self.shares.retain(|number, _| !abandoned.contains(number));
        abandoned.into_iter().map(|epoch| Effect::DeleteShare { epoch }).collect()
    }

    /// Replaces a stored share with a copy that is wrapped by a different seal. `plan` is newly
    /// signed, because the operator shares may have changed since the old plan.
    //> rewrapped on_rewrapped
    pub fn rewrapped(
        &mut self,
        share: WrappedShare,
        plan: Plan,
        entropy: &mut dyn Entropy,
    ) -> Vec<Effect> {
        let epoch = share.epoch;
        let Secrets { own, disk_secrets, .. } = &self.secrets;
        let (Some(stored), Some(own), Some(secret)) =
            (self.shares.get_mut(&epoch), own.get(&epoch), disk_secrets.get(&epoch))
        else {
            return Vec::new();
        };
        let Some(disk_keys) = stored.disk_keys(secret, self.me) else { return Vec::new() };
        (stored.share, stored.plan) = (share, plan);
        stored.bind_plan(own, self.me);
        stored.set_disk_keys(&disk_keys.iter().collect::<Vec<_>>(), secret, self.me, entropy);
        vec![Effect::PersistShare { epoch, bytes: stored.encode() }]
    }

    /// Rolls back the share of `epoch` after a failed disk write. `before` is the earlier result of
    /// [`NodeSeal::stored_share`].
    //> not_persisted on_persist_failed
    pub fn not_persisted(&mut self, epoch: EpochNumber, before: Option<StoredShare>) {
        match before {
            Some(share) => drop(self.shares.insert(epoch, share)),
            None => {
                self.shares.remove(&epoch);
                self.secrets.own.remove(&epoch);
                self.secrets.disk_secrets.remove(&epoch);
                self.secrets.opened.remove(&epoch);
            }
        }
    }

    /// Accepts a root key from the operators or from the node's own dealing, and derives the node's
    /// share. Returns `false` if `root` is not the root key of `epoch`.
    //> adopt adopt_root
    pub fn adopt(&mut self, epoch: EpochNumber, root: &Key) -> bool {
        let records = self.epochs.as_ref().and_then(|epochs| epochs.get(epoch));
        let dealing = self.dealing(epoch).or(records);
        if !dealing.is_none_or(|dealing| dealing.is_root(self.domain, root)) {
            return false;
        }
        if let Some(stored) = self.shares.get(&epoch)
            && let Ok(own) = stored.plan.dealing.dealt_to(self.domain, root, self.me)
            && stored.is_bound(&own.share, self.me)
        {
            self.secrets.own.insert(epoch, own.share);
            self.secrets.disk_secrets.insert(epoch, own.disk_secret);
        }
        self.secrets.opened.insert(epoch);
        self.secrets.collected.remove(&epoch);
        true
    }

    /// The newest active and opened epoch that was dealt after a theft, or 0.
    ///
    /// Older root keys must never be trusted again, even if the records list them as active. The
    /// thief has the older key, and may have isolated this node and forged the records.
    //> since_theft trusted_epoch_min
    pub fn since_theft(&self) -> EpochNumber {
        let active = |epoch| self.epochs.as_ref().is_some_and(|epochs| epochs.get(epoch).is_some());
        let after_theft = self.shares.iter().filter(|(_, stored)| stored.after_theft);
        let newest = after_theft
            .map(|(epoch, _)| *epoch)
            .filter(|epoch| self.secrets.opened.contains(epoch) && active(*epoch))
            .max();
        newest.unwrap_or(EpochNumber(0))
    }

    /// Tries again to reconstruct a root key from the shares in memory.
    pub fn reopen(&mut self) -> Vec<Effect> {
        self.advance()
    }

    /// Wipes all keys and operator shares from memory. The wrapped shares stay.
    //> seal_now wipe
    pub fn seal_now(&mut self) {
        self.pool.clear();
        self.secrets = Secrets::default();
    }

    /// Handles `operator seal`: like [`NodeSeal::wipe`], but the HSM does not unseal the node
    /// again.
    //> seal_by_order seal_by_operator
    pub fn seal_by_order(&mut self) {
        self.seal_now();
        self.operator_sealed = true;
    }

    /// Wipes expired operator shares.
    pub fn tick(&mut self, now_ms: u64) {
        self.pool.drop_expired(now_ms);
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
            Wrap::Pkcs11 => Err(UnsealError::NeedsHsm),
            Wrap::Operator(wanted) if wanted != generation => {
                Err(UnsealError::OtherGeneration { given: generation, wanted })
            }
            Wrap::Operator(_) => Err(UnsealError::Unwrap(UnwrapError::NotAuthentic)),
        }
    }

    /// Reconstructs a root key if possible: at threshold 1, or with peer shares that arrived
    /// earlier.
    fn advance(&mut self) -> Vec<Effect> {
        let wanted: Vec<EpochNumber> =
            self.wanted().into_iter().map(|epoch| epoch.number).collect();
        // If verified shares do not yield the root key, the only remedy is to request shares again.
        wanted
            .into_iter()
            .find_map(|number| self.try_open(number).ok().filter(|e| !e.is_empty()))
            .unwrap_or_default()
    }

    fn try_open(&mut self, number: EpochNumber) -> Result<Vec<Effect>, CollectError> {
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
        Ok(vec![Effect::Opened { epoch: number, root }])
    }
}
