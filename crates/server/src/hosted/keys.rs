//! The root keys and the keyring of a domain: installing, refreshing and wiping.
//!
//! A *dealing* generates a root key and splits the key into Shamir shares. The number of a dealing
//! is its *epoch*. A node may hold several root keys while a dealing is unfinished. A root key
//! decrypts the *keyring*, the other keys of the domain. A node opens in these steps:
//!
//! 1. The *seal* (`NodeSeal`, the state machine for the node's shares) accepts a root key.
//! 2. `install_root` authenticates the disk, and lets the replica take part in Raft. The log and
//!    the snapshots carry MACs under a *disk key*, which each share file contains in encrypted
//!    form.
//! 3. `unseal::open` calls `next_keyring` until the matching records are applied, and then `open`.
//!
//! `wipe` reverses all steps, and leaves the node sealed.

use conclave_crypto::{Key, SystemEntropy};
use conclave_proto::record::Member;
use conclave_proto::v1::SealedCause;
use conclave_seal::keyring::KeyringError;
use conclave_seal::rules::{Custody, DoubtfulName};
use conclave_seal::{
    EpochNumber, Keyring, NodeSeal, RaftId, SealState, ShareEpochs, pending_wraps, rules,
};
use conclave_store::ReadError;

use crate::hosted::HostedDomain;

impl HostedDomain {
    /// Lends the keyring, if the node is open. Callers cannot keep the keyring, so a wipe reaches
    /// all keys.
    pub(crate) fn with_keyring<T>(&self, work: impl FnOnce(Option<&Keyring>) -> T) -> T {
        work(self.keyring.read().as_ref())
    }

    /// Reloads the keyring if its records have changed. Returns whether the keyring was replaced.
    ///
    /// # Errors
    /// If this node's root key does not decrypt the records.
    pub(crate) fn refresh_keyring(&self) -> Result<bool, KeyringError> {
        let next = self.with_keyring(|keyring| match keyring {
            Some(keyring) => keyring.reload_if_changed(&self.replica.view()),
            None => Ok(None),
        })?;
        let Some(next) = next else { return Ok(false) };
        let mut held = self.keyring.write();
        // A newer root key may have come meanwhile.
        match held.as_mut() {
            Some(held) if held.root_epoch() == next.root_epoch() => {
                *held = next;
                Ok(true)
            }
            _ => Ok(false),
        }
    }

    /// Whether the disk has unverifiable contents, because the node has no share of `epoch`.
    pub(crate) fn has_foreign_disk(&self, epoch: EpochNumber) -> bool {
        self.replica.disk_key().is_none()
            && self.seal().stored_share(epoch).is_none()
            && !self.replica.was_blank()
    }

    /// Checks for tampering with the disk of the stopped node, before the node takes part in Raft.
    ///
    /// Only the share of `epoch` can authenticate the disk: an attacker with an older root key
    /// could have forged an older share.
    fn check_disk(&self, seal: &NodeSeal, epoch: EpochNumber, root: &Key) -> Result<(), String> {
        const CHANGED: &str = "the Raft log or the snapshot was changed while this node was \
            stopped, or the file peer-positions is changed or missing. If a file was only moved, \
            put it back. Keep the data directory, and investigate. If the other nodes have a \
            quorum, replace the node. Otherwise run `conclave recover`";
        let kept = match seal.stored_share(epoch) {
            Some(stored) => {
                Some(stored.disk_keys_by_root(root, self.raft_id()).unwrap_or_default())
            }
            None => self.dir.recovered_disk_key(epoch, root).map(|key| vec![key]),
        };
        // Compare the disk key in use with the keys stored for `epoch`. `None` refuses the disk.
        let key = match (self.replica.disk_key(), kept) {
            // The share of another root key has authenticated the disk. Both shares must have the
            // same disk key.
            (Some(key), Some(keys)) if keys.iter().all(|kept| !kept.ct_eq(&key)) => None,
            // An open node gets root keys before its shares. Before opening, however, the disk key
            // may stem from an attacker's root key.
            (Some(_), None) if !self.is_open() => None,
            (Some(_), _) => return Ok(()),
            (None, Some(keys)) => self.replica.authenticate_disk(keys),
            (None, None) => {
                let is_new = self.replica.was_blank() && seal.stored_epochs().is_empty();
                is_new.then(|| Key::generate(&mut SystemEntropy))
            }
        };
        let key = key.ok_or(CHANGED)?;
        self.replica.set_disk_key(key).map_err(|error| error.to_string())
    }

    /// Installs the root key of a new dealing, unless this node was sealed meanwhile.
    pub(crate) fn adopt_root(&self, epoch: EpochNumber, root: Key) {
        let mut seal = self.seal();
        if seal.state() == SealState::Open && seal.adopt_root(epoch, &root) {
            drop(seal);
            self.install_root(epoch, root);
        }
    }

    /// Installs a root key after the seal has accepted the key. The node can then prove to be open,
    /// and takes part in Raft.
    pub(crate) fn install_root(&self, epoch: EpochNumber, root: Key) {
        let mut seal = self.seal();
        if !seal.has_root(epoch)
            || self.unseal_disabled.is_some()
            || epoch < rules::trusted_epoch_min(&*seal)
        {
            return;
        }
        if let Err(reason) = self.check_disk(&seal, epoch, &root) {
            // Without a share of this epoch, only another root key can authenticate the disk.
            match seal.stored_share(epoch) {
                Some(_) => self.replica.stop_with_reason(reason),
                None => {
                    seal.forget_roots(|root| root == epoch);
                    self.set_obstacle(
                        SealedCause::UntrustedDisk,
                        "cannot authenticate the disk of this node; replace the node, or begin its recovery again",
                    );
                }
            }
            return;
        }
        self.use_root(&seal, epoch, root);
    }

    /// Installs a root key of which this node has no share, once the genuine root key `checked` has
    /// authenticated the disk. Otherwise acts like [`Self::install_root`].
    pub(crate) fn install_root_after(
        &self,
        checked: Option<EpochNumber>,
        epoch: EpochNumber,
        root: Key,
    ) {
        let seal = self.seal();
        let is_checked = checked.is_some_and(|checked| {
            seal.has_share(checked) && self.credentials.roots().contains(checked)
        });
        if is_checked && !seal.has_share(epoch) && seal.has_root(epoch) {
            return self.use_root(&seal, epoch, root);
        }
        drop(seal);
        self.install_root(epoch, root);
    }

    /// Takes part in Raft with a root key. The disk must be authenticated.
    fn use_root(&self, seal: &NodeSeal, epoch: EpochNumber, root: Key) {
        // Only three root keys fit, and `insert` evicts the oldest key. A member that returns from
        // an absence may hold only the oldest valid key, so free another slot first. Drop the older
        // keys that the records do not list: such a dealing can no longer be committed.
        if let Ok(Some(epochs)) = self.share_epochs() {
            self.credentials.retain(|held| held >= epoch || epochs.get(held).is_some());
        }
        let is_new = self.credentials.insert(epoch, root);
        // `retain` never removes the last root key, so an obsolete key may have survived until now.
        self.drop_old_roots(seal);
        if is_new {
            // Existing connections lack the proof for the new key.
            self.replica.reconnect();
        }
        self.replica.set_participating(true);
        self.root_received.notify_one();
    }

    /// Installs the complete root key from its wrap, if this node holds only the pending one.
    pub(crate) fn unwrap_complete_root(&self) {
        let is_wanted = rules::may_unwrap_complete_root(&*self.seal());
        // A recovered node has no peer that needs the older key.
        if !is_wanted || self.is_recovery_pending() {
            return;
        }
        let (Ok(Some(epochs)), Ok(Some(wraps))) = (self.share_epochs(), self.pending_wraps())
        else {
            return;
        };
        // `install_root` has authenticated the disk with the pending root key, and the keyring
        // shows that this key is the domain's. The unwrapped key authenticates nothing.
        let pending = self.credentials.roots().get(epochs.newest().number).map(Key::duplicate);
        let Some(pending) = pending.filter(|root| self.decrypt_keyring(root).is_ok()) else {
            return;
        };
        let root = pending_wraps::unwrap_complete_root(self.domain_id(), &wraps, &epochs, &pending);
        let Some(root) = root else { return };
        let mut seal = self.seal();
        let epoch = epochs.complete.number;
        if rules::may_unwrap_complete_root(&*seal) && seal.adopt_root(epoch, &root) {
            self.use_root(&seal, epoch, root);
        }
    }

    /// Decrypts the keyring with `root`. The keyring must contain an identity key of the domain, so
    /// an attacker cannot plant other records.
    ///
    /// # Errors
    /// If `root` does not decrypt the records.
    pub(crate) fn decrypt_keyring(&self, root: &Key) -> Result<Keyring, KeyringError> {
        let keyring = Keyring::open(root, &self.replica.view())?;
        let proof = keyring.identity_key().sign(&[]);
        let is_of_domain =
            [self.domain_id(), self.known_id].map(|id| id.verify_proof(&proof, &[]).is_ok());
        match is_of_domain {
            [true, true] => Ok(keyring),
            _ => Err(KeyringError::OtherRoot),
        }
    }

    /// Decrypts the keyring with the newest active root key, unless the current keyring has that key.
    /// If a pending dealing is superseded, that can be an older key.
    ///
    /// # Errors
    /// If a valid root key does not decrypt the records.
    pub(crate) fn next_keyring(&self) -> Result<Option<Keyring>, KeyringError> {
        let present = self.with_keyring(|keyring| keyring.map(Keyring::root_epoch));
        let roots = self.credentials.roots();
        if roots.newest_first().next().is_none_or(|(newest, _)| Some(newest) == present) {
            return Ok(None);
        }
        let Some(epochs) = self.share_epochs()? else { return Ok(None) };
        let next = rules::root_to_serve(&epochs, |epoch| roots.contains(epoch));
        let root = next.filter(|next| Some(*next) != present).and_then(|next| roots.get(next));
        root.map(|root| self.decrypt_keyring(root)).transpose()
    }

    pub(crate) fn holds_root(&self) -> bool {
        !self.credentials.roots().is_empty()
    }

    /// Installs the keyring, which opens the node. Returns false if the node was sealed meanwhile, or
    /// the keyring's root key has ended.
    pub(crate) fn open(&self, keyring: Keyring) -> bool {
        let (seal, epoch) = (self.seal(), keyring.root_epoch());
        let is_active = matches!(self.share_epochs(), Ok(Some(it)) if rules::may_serve(&it, epoch));
        let may_open = is_active && seal.has_root(epoch) && self.unseal_disabled.is_none();
        if may_open {
            let mut held = self.keyring.write();
            self.credentials.set_identity_key(keyring.identity_key().duplicate());
            *held = Some(keyring);
            self.opened.send_replace(true);
        }
        drop(seal);
        if may_open {
            self.set_detail("");
        }
        may_open
    }

    /// Releases no more shares to a removed node, and makes the proof of being open stricter for the
    /// names that a removed machine may have had.
    pub(crate) fn refuse_removed(&self, epochs: &ShareEpochs) -> Result<(), ReadError> {
        let roster = self.roster()?;
        self.seal().on_voters_changed(roster.voters().iter().map(|it| RaftId(it.raft_id)));
        let is_new = |member: &&Member| epochs.complete.holder(RaftId(member.raft_id)).is_none();
        let new = roster.share_holders().iter().filter(is_new).map(|member| &member.name);
        let admissions = self.admissions()?;
        let removed = roster
            .removed_names()
            .iter()
            .filter(|name| roster.replicas(&admissions).all(|(member, _)| member.name != **name))
            .map(|name| (name.clone(), DoubtfulName::Former));
        let new = new.map(|name| (name.clone(), DoubtfulName::New));
        self.credentials.set_doubtful_names(removed.chain(new), epochs.newest().number);
        Ok(())
    }

    /// Wipes the root keys of obsolete dealings.
    pub(crate) fn drop_old_roots(&self, seal: &NodeSeal) {
        self.credentials.retain(|epoch| rules::is_root_valid(seal, epoch));
    }

    /// Wipes the keyring and all decrypted records, and stops taking part in Raft.
    pub(crate) fn drop_keyring(&self) {
        self.replica.set_participating(false);
        *self.keyring.write() = None;
        self.opened.send_replace(false);
        self.cache.clear();
        self.accounts.clear();
        self.key_stores.stop_all();
        self.credentials.wipe_and_disconnect();
    }

    /// Seals the node: wipes every key and the node's share from memory.
    pub(crate) fn wipe(&self) {
        self.seal().wipe();
        self.drop_keyring();
    }

    /// Like [`Self::wipe`], and the node stays sealed until an operator acts.
    pub(crate) fn wipe_by_operator(&self) {
        self.seal().seal_by_operator();
        self.drop_keyring();
    }
}
