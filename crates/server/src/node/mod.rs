//! The shared state of a server process, from startup to shutdown.
//!
//! The crate root calls `Node::start` once, and all listeners and background loops share the
//! `Node`. A node *hosts* at most one *domain*: a Raft group with its records and its root key. A
//! node with an empty data directory enters a domain at init, or later through an *admission* by a
//! member. After a restart, the node hosts the stored domain, and is *sealed* (without the root
//! key) until the node opens again.
//!
//! Besides its TLS key, a node has these keys:
//!
//! - The *enrolment key* is stored in the data directory. Members encrypt new root keys to this
//!   key.
//! - The *start key* exists only in the memory of this process. The *start code* is a hash over the
//!   public start key. An operator reads the code on the machine, and so authenticates the process.
//! - With a *join token*, a file that admits a node without a person, both keys derive from the
//!   token. So operators can approve the start code in advance.

pub(crate) mod activity;
mod cause_log;
pub(crate) mod certificate_log;
pub(crate) mod counters;
pub(crate) mod domain_host;
mod end_dates;
pub(crate) mod gate;
pub(crate) mod join_token;
mod last_failure;
pub(crate) mod link_table;
mod membership_state;
pub(crate) mod pending;
pub(crate) mod refusal_log;
pub(crate) mod start_error;
mod start_keys;
pub(crate) mod throttle;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Instant;

use axum::Router;
use conclave_api::error::{RequestError, unavailable};
use conclave_crypto::self_test::SelfTestFailed;
use conclave_crypto::{HpkePrivateKey, SystemEntropy};
use conclave_kms::links::LinkQuestion;
use conclave_pki::ClusterName;
use conclave_proto::record::Member;
use conclave_proto::v1::StatusResponse;
use conclave_replica::log::DiskSpace;
use conclave_replica::{Readiness, Replica, ReplicaConfig};
use conclave_seal::{DomainId, NodeSeal, RaftId, SealId, StartKeys, StoredShare};
use conclave_transport::Certificates;
use futures::future::BoxFuture;
use parking_lot::{Mutex, RwLock};
use tracing::{error, info, warn};

use self::activity::ActivityLog;
use self::cause_log::CauseLog;
use self::certificate_log::CertificateLog;
use self::counters::{Listeners, RequestCounters};
use self::gate::RequestGate;
use self::join_token::JoinTokenFile;
use self::last_failure::LastFailure;
use self::link_table::LinkTable;
use self::membership_state::MembershipState;
use self::refusal_log::RefusalLog;
use self::start_error::StartError;
use self::throttle::Throttles;
use crate::archive_location::ArchiveLocation;
use crate::config::Config;
use crate::data_dir::DataDir;
use crate::data_dir::domain::DomainDir;
use crate::data_dir::files::create_cache_dir;
use crate::findings::{FindingKind, Findings};
use crate::hosted::HostedDomain;
use crate::hosted::region::check_region;
use crate::hosted::status_texts::{NO_QUORUM, RESTORING_KEYS, SealedReason};
use crate::peer::credentials::Credentials;
use crate::peer::dialer::Dialer;
use crate::tasks::Tasks;

/// Callbacks into the higher layers. The crate root supplies the functions, so this module imports
/// no higher layer.
#[derive(Clone, Copy)]
pub(crate) struct NodeHooks {
    /// The routes of the peer listener, with and without a domain.
    pub(crate) peer_router: fn(&Arc<Node>, Option<&Arc<HostedDomain>>) -> Router,
    /// Starts the background loops of a domain.
    pub(crate) start_reconcilers: fn(&Arc<Node>, &Arc<HostedDomain>, &Tasks),
    /// Starts requesting admission with a join token.
    pub(crate) start_joining: fn(&Arc<Node>, JoinTokenFile),
    /// Calls a linked domain, and stores the answer in the question's request.
    pub(crate) ask_link:
        for<'a> fn(&'a Node, &'a HostedDomain, Box<LinkQuestion>) -> BoxFuture<'a, ()>,
}

/// The last cluster status, with the start time of its collection.
type StatusCache = tokio::sync::Mutex<Option<(Instant, StatusResponse)>>;

/// A node and everything its listeners share.
pub(crate) struct Node {
    pub(crate) config: Config,
    /// The commit from which the program was built. Empty: not known.
    pub(crate) commit: &'static str,
    pub(crate) name: String,
    /// The region in the node's certificate. Empty: none.
    pub(crate) region: String,
    pub(crate) cluster: ClusterName,
    pub(crate) dialer: Dialer,
    pub(crate) credentials: Arc<Credentials>,
    pub(crate) enrolment: HpkePrivateKey,
    start_keys: RwLock<Arc<StartKeys>>,
    /// A member encrypts the root key to this key during admission. Each process generates a new
    /// key, so a join token that leaks later does not decrypt the root key.
    pub(crate) admission_key: HpkePrivateKey,
    pub(crate) listeners: Listeners,
    pub(crate) request_counters: RequestCounters,
    pub(crate) activity: Mutex<ActivityLog>,
    pub(crate) certificate_log: CertificateLog,
    pub(crate) refusal_log: RefusalLog,
    pub(crate) cause_log: CauseLog,
    pub(crate) gate: RequestGate,
    pub(crate) findings: Findings,
    pub(crate) tasks: Tasks,
    pub(crate) links: LinkTable,
    /// `None` without `audit.archive_to`.
    pub(crate) archive: Option<Arc<ArchiveLocation>>,
    pub(crate) status_cache: StatusCache,
    /// When a majority of the voters' clocks has last confirmed the cluster time.
    pub(crate) clocks_confirmed: Mutex<Option<Instant>>,
    /// The start of the newest shared read barrier, and whether the barrier has succeeded.
    pub(crate) last_refresh: tokio::sync::Mutex<Option<(Instant, bool)>>,
    pub(crate) last_failure: LastFailure,
    pub(crate) throttles: Throttles,
    pub(crate) membership: MembershipState,
    /// The start of this process.
    pub(crate) started: Instant,
    /// Whether k operators have approved the configured seal for this process.
    pub(crate) is_seal_approved: AtomicBool,
    /// Serializes init, admissions and membership changes.
    pub(crate) admin_lock: tokio::sync::Mutex<()>,
    pub(crate) certificates: Arc<Certificates>,
    /// The message of a failed self-test. If set, the process must accept no key.
    pub(crate) unseal_disabled: Option<String>,
    dir: DataDir,
    hosted: RwLock<Option<Arc<HostedDomain>>>,
    peer_router: RwLock<Router>,
    pub(crate) hooks: NodeHooks,
}

impl Node {
    /// Opens the data directory, and hosts the stored domain, if any.
    // Blocking: nothing serves yet, and the node cannot start without these files.
    pub(crate) async fn start(
        mut config: Config,
        commit: &'static str,
        certificates: Arc<Certificates>,
        tested: Result<(), SelfTestFailed>,
        hooks: NodeHooks,
        findings: Findings,
        tasks: Tasks,
    ) -> Result<Arc<Self>, StartError> {
        let identity = certificates.active().material.identity().clone();
        let name = identity.name().to_owned();
        let cluster = identity.cluster().clone();
        let dir = DataDir::open(&config.data_dir)?;
        create_cache_dir(&config.cache_dir.join(&name))?;
        let domain = dir.find_domain()?;
        domain.iter().try_for_each(|domain| domain.check_log())?;
        // A member ignores its join token: an attacker with a copy could impersonate the token's
        // start code.
        let token = config.join_token.as_deref().filter(|_| domain.is_none());
        let joining = token.map(|path| JoinTokenFile::read(path, &name)).transpose()?;
        let (enrolment, start_keys) = match &joining {
            Some(JoinTokenFile { token, .. }) => {
                config.domain.get_or_insert(token.domain);
                let (enrolment, start_keys) = token.keys();
                dir.put_enrolment_key(&enrolment)?;
                (enrolment, start_keys)
            }
            None => {
                let enrolment = dir.load_or_create_enrolment_key()?;
                let start_keys = StartKeys::generate(&enrolment.public(), &mut SystemEntropy);
                (enrolment, start_keys)
            }
        };
        let limits = config.limits;
        let credentials = Arc::new(Credentials::new(name.clone()));
        let archive = config.audit.archive.clone();
        let archive = archive.map(|it| Arc::new(ArchiveLocation::new(it, name.clone())));
        let node = Arc::new(Self {
            commit,
            dialer: Dialer::new(
                Arc::clone(&certificates),
                cluster.clone(),
                Arc::clone(&credentials),
            ),
            credentials,
            config,
            name,
            region: identity.region().map(ToString::to_string).unwrap_or_default(),
            cluster,
            enrolment,
            start_keys: RwLock::new(Arc::new(start_keys)),
            admission_key: HpkePrivateKey::generate(&mut SystemEntropy),
            listeners: Listeners::default(),
            request_counters: RequestCounters::default(),
            activity: Mutex::default(),
            certificate_log: CertificateLog::default(),
            refusal_log: RefusalLog::default(),
            cause_log: CauseLog::default(),
            gate: RequestGate::default(),
            links: LinkTable::default(),
            archive,
            throttles: Throttles::new(&limits),
            membership: MembershipState::default(),
            status_cache: StatusCache::default(),
            clocks_confirmed: Mutex::default(),
            last_refresh: tokio::sync::Mutex::default(),
            last_failure: LastFailure::default(),
            started: Instant::now(),
            is_seal_approved: AtomicBool::new(false),
            admin_lock: tokio::sync::Mutex::default(),
            certificates,
            unseal_disabled: tested.err().map(|failed| failed.to_string()),
            dir,
            hosted: RwLock::new(None),
            peer_router: RwLock::new(Router::new()),
            hooks,
            findings,
            tasks,
        });
        node.set_peer_router(None);
        match domain {
            // A member may unseal itself, and on a full disk, it has to release its reserve first.
            Some(domain) => {
                node.bind_to(domain.domain_id)?;
                node.host_domain(domain).await?;
                node.publish_start_code().await;
            }
            None => node.write_start_code()?,
        }
        if let Some(joining) = joining {
            (node.hooks.start_joining)(&node, joining);
        }
        Ok(node)
    }

    /// The domain this node hosts, if any.
    pub(crate) fn hosted(&self) -> Option<Arc<HostedDomain>> {
        self.hosted.read().clone()
    }

    /// The hosted domain, or an error with the next step for the operator.
    pub(crate) fn require_hosted(&self) -> Result<Arc<HostedDomain>, RequestError> {
        self.hosted().ok_or_else(|| {
            unavailable(
                "this node belongs to no domain yet. Lost its disk? Run `conclave node replace`. New node? Run `conclave node add`. New cluster? Run `conclave operator init`",
            )
        })
    }

    /// The hosted domain, for a request with a commit. A node without a quorum refuses immediately,
    /// so the client tries another node. A sealed node gives its own reason later.
    pub(crate) fn require_quorum(&self) -> Result<Arc<HostedDomain>, RequestError> {
        let hosted = self.require_hosted()?;
        if hosted.awaits_recovery_txn() {
            return Err(hosted.recovery_refusal());
        }
        if !hosted.replica.has_quorum() && hosted.is_open() {
            self.request_counters.unavailable.fetch_add(1, Ordering::Relaxed);
            return Err(unavailable(format!("{NO_QUORUM}; retry on another node")));
        }
        Ok(hosted)
    }

    /// Creates the directory of a domain during init or admission, and starts the replica. The
    /// calling node must have proved to belong to the configured domain.
    pub(crate) async fn enter_domain(
        self: &Arc<Self>,
        domain_id: [u8; 16],
        raft_id: u64,
    ) -> Result<Arc<HostedDomain>, StartError> {
        self.bind_to(domain_id)?;
        let dir = self.dir.create_domain(domain_id, raft_id, &self.name)?;
        self.host_domain(dir).await
    }

    /// Fails if the process has already hosted a different domain.
    pub(crate) fn bind_to(&self, domain_id: [u8; 16]) -> Result<(), StartError> {
        match *self.membership.bound_domain.get_or_init(|| domain_id) == domain_id {
            true => Ok(()),
            false => Err(StartError::SecondDomain),
        }
    }

    /// Stops the replica and removes the domain after an unfinished admission.
    pub(crate) async fn abandon_domain(self: &Arc<Self>) -> Result<(), StartError> {
        let hosted = self.hosted.write().take();
        self.set_peer_router(None);
        if let Some(hosted) = hosted {
            warn!(domain = %hex::encode(hosted.dir.domain_id), "giving up an unfinished admission");
            // Wipe the seal first, so a late share cannot restore the root key. Keep the
            // connections, because the current call still needs its connection.
            hosted.seal().seal_by_operator();
            self.credentials.wipe_keys();
            self.credentials.statuses.set_replica(None);
            hosted.replica.shutdown().await;
            hosted.auto_seals.stop().await;
            self.dir.remove_domain(&hosted.dir.path)?;
        }
        Ok(())
    }

    async fn host_domain(
        self: &Arc<Self>,
        dir: DomainDir,
    ) -> Result<Arc<HostedDomain>, StartError> {
        dir.check_owner(&self.name)?;
        self.membership.last_raft_id.fetch_max(dir.raft_id, Ordering::Relaxed);
        let raft = self.config.raft;
        let mut config = ReplicaConfig::new(
            &dir.path,
            self.cluster.as_ref(),
            dir.domain_id,
            dir.raft_id,
            self.name.as_str(),
        );
        config.index_dir = self.config.cache_dir.join(&self.name).join("index");
        config.snapshot_every = raft.snapshot_entries;
        config.heartbeat_ms = raft.heartbeat_ms;
        config.election_min_ms = raft.election_ms_min;
        config.election_max_ms = raft.election_ms_max;
        config.fetch_bytes_per_second = self.config.audit.fetch_bytes_per_second;
        config.starts_sealed = true;
        let replica = Replica::start(config, Arc::new(self.dialer.clone())).await?;
        let (domain, mut shares) = (DomainId(dir.domain_id), Vec::new());
        for (epoch, bytes) in dir.shares()? {
            let stored = StoredShare::parse(&bytes)?;
            stored.plan.check(domain, domain).map_err(|_| StartError::ForeignShare { epoch })?;
            shares.push(stored);
        }
        let newest = shares.last().map(|stored| stored.plan.operator.identity.domain());
        match (self.config.domain, newest) {
            // New operator shares bring a new identity key, the domain's signing key, and so a new
            // domain id. Ignore shares signed with a key from before the configured id, because an
            // attacker may have stolen the older key.
            (Some(expected), Some(found)) => {
                shares.retain(|stored| stored.plan.check(domain, expected).is_ok());
                if shares.is_empty() {
                    return Err(StartError::OtherDomain { found, expected });
                }
            }
            (Some(_), None) => {}
            (None, newest) => {
                let domain = newest.unwrap_or(domain);
                warn!(%domain, "add the domain id that `conclave operator init` printed to the configuration: the node then enters no other domain");
            }
        }
        let raft_id = RaftId(dir.raft_id);
        let seal = NodeSeal::new(domain, raft_id, self.name.clone(), shares);
        info!(%domain, %raft_id, "hosting a domain, sealed");
        let other_region = check_region(&dir, &replica.view(), (&self.name, &self.region)).err();
        if let Some(reason) = &other_region {
            error!(reason, "this node stays sealed");
            self.findings.raise(FindingKind::RegionMismatch, "", reason);
        }
        let hosted = Arc::new(HostedDomain::new(
            dir,
            (&self.config, &self.region),
            replica,
            seal,
            Arc::clone(&self.credentials),
            SealedReason::at_start(self.unseal_disabled.clone(), other_region),
        ));
        self.credentials.statuses.set_replica(Some(hosted.replica.clone()));
        *self.hosted.write() = Some(Arc::clone(&hosted));
        self.set_peer_router(Some(&hosted));
        let tasks = self.tasks.subgroup();
        (self.hooks.start_reconcilers)(self, &hosted, &tasks);
        self.tasks.once("replica", watch_replica(Arc::clone(self), Arc::clone(&hosted), tasks));
        Ok(hosted)
    }

    fn set_peer_router(self: &Arc<Self>, hosted: Option<&Arc<HostedDomain>>) {
        let router = (self.hooks.peer_router)(self, hosted);
        *self.peer_router.write() = router;
    }

    /// The current routes of the peer listener.
    pub(crate) fn peer_router(&self) -> Router {
        self.peer_router.read().clone()
    }

    /// The seal that encrypts this node's share on disk. A member keeps its seal until k operators
    /// approve the configured seal.
    pub(crate) fn approved_seal(&self, hosted: &HostedDomain) -> SealId {
        let in_use = hosted.seal().seal_in_use();
        let is_approved = self.is_seal_approved.load(Ordering::Relaxed);
        in_use.filter(|_| !is_approved).unwrap_or_else(|| self.config.seal.id.clone())
    }

    /// Why this node cannot serve clients. `None` if the node is ready.
    pub(crate) fn not_ready_reason(&self) -> Option<String> {
        let Some(hosted) = self.hosted() else {
            return Some("not a member of any domain".to_owned());
        };
        if let Some(reason) = self.gate.leaving_reason() {
            return Some(reason.to_owned());
        }
        let readiness = hosted.replica.readiness();
        if !hosted.is_open() && readiness != Readiness::Fenced {
            return Some(format!("{}: {}", hosted.state().as_str(), hosted.detail()));
        }
        if readiness != Readiness::Ready {
            return Some(readiness.to_string());
        }
        if hosted.replica.status().disk_space == DiskSpace::Exhausted {
            return Some("the disk is full".to_owned());
        }
        if hosted.is_restoring_keys() {
            return Some(RESTORING_KEYS.to_owned());
        }
        (!hosted.replica.has_quorum()).then(|| NO_QUORUM.to_owned())
    }

    /// The entry of this node in the members record.
    pub(crate) fn member_record(&self, raft_id: u64) -> Member {
        Member {
            raft_id,
            name: self.name.clone(),
            peer: self.config.peer.advertise.clone(),
            api: self.config.api.advertise.clone(),
            region: self.region.clone(),
            zone: self.config.zone.clone(),
            enrolment_key: self.enrolment.public().as_bytes().to_vec(),
            ..Member::default()
        }
    }

    /// Shuts down the replica, then the HSM session. Returns false if a call to the HSM still
    /// hangs.
    pub(crate) async fn shutdown(&self) -> bool {
        let hosted = self.hosted.write().take();
        let mut hsm_stopped = true;
        if let Some(hosted) = hosted {
            hosted.wipe();
            self.credentials.statuses.set_replica(None);
            hosted.replica.shutdown().await;
            hsm_stopped = hosted.auto_seals.stop().await;
        }
        info!(requests = self.listeners.api.requests_read.load(Ordering::Relaxed), "stopped");
        hsm_stopped
    }
}

/// Cancels the domain's `tasks` after the replica's end. Ends the process if the replica has stopped
/// by itself, for example after a disk error: a node with a failed replica must not keep serving.
async fn watch_replica(node: Arc<Node>, hosted: Arc<HostedDomain>, tasks: Tasks) {
    let reason = hosted.replica.stopped().await;
    if node.hosted().is_some_and(|current| Arc::ptr_eq(&current, &hosted)) {
        node.tasks.stop_node(format!("the replica stopped: {reason}"));
    }
    tasks.cancel();
}
