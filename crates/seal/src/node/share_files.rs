//! Decides when the node's share files are written, rewrapped and deleted.
//!
//! A *dealing* splits a new root key among the members (*holders*), and a node keeps one file per
//! dealing. The server executes the returned effects on the disk. A file's life has these steps:
//! 1. `store_share` writes the file before the dealing is committed. The file holds the wrapped
//!    share and the *plan*, the signed public description of the dealing.
//! 2. If the dealing can no longer be committed, `drop_abandoned_shares` deletes the file.
//! 3. Otherwise the dealing becomes *active*, and then *complete* when all holders have their
//!    shares. `on_epochs_changed` then deletes the older files.
//! 4. The node switches to the file's new *disk key*, the MAC key that authenticates the Raft log
//!    and the snapshot (`next_disk_key`, `on_disk_key_changed`).
//!
//! `on_rewrapped` rewrites a file when the node changes its *seal*: the HSM key or operator key
//! that wraps the share.

use std::collections::BTreeSet;

use conclave_crypto::Entropy;
use conclave_crypto::secret::Key;

use super::{NodeSeal, SealEffect, SealState, Secrets, StoreShareError};
use crate::ids::EpochNumber;
use crate::rules::{self, Custody};
use crate::shares::epoch::HolderSecrets;
use crate::shares::epochs::{DealingState, ShareEpochs};
use crate::shares::stored::{Plan, STORED_SHARE_LEN_MAX, StoredShare};
use crate::shares::wrapped::{UnwrapError, WrappedShare, WrappingKey};

impl NodeSeal {
    /// Stores the delivered share `own`. `stored` contains the share wrapped by the node's seal.
    /// Acknowledge the delivery only after executing the effects.
    ///
    /// # Errors
    /// [`StoreShareError`]. The state is then unchanged.
    pub fn store_share(
        &mut self,
        stored: StoredShare,
        own: HolderSecrets,
    ) -> Result<Vec<SealEffect>, StoreShareError> {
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
            return Ok(vec![SealEffect::PersistShare { epoch: number, bytes: stored.encode() }]);
        }
        // Open nodes encrypt every later root key to the operator key in the plan, so a plan must
        // not swap in a foreign operator key. Compare with the committed plan, because an abandoned
        // plan may have different operators.
        let committed = self.epochs.as_ref().and_then(|it| self.shares.get(&it.newest().number));
        if committed.is_some_and(|committed| !plan.has_operators_of(&committed.plan)) {
            return Err(StoreShareError::OtherOperators);
        }
        // The share must be wrapped for the plan's operator key. The records do not decide, because
        // a recovered domain may continue with the previous operators.
        let wanted = plan.operator.generation;
        if let WrappingKey::Operator(found) = share.wrap
            && found != wanted
        {
            return Err(StoreShareError::OtherGeneration { found, wanted });
        }
        let bytes = stored.encode();
        if bytes.len() > STORED_SHARE_LEN_MAX {
            return Err(StoreShareError::TooLong { found: bytes.len() });
        }
        let HolderSecrets { share: own, disk_secret, .. } = own;
        dealing.check_share(self.domain, self.me, &own).map_err(UnwrapError::from)?;
        self.secrets.own.insert(number, own);
        self.secrets.disk_secrets.insert(number, disk_secret);
        let mut effects = vec![SealEffect::PersistShare { epoch: number, bytes }];
        self.shares.insert(number, stored);
        effects.extend(self.advance());
        Ok(effects)
    }

    /// Handles a share-epoch record that was just applied, or was read at startup.
    pub fn on_epochs_changed(&mut self, epochs: ShareEpochs) -> Vec<SealEffect> {
        let mut effects = Vec::new();
        if rules::has_lost_its_share(self.epochs.as_ref(), &epochs, self.me)
            && self.state() != SealState::Sealed
        {
            self.wipe();
            effects.push(SealEffect::DropKeyring);
        }
        self.epochs = Some(epochs.clone());
        let me = self.me;
        let is_obsolete = |number: &EpochNumber| rules::is_share_obsolete(&epochs, me, *number);
        if rules::may_delete_obsolete_shares(self) {
            let gone = self.shares.extract_if(.., |number, _| is_obsolete(number));
            effects.extend(gone.map(|(epoch, _)| SealEffect::DeleteShare { epoch }));
        }
        self.secrets.wipe_epochs(is_obsolete);
        if rules::must_close(self) {
            self.secrets.opened.clear();
            effects.push(SealEffect::Close);
        }
        self.secrets.opened.retain(|number| !epochs.has_ended(*number));
        effects.extend(self.advance());
        effects
    }

    /// Deletes the shares of plans that can no longer be committed. A compromised member may have
    /// dealt the plans.
    pub fn drop_abandoned_shares(&mut self, state: &DealingState) -> Vec<SealEffect> {
        self.last_dealt = state.last_dealt;
        let abandoned = self.share_files().filter(|file| rules::is_abandoned(state, file));
        let abandoned: BTreeSet<EpochNumber> = abandoned.map(|file| file.number).collect();
        self.secrets.wipe_epochs(|number| abandoned.contains(number));
        if !rules::may_delete_abandoned_shares(self, state) {
            return Vec::new();
        }
        self.shares.retain(|number, _| !abandoned.contains(number));
        let was_open = self.state() == SealState::Open;
        self.secrets.opened.retain(|number| !abandoned.contains(number));
        let close = (was_open && self.state() != SealState::Open).then_some(SealEffect::Close);
        let deletions = abandoned.into_iter().map(|epoch| SealEffect::DeleteShare { epoch });
        close.into_iter().chain(deletions).collect()
    }

    /// Replaces a stored share with a copy that is wrapped by a different seal. `plan` is newly
    /// signed, because the operator shares may have changed since the old plan.
    pub fn on_rewrapped(
        &mut self,
        share: WrappedShare,
        plan: Plan,
        entropy: &mut dyn Entropy,
    ) -> Vec<SealEffect> {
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
        vec![SealEffect::PersistShare { epoch, bytes: stored.encode() }]
    }

    /// Rolls back the share of `epoch` after a failed disk write. `before` is the earlier result of
    /// [`NodeSeal::stored_share`].
    pub fn on_persist_failed(&mut self, epoch: EpochNumber, before: Option<StoredShare>) {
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

    /// The next key for the MACs on the node's disk. Returns `None` while an older share is left or
    /// the dealing is not committed, because the records then still need an older root key.
    pub fn next_disk_key(&self) -> Option<(EpochNumber, Key)> {
        let (number, stored) = self.shares.first_key_value().filter(|_| self.shares.len() == 1)?;
        self.epochs.as_ref()?.get(*number)?;
        let mut keys = stored.disk_keys(self.secrets.disk_secrets.get(number)?, self.me)?;
        // The file lists the next key before the current key. A single key means that the switch is
        // done.
        (keys.len() > 1).then(|| (*number, keys.swap_remove(0)))
    }

    /// Records that all MACs on the disk now use `key`, the disk key of the share of `epoch`.
    pub fn on_disk_key_changed(
        &mut self,
        epoch: EpochNumber,
        key: &Key,
        entropy: &mut dyn Entropy,
    ) -> Vec<SealEffect> {
        let secret = self.secrets.disk_secrets.get(&epoch);
        let Some((stored, secret)) = self.shares.get_mut(&epoch).zip(secret) else {
            return Vec::new();
        };
        stored.set_disk_keys(&[key], secret, self.me, entropy);
        vec![SealEffect::PersistShare { epoch, bytes: stored.encode() }]
    }
}
