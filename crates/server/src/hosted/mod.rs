//! The domain hosted by a node: the replica, the seal, and the keyring while the node is open.
//!
//! The methods of [`HostedDomain`] continue in `keys` (root keys and the keyring) and in `records`
//! (reads of public records).

pub(crate) mod audit_log;
pub(crate) mod dealing_inputs;
pub(crate) mod hsm_token;
mod keys;
mod progress;
pub(crate) mod records;
pub(crate) mod status_texts;

use std::sync::{Arc, Mutex, MutexGuard, PoisonError, RwLock};

use conclave_crypto::{Key, SystemEntropy};
use conclave_kms::{Cache, DomainInfo};
use conclave_replica::Replica;
use conclave_seal::exchange::Giver;
use conclave_seal::{DomainId, Keyring, NodeSeal, RaftId, SealState};
use tokio::sync::{Notify, Semaphore, watch};

use self::hsm_token::HsmToken;
use self::progress::ReencryptionProgress;
use crate::config::Config;
use crate::data_dir::domain::DomainDir;
use crate::peer::credentials::Credentials;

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

    /// Whether this node is open, now and later.
    pub(crate) fn watch_open(&self) -> watch::Receiver<bool> {
        self.opened.subscribe()
    }

    /// Waits until this node is open.
    pub(crate) async fn wait_until_open(&self) {
        // The sender lives as long as `self`.
        let _ = self.watch_open().wait_for(|is_open| *is_open).await;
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
}
