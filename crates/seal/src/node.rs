//! One node's way in one domain: sealed → share-ready → open.
//!
//! [`NodeSeal`] never acts: what happens is told to it, and it answers with [`Effect`]s. The caller
//! carries them out in order, [`Effect::PersistShare`] durably *before* it acknowledges anything; if it
//! cannot, it stops the node or says so ([`NodeSeal::not_persisted`]). What a crash loses is everything but the persisted shares and
//! the applied records, and with those [`NodeSeal::new`] begins again.
//!
//! Shares are kept by two rules. A share of a plan is kept until a newer dealing is committed or has begun, for
//! nobody knows here whether the plan was. A share of an older dealing goes once a newer one is
//! complete *and* this node has its share of that, or holds none by right.
//!
//! The records of a sealed node may be old, so a sealed node asks for the root key of every dealing of which it has a
//! share. An open node asks for the root keys of the dealings in the records, and of later ones: when a dealing is
//! committed, a node without its root key has no part in Raft any more.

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

/// How far a node is.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SealState {
    /// It has not unwrapped its share.
    Sealed,
    /// It has its own share and asks the others for theirs.
    ShareReady,
    /// It has the root key.
    Open,
}

impl SealState {
    /// As status shows it.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Sealed => "sealed",
            Self::ShareReady => "share-ready",
            Self::Open => "open",
        }
    }
}

/// What the caller has to do.
#[derive(Debug)]
pub enum Effect {
    /// Write the file `shares/<epoch>`, durably.
    PersistShare {
        /// Of which epoch.
        epoch: EpochNumber,
        /// The file's content.
        bytes: Vec<u8>,
    },
    /// Remove the file of that epoch.
    DeleteShare {
        /// Of which epoch.
        epoch: EpochNumber,
    },
    /// A root key that counts: open the keyring with it.
    Opened {
        /// Of which epoch.
        epoch: EpochNumber,
        /// The key.
        root: Key,
    },
    /// This node is no member any more: drop the keyring.
    DropKeyring,
}

/// The seal of one node in one domain.
#[derive(Debug)]
pub struct NodeSeal {
    domain: DomainId,
    me: RaftId,
    name: String,
    /// By epoch, as the disk holds them.
    shares: BTreeMap<EpochNumber, StoredShare>,
    /// The committed records, as far as this node has applied them.
    epochs: Option<ShareEpochs>,
    operator: Option<OperatorKeyRecord>,
    pool: OperatorSharePool,
    /// Sealed by order: the token is not asked until an operator says so.
    held: bool,
    memory: Memory,
}

/// What is gone with a restart or a sealing.
#[derive(Debug, Default)]
struct Memory {
    /// This node's own shares, of dealings that count and of plans, unwrapped and verified.
    own: BTreeMap<EpochNumber, Share>,
    /// Others' shares of dealings that count, verified; gone as soon as their root key is made.
    collected: BTreeMap<EpochNumber, BTreeMap<RaftId, Share>>,
    /// The dealings whose root keys were handed out.
    opened: BTreeSet<EpochNumber>,
    /// What the disk keys beside this node's shares are encrypted with.
    disk_secrets: BTreeMap<EpochNumber, Key>,
}

impl Memory {
    /// Wipes the shares of these dealings.
    fn forget(&mut self, is_gone: impl Fn(&EpochNumber) -> bool) {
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
            held: false,
            memory: Memory::default(),
        }
    }

    /// The operator key record was applied.
    pub fn operator_key_changed(&mut self, record: OperatorKeyRecord) {
        self.operator = Some(record);
    }

    /// A share-epoch record was applied, or is found applied at a start.
    pub fn epochs_changed(&mut self, epochs: ShareEpochs) -> Vec<Effect> {
        let mut effects = Vec::new();
        // One that never was a holder may be open by the operators' key, to become one.
        let was_holder = self.epochs.as_ref().is_some_and(|known| known.is_holder(self.me));
        if was_holder && !epochs.is_holder(self.me) && self.state() != SealState::Sealed {
            self.seal_now();
            effects.push(Effect::DropKeyring);
        }

        let (complete, newest) = (epochs.complete.number, epochs.newest().number);
        let mine = |number: EpochNumber| {
            epochs.get(number).is_some_and(|epoch| epoch.holder(self.me).is_some())
        };
        let goes = |number: &EpochNumber| {
            *number <= newest && !mine(*number) && !Bug::OldShareAccepted.is_active()
        };
        let is_safe =
            self.shares.contains_key(&complete) || epochs.complete.holder(self.me).is_none();
        let gone = self.shares.extract_if(.., |number, _| goes(number) && is_safe);
        effects.extend(gone.map(|(epoch, _)| Effect::DeleteShare { epoch }));
        self.memory.forget(goes);
        self.epochs = Some(epochs);
        effects.extend(self.advance());
        effects
    }

    /// An operator's share was entered. A node that is sealed by order goes on.
    ///
    /// # Errors
    /// [`UnsealError`]; what was held stays, unless it says otherwise.
    pub fn operator_share(&mut self, text: &str, now_ms: u64) -> Result<Vec<Effect>, UnsealError> {
        // While two dealings count, the others may need this node's share of either.
        let is_wrapped = |(number, stored): (&EpochNumber, &StoredShare)| {
            stored.share.wrap != Wrap::Pkcs11 && !self.memory.own.contains_key(number)
        };
        if self.state() != SealState::Sealed && !self.shares.iter().any(is_wrapped) {
            return Ok(Vec::new());
        }
        let Some(operator) = self.collect(text, now_ms)? else { return Ok(Vec::new()) };
        // The operators end what one of them ordered; a token goes on by itself then.
        if std::mem::take(&mut self.held) && self.to_unwrap().is_some() {
            return Ok(Vec::new());
        }
        self.unwrap_own(&operator);
        if self.state() == SealState::Sealed {
            self.check_unwrapped(operator.generation)?;
        }
        Ok(self.advance())
    }

    /// Adds an operator's share to those that are here; the operator key once there are enough.
    ///
    /// # Errors
    /// [`UnsealError`]; what was held stays, unless it says otherwise.
    pub fn collect(&mut self, text: &str, now_ms: u64) -> Result<Option<OperatorKey>, UnsealError> {
        let record = self.operator_record().ok_or(UnsealError::NotCaughtUp)?.clone();
        match self.pool.add(text, self.domain, &record, now_ms)? {
            Progress::Held { .. } => Ok(None),
            Progress::Complete(operator) => Ok(Some(operator)),
        }
    }

    /// The token has unwrapped what [`NodeSeal::to_unwrap`] gave.
    ///
    /// # Errors
    /// [`UnwrapError`] if it is not this node's share.
    pub fn unwrapped(&mut self, of: EpochNumber, y: &[u8]) -> Result<Vec<Effect>, UnwrapError> {
        let Some(stored) = self.shares.get(&of).filter(|_| !self.held) else {
            return Ok(Vec::new());
        };
        let own = stored.share.unwrapped(y, &stored.plan.dealing, self.me)?;
        // Somebody may have put another plan beside the share: with keys of their own for the other members.
        if !stored.is_bound(&own, self.me) {
            return Err(UnwrapError::NotAuthentic);
        }
        self.memory.own.insert(of, own);
        Ok(self.advance())
    }

    /// A member's share came, out of [`crate::exchange::Ask::receive`].
    ///
    /// # Errors
    /// [`CollectError`] if it is not that member's, or the root key does not come out.
    pub fn share_received(
        &mut self,
        from: RaftId,
        of: EpochNumber,
        share: Share,
    ) -> Result<Vec<Effect>, CollectError> {
        // Answers may be late: the root key is here, or the dealing does not count any more.
        let Some(epoch) = self.wanted().into_iter().find(|epoch| epoch.number == of) else {
            return Ok(Vec::new());
        };
        if from == self.me {
            return Ok(Vec::new());
        }
        epoch.check_share(self.domain, from, &share)?;
        self.memory.collected.entry(of).or_default().insert(from, share);
        self.try_open(of)
    }

    /// The key that this node's disk gets next. None, while an older share is left, or if the dealing is not committed yet:
    /// only an older root key opens the records then.
    pub fn next_disk_key(&self) -> Option<(EpochNumber, Key)> {
        let (number, stored) = self.shares.first_key_value().filter(|_| self.shares.len() == 1)?;
        self.epochs.as_ref()?.get(*number)?;
        let mut keys = stored.disk_keys(self.memory.disk_secrets.get(number)?, self.me)?;
        (keys.len() > 1).then(|| (*number, keys.swap_remove(0)))
    }

    /// The codes on this node's disk are all under `key`, which came with the share of `epoch`.
    pub fn disk_key_changed(
        &mut self,
        epoch: EpochNumber,
        key: &Key,
        entropy: &mut dyn Entropy,
    ) -> Vec<Effect> {
        let secret = self.memory.disk_secrets.get(&epoch);
        let Some((stored, secret)) = self.shares.get_mut(&epoch).zip(secret) else {
            return Vec::new();
        };
        stored.set_disk_keys(&[key], secret, self.me, entropy);
        vec![Effect::PersistShare { epoch, bytes: stored.encode() }]
    }

    /// A share of a plan came; `stored` has the same, encrypted by this node's seal. Acknowledge it once the effects are
    /// carried out.
    ///
    /// # Errors
    /// [`StoreShareError`]; nothing is kept.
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
        let place = dealing.holder(self.me).map(|holder| holder.x);
        if place != Some(share.x) {
            return Err(StoreShareError::NotMyPlace { me: self.me });
        }
        let counts = self.epochs.as_ref().and_then(|epochs| epochs.get(number));
        if let Some(newest) = self.epochs.as_ref().map(|epochs| epochs.newest().number)
            && number <= newest
            && counts.is_none()
        {
            return Err(StoreShareError::Superseded { plan: number, newest });
        }
        if counts.is_some_and(|epoch| epoch.root_check != dealing.root_check) {
            return Err(StoreShareError::OtherPlan);
        }
        // A delivery that comes again is acknowledged again and replaces nothing: a number is dealt
        // once, and what is held may be all there is.
        if let Some(stored) = self.shares.get(&number) {
            if stored.plan.dealing.root_check != dealing.root_check {
                return Err(StoreShareError::OtherPlan);
            }
            return Ok(vec![Effect::PersistShare { epoch: number, bytes: stored.encode() }]);
        }
        // Open nodes encrypt each new root key to the operators in the plan. A plan that was given up may have other ones.
        let committed = self.epochs.as_ref().and_then(|it| self.shares.get(&it.newest().number));
        if committed.is_some_and(|committed| !plan.has_operators_of(&committed.plan)) {
            return Err(StoreShareError::OtherOperators);
        }
        // Not the records: a recovered domain may go on with the operators from before.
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
        self.memory.own.insert(number, own);
        self.memory.disk_secrets.insert(number, disk_secret);
        let mut effects = vec![Effect::PersistShare { epoch: number, bytes }];
        self.shares.insert(number, stored);
        effects.extend(self.advance());
        Ok(effects)
    }

    /// Drops the shares of plans that cannot be committed any more. A stolen member may have dealt them. The only share of a
    /// node stays, because the disk key is with it.
    pub fn drop_given_up(&mut self, state: &Dealings) -> Vec<Effect> {
        let is_given_up =
            |(number, stored): (&EpochNumber, &StoredShare)| state.has_given_up(*number, stored);
        let given_up: BTreeSet<EpochNumber> =
            self.shares.iter().filter(|it| is_given_up(*it)).map(|(number, _)| *number).collect();
        self.memory.forget(|number| given_up.contains(number));
        if given_up.len() == self.shares.len() {
            return Vec::new();
        }
        self.shares.retain(|number, _| !given_up.contains(number));
        given_up.into_iter().map(|epoch| Effect::DeleteShare { epoch }).collect()
    }

    /// A share that is on the disk is wrapped anew, with another seal. `plan` has new signatures, because the operators may
    /// have new shares since the old plan.
    pub fn rewrapped(
        &mut self,
        share: WrappedShare,
        plan: Plan,
        entropy: &mut dyn Entropy,
    ) -> Vec<Effect> {
        let epoch = share.epoch;
        let Memory { own, disk_secrets, .. } = &self.memory;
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

    /// The disk refused a share of that epoch: what it had `before` ([`NodeSeal::kept_share`]) is all
    /// there is.
    pub fn not_persisted(&mut self, epoch: EpochNumber, before: Option<StoredShare>) {
        match before {
            Some(share) => drop(self.shares.insert(epoch, share)),
            None => {
                self.shares.remove(&epoch);
                self.memory.own.remove(&epoch);
                self.memory.disk_secrets.remove(&epoch);
                self.memory.opened.remove(&epoch);
            }
        }
    }

    /// A root key that came by another way: from the operators, or because this node dealt it. It gives this node's
    /// share as well. False: this is not the root key of that epoch.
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
            self.memory.own.insert(epoch, own.share);
            self.memory.disk_secrets.insert(epoch, own.disk_secret);
        }
        self.memory.opened.insert(epoch);
        self.memory.collected.remove(&epoch);
        true
    }

    /// The epoch of the root key that was dealt after a theft, once it counts. An older root key never counts again, also if
    /// the records say so: the thief has it, and may have kept this node from the others and written the records.
    pub fn since_theft(&self) -> EpochNumber {
        let counts = |epoch| self.epochs.as_ref().is_some_and(|epochs| epochs.get(epoch).is_some());
        let after_theft = self.shares.iter().filter(|(_, stored)| stored.after_theft);
        let newest = after_theft
            .map(|(epoch, _)| *epoch)
            .filter(|epoch| self.memory.opened.contains(epoch) && counts(*epoch))
            .max();
        newest.unwrap_or(EpochNumber(0))
    }

    /// Tries to open again, with the shares that are here.
    pub fn reopen(&mut self) -> Vec<Effect> {
        self.advance()
    }

    /// Wipes every key and operator share at once. The wrapped shares stay.
    pub fn seal_now(&mut self) {
        self.pool.clear();
        self.memory = Memory::default();
    }

    /// As [`NodeSeal::seal_now`], by an operator's order: a token does not undo it.
    pub fn seal_by_order(&mut self) {
        self.seal_now();
        self.held = true;
    }

    /// Time has passed: operator shares are dropped when their time is over.
    pub fn tick(&mut self, now_ms: u64) {
        self.pool.drop_old(now_ms);
    }

    /// Decrypts this node's shares that are encrypted to the operators. Everybody can encrypt a share to the operators, so
    /// the plan must be signed.
    fn unwrap_own(&mut self, operator: &OperatorKey) {
        for (number, stored) in &self.shares {
            let StoredShare { share, plan, .. } = stored;
            if let Ok(own) = share.unwrap(operator, &plan.dealing, (self.me, &self.name))
                && plan.check(self.domain, operator.domain()).is_ok()
                && stored.is_bound(&own, self.me)
            {
                self.memory.own.insert(*number, own);
            }
        }
    }

    /// Why the operators' key of that generation has unwrapped nothing.
    fn check_unwrapped(&self, generation: OperatorGeneration) -> Result<(), UnsealError> {
        let newest = self.shares.values().next_back().ok_or(UnsealError::NoShare)?;
        match newest.share.wrap {
            Wrap::Pkcs11 => Err(UnsealError::NeedsItsToken),
            Wrap::Operator(wanted) if wanted != generation => {
                Err(UnsealError::OtherGeneration { given: generation, wanted })
            }
            Wrap::Operator(_) => Err(UnsealError::Unwrap(UnwrapError::NotAuthentic)),
        }
    }

    /// What follows from having unwrapped: the root key at threshold 1, or with shares that came before.
    fn advance(&mut self) -> Vec<Effect> {
        let wanted: Vec<EpochNumber> =
            self.wanted().into_iter().map(|epoch| epoch.number).collect();
        // Shares that were verified make the root key or nothing does; then asking is all there is.
        wanted
            .into_iter()
            .find_map(|of| self.try_open(of).ok().filter(|e| !e.is_empty()))
            .unwrap_or_default()
    }

    fn try_open(&mut self, of: EpochNumber) -> Result<Vec<Effect>, CollectError> {
        let Some(StoredShare { plan, .. }) = self.shares.get(&of) else { return Ok(Vec::new()) };
        let dealing = &plan.dealing;
        let Memory { own, collected, opened, disk_secrets } = &mut self.memory;
        let threshold = usize::from(dealing.threshold);
        let others = collected.get(&of);
        let Some(own) = own.get(&of).filter(|_| !opened.contains(&of)) else {
            return Ok(Vec::new());
        };
        if others.map_or(0, BTreeMap::len) + 1 < threshold {
            return Ok(Vec::new());
        }
        let copy = |share: &Share| Share { x: share.x, y: share.y.duplicate() };
        let others = others.into_iter().flat_map(BTreeMap::values);
        let shares: Vec<Share> =
            std::iter::once(own).chain(others).take(threshold).map(copy).collect();
        collected.remove(&of);
        let root = dealing.combine(self.domain, &shares)?;
        opened.insert(of);
        disk_secrets.insert(of, labels::disk_secret(&root, self.domain, of, self.me));
        Ok(vec![Effect::Opened { epoch: of, root }])
    }
}
