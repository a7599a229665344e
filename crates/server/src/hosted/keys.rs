//! The root keys and the keyring of a domain: installing, refreshing and wiping.

use std::sync::PoisonError;

use conclave_crypto::{Key, SystemEntropy};
use conclave_proto::record::{Member, Members};
use conclave_seal::keyring::KeyringError;
use conclave_seal::{EpochNumber, Keyring, NodeSeal, RaftId, SealState, ShareEpochs};

use crate::hosted::HostedDomain;

impl HostedDomain {
    /// Lends the keyring, if the node is open. Nobody can keep the keyring, so sealing wipes all keys.
    pub(crate) fn with_keyring<T>(&self, work: impl FnOnce(Option<&Keyring>) -> T) -> T {
        work(self.keyring.read().unwrap_or_else(PoisonError::into_inner).as_ref())
    }

    /// Reads the keyring anew if a record that it was read from has changed, and says whether that
    /// made another one.
    ///
    /// # Errors
    /// If those records cannot be read with the root key that this node holds.
    pub(crate) fn refresh_keyring(&self) -> Result<bool, KeyringError> {
        let next = self.with_keyring(|keyring| match keyring {
            Some(keyring) => keyring.refreshed(&self.replica.view()),
            None => Ok(None),
        })?;
        let Some(next) = next else { return Ok(false) };
        let mut held = self.keyring.write().unwrap_or_else(PoisonError::into_inner);
        // A newer root key may have come meanwhile.
        match held.as_mut() {
            Some(held) if held.root_epoch() == next.root_epoch() => {
                *held = next;
                Ok(true)
            }
            _ => Ok(false),
        }
    }

    /// Whether the disk has something that this node cannot check, because the node has no share of this epoch.
    pub(crate) fn has_foreign_disk(&self, epoch: EpochNumber) -> bool {
        self.replica.disk_key().is_none()
            && self.seal().kept_share(epoch).is_none()
            && !self.replica.was_blank()
    }

    /// Checks, before this node takes part, that nobody else wrote to its disk while the node was stopped.
    ///
    /// Only the share of this epoch can tell: an older share may be a copy from somebody who knows the older root key.
    fn check_disk(&self, seal: &NodeSeal, epoch: EpochNumber, root: &Key) -> Result<(), String> {
        const CHANGED: &str = "the Raft log or the snapshot was changed while this node was stopped; \
                               find out by whom, and replace the node";
        let kept = match seal.kept_share(epoch) {
            Some(stored) => {
                Some(stored.disk_keys_by_root(root, self.raft_id()).unwrap_or_default())
            }
            None => self.dir.recovered_disk_key(epoch, root).map(|key| vec![key]),
        };
        let key = match (self.replica.disk_key(), kept) {
            // A share that came with another root key said who wrote the disk. This share must say the same.
            (Some(key), Some(keys)) if keys.iter().all(|kept| !kept.ct_eq(&key)) => None,
            // An open node gets root keys before its shares. On a node that is not open yet, an attacker's root key may have
            // said who wrote the disk.
            (Some(_), None) if !self.is_open() => None,
            (Some(_), _) => return Ok(()),
            (None, Some(keys)) => self.replica.wrote_disk(keys),
            (None, None) => {
                let is_new = self.replica.was_blank() && seal.kept().is_empty();
                is_new.then(|| Key::generate(&mut SystemEntropy))
            }
        };
        let key = key.ok_or(CHANGED)?;
        self.replica.set_disk_key(key).map_err(|error| error.to_string())
    }

    /// Takes the root key of a new dealing, unless this node was sealed meanwhile.
    pub(crate) fn adopt_root(&self, epoch: EpochNumber, root: Key) {
        let mut seal = self.seal();
        if seal.state() == SealState::Open && seal.adopt(epoch, &root) {
            drop(seal);
            self.install_root(epoch, root);
        }
    }

    /// Takes a root key that the seal knows of: this node can prove to be open, and takes part in Raft.
    pub(crate) fn install_root(&self, epoch: EpochNumber, root: Key) {
        let seal = self.seal();
        if seal.state() != SealState::Open
            || self.unseal_disabled.is_some()
            || epoch < seal.since_theft()
        {
            return;
        }
        if let Err(reason) = self.check_disk(&seal, epoch, &root) {
            // Without a share of this epoch, only another root key can tell who wrote the disk.
            match seal.kept_share(epoch) {
                Some(_) => self.replica.give_up(reason),
                None => self.set_detail(
                    "nothing shows who wrote the disk of this node; replace the node, or begin its recovery again",
                ),
            }
            return;
        }
        // Before the new root key comes: there is room for three, and a member that was away may have only the oldest that
        // counts. Of the dealings that are newer than the records, only the last one can still be committed.
        if let Some(epochs) = self.share_epochs() {
            self.credentials.retain(|held| held >= epoch || epochs.get(held).is_some());
        }
        let is_new = self.credentials.insert(epoch, root);
        // The last root key never goes, so an older one that was alone until now may still be here.
        if let Some(epochs) = self.share_epochs() {
            self.drop_old_roots(&epochs, &seal);
        }
        if is_new {
            // Open connections were made without this proof.
            self.replica.reconnect();
        }
        self.replica.take_part(true);
        drop(seal);
        self.root_received.notify_one();
    }

    /// The keyring that `root` opens. It must have an identity key of the domain, so nobody can plant other records.
    ///
    /// # Errors
    /// If the records do not open with `root`.
    pub(crate) fn decrypt_keyring(&self, root: &Key) -> Result<Keyring, KeyringError> {
        let keyring = Keyring::open(root, &self.replica.view())?;
        let proof = keyring.identity_key().sign(&[]);
        let is_of_domain =
            [self.domain_id(), self.known_id].map(|id| id.check(&proof, &[]).is_ok());
        match is_of_domain {
            [true, true] => Ok(keyring),
            _ => Err(KeyringError::OtherRoot),
        }
    }

    /// The keyring that a root key of this node opens, if that root key is newer than the present keyring.
    ///
    /// # Errors
    /// If the records do not open with a root key that counts.
    pub(crate) fn next_keyring(&self) -> Result<Option<Keyring>, KeyringError> {
        let present = self.with_keyring(|keyring| keyring.map(Keyring::root_epoch));
        let roots = self.credentials.roots();
        let mut newer = roots.newest_first().filter(|(epoch, _)| Some(*epoch) > present).peekable();
        if newer.peek().is_none() {
            return Ok(None);
        }
        let epochs = self.share_epochs();
        let is_valid = |epoch| epochs.as_ref().is_some_and(|epochs| epochs.get(epoch).is_some());
        match newer.find(|(epoch, _)| is_valid(*epoch)) {
            Some((_, root)) => self.decrypt_keyring(root).map(Some),
            None => Ok(None),
        }
    }

    /// Whether this node has a root key.
    pub(crate) fn holds_root(&self) -> bool {
        !self.credentials.roots().is_empty()
    }

    /// Puts the keyring in place: the node is open. Unless it was sealed while it opened.
    pub(crate) fn open(&self, keyring: Keyring) -> bool {
        let seal = self.seal();
        let may_open = seal.state() == SealState::Open && self.unseal_disabled.is_none();
        if may_open {
            let mut held = self.keyring.write().unwrap_or_else(PoisonError::into_inner);
            self.credentials.set_identity_key(keyring.identity_key().duplicate());
            // Two root keys may come at once, and the older one last.
            if held.as_ref().is_none_or(|held| held.root_epoch() <= keyring.root_epoch()) {
                *held = Some(keyring);
            }
            self.opened.send_replace(true);
        }
        drop(seal);
        if may_open {
            self.set_detail("");
        }
        may_open
    }

    /// From now on, former members need the newest root key. New members need it too: a removed machine may have had the name.
    pub(crate) fn refuse_removed(&self, epochs: &ShareEpochs) {
        let Members { members, former, .. } = self.members().unwrap_or_default();
        let is_new = |member: &Member| epochs.complete.holder(RaftId(member.raft_id)).is_none();
        let new = members.into_iter().filter(is_new).map(|member| member.name);
        let removed =
            former.into_iter().filter(|name| !self.is_member_or_admitted(name)).chain(new);
        self.credentials.set_removed(removed.collect(), epochs.newest().number);
    }

    /// Wipes the root keys of dealings that do not count any more. A root key that is newer than the records may come from a
    /// stolen member, so the key stays only with its share. A new node has no share yet.
    pub(crate) fn drop_old_roots(&self, epochs: &ShareEpochs, seal: &NodeSeal) {
        let (newest, since_theft) = (epochs.newest().number, seal.since_theft());
        let has_share = |epoch| seal.kept_share(epoch).is_some() || seal.kept().is_empty();
        let is_valid = |epoch| epoch > newest && has_share(epoch) || epochs.get(epoch).is_some();
        self.credentials.retain(|epoch| epoch >= since_theft && is_valid(epoch));
    }

    /// Wipes the keyring and everything opened with it, and takes no part in Raft any more.
    pub(crate) fn drop_keyring(&self) {
        self.replica.take_part(false);
        *self.keyring.write().unwrap_or_else(PoisonError::into_inner) = None;
        self.opened.send_replace(false);
        self.cache.clear();
        self.credentials.wipe_and_disconnect();
    }

    /// Wipes every key and the own share: the node is sealed.
    pub(crate) fn wipe(&self) {
        self.seal().seal_now();
        self.drop_keyring();
    }

    /// As [`Hosted::wipe`], until an operator ends it.
    pub(crate) fn wipe_by_operator(&self) {
        self.seal().seal_by_order();
        self.drop_keyring();
    }
}
