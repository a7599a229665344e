//! The domain hosted by a node: the replica, the seal, and the keyring while the node is open.
//!
//! A *domain* is a Raft group with its records, its audit log and its root key. `Node` creates a
//! [`HostedDomain`] at startup, init or admission. The *seal* is the state machine for this node's
//! Shamir share of the root key: the node is *sealed* at first, *share-ready* with its own share
//! decrypted, and *open* once the reconstructed root key has decrypted the *keyring*, the other
//! keys of the domain.
//!
//! The methods of [`HostedDomain`] continue in `keys` (root keys and the keyring), `records` (reads
//! of public records), `drills`, `key_stores`, `kms_seal`, `region` and `restart_readiness`.

pub(crate) mod auto_seal;
pub(crate) mod dealing_inputs;
pub(crate) mod drills;
pub(crate) mod hsm_token;
mod key_stores;
mod keys;
mod kms_seal;
mod progress;
pub(crate) mod records;
mod recovery;
pub(crate) mod region;
pub(crate) mod restart_readiness;
pub(crate) mod share_check;
mod standby;
pub(crate) mod status_texts;

use std::sync::atomic::{AtomicBool, AtomicU64};
use std::sync::{Arc, OnceLock};
use std::time::Instant;

use conclave_audit::index::Index;
use conclave_crypto::{Key, SystemEntropy};
use conclave_kms::{Cache, DomainInfo};
use conclave_proto::v1::SealedCause;
use conclave_replica::{Readiness, Replica, WorkTracker};
use conclave_seal::exchange::ShareReleaser;
use conclave_seal::{DomainId, Keyring, NodeSeal, RaftId, SealState};
use conclave_store::BlobDigest;
use parking_lot::{Mutex, MutexGuard, RwLock};
use tokio::sync::{Notify, Semaphore, watch};

use self::auto_seal::AutoSeals;
use self::progress::{ReencryptionProgress, ShippingFailures};
use self::status_texts::SealedReason;
use crate::account_table::AccountTable;
use crate::config::Config;
use crate::data_dir::domain::DomainDir;
use crate::issuer_table::IssuerTable;
use crate::key_journal::JournalProgress;
use crate::key_store_table::KeyStoreTable;
use crate::peer::credentials::Credentials;

/// How many audit entries may wait for the node to open. Further events appear only in the node's
/// log.
pub(crate) const DEFERRED_EVENTS_MAX: usize = 1_000;

/// The state of the domain on this node.
pub(crate) struct HostedDomain {
    pub(crate) dir: DomainDir,
    pub(crate) name: String,
    /// The region in the node's certificate. Empty: none.
    pub(crate) region: String,
    /// The last result of [`Self::other_region`], after the digest of its members record.
    other_region: RwLock<(Option<BlobDigest>, Option<Arc<str>>)>,
    /// Whether this node has seen the end of its recovery.
    has_recovered: AtomicBool,
    /// The quota of keys in the domain, enforced when this node creates a key.
    pub(crate) keys_max: u32,
    pub(crate) replica: Replica,
    pub(crate) auto_seals: AutoSeals,
    pub(crate) cache: Cache,
    /// The decisions on their way into the Raft log. A sweep waits for the older ones.
    pub(crate) proposals: WorkTracker,
    /// Likewise, the running backup and the running save of the key journal.
    pub(crate) repository_writes: WorkTracker,
    /// When the members were last asked for their retention, and the longest one in milliseconds.
    pub(crate) asked_retention: Mutex<Option<(Instant, u64)>>,
    pub(crate) issuers: IssuerTable,
    pub(crate) journal: JournalProgress,
    pub(crate) accounts: AccountTable,
    pub(crate) key_stores: KeyStoreTable,
    pub(crate) shipping_failures: ShippingFailures,
    /// The audit archive waits for a backup from this log index on, or 0.
    pub(crate) backup_wanted_from: AtomicU64,
    /// Whether the audit archive keeps the log within a window for which the disk has room.
    pub(crate) is_log_bounded: AtomicBool,
    /// The search index of the audit log. Holds only ciphertext and times.
    pub(crate) audit_index: Index,
    /// The audit entries that searches have read.
    pub(crate) scanned_entries: AtomicU64,
    /// Wakes the share reconciler after a change of a share, a root key or a share epoch.
    pub(crate) shares_changed: Arc<Notify>,
    /// Counted only on the leader.
    pub(crate) reencryption: ReencryptionProgress,
    /// Checks the requests of other members for this node's share.
    pub(crate) releaser: ShareReleaser,
    seal: Mutex<NodeSeal>,
    keyring: RwLock<Option<Keyring>>,
    info: RwLock<Option<Arc<DomainInfo>>>,
    /// Why the node is not open, for `conclave status`.
    reason: Mutex<SealedReason>,
    /// A permit for each deferred audit entry.
    pub(crate) deferred_events: Arc<Semaphore>,
    /// Serializes two writers: the switch to a new disk key (the MAC key of the log and the
    /// snapshots), and the storing of a share file, which contains the disk key in use.
    pub(crate) changing_disk_key: tokio::sync::Mutex<()>,
    /// Wakes `unseal::open::run_opener` after a new root key.
    pub(crate) root_received: Notify,
    opened: watch::Sender<bool>,
    pub(crate) credentials: Arc<Credentials>,
    unseal_disabled: Option<SealedReason>,
    known_id: DomainId,
    /// The result of [`Self::recovery_ms`], once the result cannot change any more.
    final_recovery_ms: OnceLock<u64>,
}

impl HostedDomain {
    pub(crate) fn new(
        dir: DomainDir,
        (config, region): (&Config, &str),
        replica: Replica,
        seal: NodeSeal,
        credentials: Arc<Credentials>,
        unseal_disabled: Option<SealedReason>,
    ) -> Self {
        let (domain, me) = (DomainId(dir.domain_id), RaftId(dir.raft_id));
        let releaser = ShareReleaser::new(domain, me, Key::generate(&mut SystemEntropy));
        Self {
            dir,
            name: credentials.name().to_owned(),
            region: region.to_owned(),
            other_region: RwLock::default(),
            has_recovered: AtomicBool::new(false),
            keys_max: config.limits.keys,
            replica,
            auto_seals: AutoSeals::start(config, domain, me, credentials.name()),
            cache: Cache::default(),
            proposals: WorkTracker::default(),
            repository_writes: WorkTracker::default(),
            asked_retention: Mutex::default(),
            issuers: IssuerTable::default(),
            journal: JournalProgress::default(),
            accounts: AccountTable::default(),
            key_stores: KeyStoreTable::new(config, credentials.name()),
            shipping_failures: ShippingFailures::default(),
            backup_wanted_from: AtomicU64::new(0),
            is_log_bounded: AtomicBool::new(false),
            audit_index: Index::default(),
            scanned_entries: AtomicU64::new(0),
            shares_changed: Arc::default(),
            reencryption: ReencryptionProgress::default(),
            releaser,
            seal: Mutex::new(seal),
            keyring: RwLock::new(None),
            info: RwLock::new(None),
            reason: Mutex::default(),
            deferred_events: Arc::new(Semaphore::new(DEFERRED_EVENTS_MAX)),
            changing_disk_key: tokio::sync::Mutex::default(),
            root_received: Notify::new(),
            opened: watch::Sender::new(false),
            credentials,
            unseal_disabled,
            known_id: config.domain.unwrap_or(domain),
            final_recovery_ms: OnceLock::new(),
        }
    }

    /// The domain id for recognizing open nodes, from the configuration if set. A domain id is a
    /// hash of the domain's signing key, and new operator shares replace the key. So this id may be
    /// newer than [`Self::domain_id`].
    pub(crate) fn known_id(&self) -> DomainId {
        self.known_id
    }

    /// The permanent domain id. The data directory, the records and calls between nodes are bound
    /// to this id.
    pub(crate) fn domain_id(&self) -> DomainId {
        DomainId(self.dir.domain_id)
    }

    pub(crate) fn raft_id(&self) -> RaftId {
        RaftId(self.dir.raft_id)
    }

    /// Locks the seal: the state machine for the node's share and the reconstruction of the root
    /// key.
    pub(crate) fn seal(&self) -> MutexGuard<'_, NodeSeal> {
        self.seal.lock()
    }

    /// Sealed, share-ready or open. The node counts as open only after the keyring is installed.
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
        self.keyring.read().is_some()
    }

    /// Why the node must stay sealed: a failed self-test, or a certificate of another region. Check
    /// this before unwrapping a share or accepting a key.
    pub(crate) fn unseal_disabled(&self) -> Option<&str> {
        self.unseal_disabled.as_ref().map(|reason| reason.text.as_str())
    }

    /// Subscribes to changes of [`Self::is_open`].
    pub(crate) fn watch_open(&self) -> watch::Receiver<bool> {
        self.opened.subscribe()
    }

    pub(crate) async fn wait_until_open(&self) {
        // The sender lives as long as `self`.
        let _ = self.watch_open().wait_for(|is_open| *is_open).await;
    }

    /// Records an obstacle that the state of the shares does not show.
    pub(crate) fn set_obstacle(&self, cause: SealedCause, text: impl Into<String>) {
        *self.lock_reason() = SealedReason { cause, text: text.into() };
    }

    /// Records the progress of the opening, in place of any obstacle.
    pub(crate) fn set_detail(&self, text: impl Into<String>) {
        self.set_obstacle(SealedCause::Unspecified, text);
    }

    pub(crate) fn detail(&self) -> String {
        self.reason().text
    }

    /// The recorded obstacle. `Unspecified`: none.
    pub(crate) fn obstacle(&self) -> SealedCause {
        self.reason().cause
    }

    /// The cause for the status. Locks the seal.
    pub(crate) fn sealed_cause(&self) -> SealedCause {
        match self.obstacle() {
            _ if self.is_open() => SealedCause::Unspecified,
            _ if self.replica.readiness() == Readiness::Fenced && self.holds_root() => {
                SealedCause::Fenced
            }
            SealedCause::Unspecified if self.is_recovery_pending() => SealedCause::RecoveryPending,
            SealedCause::Unspecified => self.seal().sealed_cause(),
            obstacle => obstacle,
        }
    }

    fn reason(&self) -> SealedReason {
        self.unseal_disabled.clone().unwrap_or_else(|| self.lock_reason().clone())
    }

    fn lock_reason(&self) -> MutexGuard<'_, SealedReason> {
        self.reason.lock()
    }
}
