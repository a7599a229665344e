//! The domain that a node hosts: the replica, the seal, and the keyring while the node is open.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError, RwLock};

use conclave_crypto::{Key, SystemEntropy};
use conclave_kms::{Cache, DomainInfo};
use conclave_proto::record::{Admissions, Domain, Member, Members, ShareCounter};
use conclave_replica::Replica;
use conclave_seal::exchange::Giver;
use conclave_seal::keyring::KeyringError;
use conclave_seal::{
    Dealings, DomainId, EpochNumber, Keyring, NodeSeal, OperatorKeyRecord, RaftId, SealState,
    ShareEpochs,
};
use conclave_store::{Kind, RecordId, View};
use prost::Message;
use tokio::sync::{Notify, Semaphore, watch};
use tonic::Status;

use crate::config::Config;
use crate::credentials::{Credentials, PeerProof};
use crate::folder::DomainDir;
use crate::resealing::ReencryptionProgress;
use crate::token::HsmToken;

/// The records that say who is a member and holds a root key that counts.
const MEMBERSHIP_RECORDS: [Kind; 3] = [Kind::Members, Kind::Admissions, Kind::ShareEpoch];

/// Audit entries that wait until the node is open. What comes after is in the log of the node only.
pub(crate) const DEFERRED_EVENTS_MAX: usize = 1_000;

/// One domain on this node.
pub(crate) struct HostedDomain {
    pub(crate) dir: DomainDir,
    pub(crate) name: String,
    pub(crate) region: String,
    /// How many keys the domain may have, as far as this node makes them.
    pub(crate) keys_max: u32,
    pub(crate) replica: Replica,
    /// The node's HSM, if it is configured with one.
    pub(crate) token: Option<HsmToken>,
    pub(crate) cache: Cache,
    /// Wakes the task in `tending.rs`: a share, a root key or a share epoch has changed.
    pub(crate) shares_changed: Arc<Notify>,
    /// How far this node, while it leads, is with sealing records again.
    pub(crate) reencryption: ReencryptionProgress,
    pub(crate) releaser: Giver,
    seal: Mutex<NodeSeal>,
    keyring: RwLock<Option<Keyring>>,
    info: RwLock<Option<Arc<DomainInfo>>>,
    /// Why the node is not open, for people.
    detail: Mutex<String>,
    /// One permit for each audit entry that may wait until the node is open.
    pub(crate) deferred_events: Arc<Semaphore>,
    /// Held while the disk gets another key, and while a share is stored together with the key in use.
    pub(crate) changing_disk_key: tokio::sync::Mutex<()>,
    /// A root key has come.
    pub(crate) root_received: Notify,
    opened: watch::Sender<bool>,
    pub(crate) credentials: Arc<Credentials>,
    unseal_disabled: Option<String>,
    known_id: DomainId,
}

impl HostedDomain {
    pub(crate) fn new(
        dir: DomainDir,
        config: &Config,
        replica: Replica,
        seal: NodeSeal,
        token: Option<HsmToken>,
        credentials: Arc<Credentials>,
        unseal_disabled: Option<String>,
    ) -> Self {
        let (domain, me) = (DomainId(dir.domain_id), RaftId(dir.raft_id));
        let releaser = Giver::new(domain, me, Key::generate(&mut SystemEntropy));
        Self {
            dir,
            name: credentials.name().to_owned(),
            region: config.region.clone(),
            keys_max: config.limits.keys,
            replica,
            token,
            cache: Cache::default(),
            shares_changed: Arc::default(),
            reencryption: ReencryptionProgress::default(),
            releaser,
            seal: Mutex::new(seal),
            keyring: RwLock::new(None),
            info: RwLock::new(None),
            detail: Mutex::default(),
            deferred_events: Arc::new(Semaphore::new(DEFERRED_EVENTS_MAX)),
            changing_disk_key: tokio::sync::Mutex::default(),
            root_received: Notify::new(),
            opened: watch::Sender::new(false),
            credentials,
            unseal_disabled,
            known_id: config.domain.unwrap_or(domain),
        }
    }

    /// By which this node recognizes open nodes of the domain: the domain id in the configuration, which may be newer than
    /// [`Hosted::domain_id`].
    pub(crate) fn known_id(&self) -> DomainId {
        self.known_id
    }

    /// What the folder, the records and calls between nodes are bound to. It never changes.
    pub(crate) fn domain_id(&self) -> DomainId {
        DomainId(self.dir.domain_id)
    }

    pub(crate) fn raft_id(&self) -> RaftId {
        RaftId(self.dir.raft_id)
    }

    /// The node's own share and its way to the root key.
    pub(crate) fn seal(&self) -> MutexGuard<'_, NodeSeal> {
        self.seal.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// sealed, share-ready or open. Open only once the keyring is in place.
    pub(crate) fn state(&self) -> SealState {
        if self.is_open() {
            return SealState::Open;
        }
        match self.seal().state() {
            SealState::Open => SealState::ShareReady,
            state => state,
        }
    }

    pub(crate) fn is_open(&self) -> bool {
        self.keyring.read().unwrap_or_else(PoisonError::into_inner).is_some()
    }

    /// Why this node must stay sealed whatever it is given, if it must: a self-test failed. Whoever
    /// unwraps a share or takes a key asks first.
    pub(crate) fn unseal_disabled(&self) -> Option<&str> {
        self.unseal_disabled.as_deref()
    }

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
        let held = held.as_mut().filter(|held| held.root_epoch() == next.root_epoch());
        Ok(held.map(|held| *held = next).is_some())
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

    /// Whether this node is open, now and later.
    pub(crate) fn watch_open(&self) -> watch::Receiver<bool> {
        self.opened.subscribe()
    }

    /// Waits until this node is open.
    pub(crate) async fn wait_until_open(&self) {
        // The sender lives as long as `self`.
        let _ = self.watch_open().wait_for(|is_open| *is_open).await;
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

    /// A public singleton record as applied here.
    pub(crate) fn public_record<M: Message + Default>(&self, kind: Kind) -> Option<M> {
        debug_assert!(kind.is_public());
        let blob = self.replica.view().blob(&RecordId::singleton(kind)).ok()??;
        M::decode(blob.as_ref()).ok()
    }

    /// Whether the record is there, readable or not.
    fn has_record(&self, kind: Kind) -> bool {
        self.replica.view().digest(&RecordId::singleton(kind)).is_some()
    }

    /// The share epochs as applied here.
    pub(crate) fn share_epochs(&self) -> Option<ShareEpochs> {
        let id = RecordId::singleton(Kind::ShareEpoch);
        let blob = self.replica.view().blob(&id).ok()??;
        ShareEpochs::parse(&blob).ok()
    }

    /// What the records say about dealings, once the domain has any.
    pub(crate) fn dealings(&self) -> Option<Dealings> {
        let view = self.replica.view();
        let blob = |kind| view.blob(&RecordId::singleton(kind)).ok()?;
        let epochs = ShareEpochs::parse(&blob(Kind::ShareEpoch)?).ok()?;
        let counter = ShareCounter::decode(&blob(Kind::ShareCounter)?[..]).ok()?;
        let log_index = view.state().applied().0;
        Some(Dealings { epochs, last_dealt: EpochNumber(counter.last_dealt), log_index })
    }

    /// The operator key's public record as applied here.
    pub(crate) fn operator_key(&self) -> Option<OperatorKeyRecord> {
        let id = RecordId::singleton(Kind::OperatorKey);
        let blob = self.replica.view().blob(&id).ok()??;
        OperatorKeyRecord::parse(&blob).ok()
    }

    /// The members as applied here; none before the domain is founded.
    pub(crate) fn members(&self) -> Option<Members> {
        self.public_record(Kind::Members)
    }

    /// Whether this node is a member, as applied here.
    pub(crate) fn is_member(&self) -> bool {
        let members = self.members().unwrap_or_default().members;
        members.iter().any(|member| member.raft_id == self.raft_id().0)
    }

    /// Whether this node leads a recovered domain and has yet to become its only member.
    pub(crate) fn is_recovery_pending(&self) -> bool {
        self.dir.recovered.is_some() && self.members().is_some() && !self.is_member()
    }

    /// Nodes admitted but not yet members.
    pub(crate) fn admissions(&self) -> Admissions {
        self.public_record(Kind::Admissions).unwrap_or_default()
    }

    /// The domain's name and account, once it is founded.
    pub(crate) fn info(&self) -> Option<Arc<DomainInfo>> {
        if let Some(info) = &*self.info.read().unwrap_or_else(PoisonError::into_inner) {
            return Some(Arc::clone(info));
        }
        let domain: Domain = self.public_record(Kind::Domain)?;
        let info = Arc::new(DomainInfo { name: domain.name, account: domain.account });
        *self.info.write().unwrap_or_else(PoisonError::into_inner) = Some(Arc::clone(&info));
        Some(info)
    }

    /// The domain's name, or empty before it is founded.
    pub(crate) fn domain_name(&self) -> String {
        self.info().map(|info| info.name.clone()).unwrap_or_default()
    }

    /// Whether the replica has applied the txn that founds the domain.
    pub(crate) fn is_initialized(&self) -> bool {
        self.has_record(Kind::Domain)
    }

    pub(crate) fn set_detail(&self, detail: impl Into<String>) {
        *self.detail.lock().unwrap_or_else(PoisonError::into_inner) = detail.into();
    }

    pub(crate) fn detail(&self) -> String {
        if let Some(reason) = &self.unseal_disabled {
            return reason.clone();
        }
        self.detail.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// Whether a node of that name is a member or admitted, as applied here. Before the first
    /// members are known here every node of the cluster may call: founding needs it, and a learner
    /// hears of the members from the leader.
    pub(crate) fn is_member_or_admitted(&self, name: &str) -> bool {
        let Some(members) = self.members() else { return !self.has_record(Kind::Members) };
        members.members.iter().any(|member| member.name == name)
            || self.admissions().admissions.iter().any(|admission| {
                admission.member.as_ref().is_some_and(|member| member.name == name)
            })
    }

    /// Checks that the caller is a member, and holds a root key that counts by the records as applied here. This node may still
    /// hold an older root key, which somebody who was removed has too.
    ///
    /// # Errors
    /// Permission denied.
    pub(crate) fn check_member(&self, name: &str, proof: Option<&PeerProof>) -> Result<(), Status> {
        // Each message of a node comes here, so the records are not read again before they change.
        let records = {
            let view = self.replica.view();
            MEMBERSHIP_RECORDS.map(|kind| view.digest(&RecordId::singleton(kind)))
        };
        let state = (self.credentials.version(), records);
        if proof.is_some_and(|proof| proof.member_in() == Some(state)) {
            return Ok(());
        }
        if !self.is_member_or_admitted(name) {
            return Err(Status::permission_denied(format!("{name} is no member of this domain")));
        }
        let epochs = self.share_epochs();
        let is_valid = |epoch| epochs.as_ref().is_none_or(|epochs| epochs.get(epoch).is_some());
        match proof {
            Some(proof) if self.credentials.accepts_in_epochs(proof, is_valid) => {
                proof.set_member_in(state);
                Ok(())
            }
            _ => Err(Status::permission_denied(format!(
                "{name} has not proved to hold a root key that counts"
            ))),
        }
    }

    /// Whether a node of that name was removed, as applied here.
    pub(crate) fn has_removed(&self, name: &str) -> bool {
        self.members().is_some_and(|members| members.former.iter().any(|former| former == name))
    }
}
