//! A Conclave node: the I/O shell around the pure crates `kms`, `seal` and `store`.
//!
//! A node hosts one *domain*: a Raft group with its replicated records and its audit log. The
//! domain's *root key* protects all other keys, and each member stores only a Shamir share of the
//! root key. A node starts *sealed*, without keys. The node is *open* once it has reconstructed the
//! root key and decrypted the *keyring*, the other keys of the domain. Only an open node serves.
//!
//! `conclave server` calls [`run`]. To follow a request such as Encrypt, read `rpc/key_service.rs`,
//! `execute/request.rs` and `execute/commit.rs`.
//!
//! Each module imports only modules further down in this table:
//!
//! | module | job |
//! |---|---|
//! | `rpc`, `monitoring` | the gRPC API, the AWS API, the peer services, health and metrics |
//! | `reconcile`, `next_start`, `neighbour_watch`, `settings_watch`, `config_check` | background loops; `conclave server --check` |
//! | `certificates` | revocation outside KMS decisions; the inventory of certificates |
//! | `issuers` | fetching the keys of followed issuers |
//! | `links` | the calls between linked domains |
//! | `backup` | the data of backups, and the backup job |
//! | `standby` | the fence that keeps an old group from serving after a promotion |
//! | `drill` | rehearsed faults |
//! | `membership` | init, adding and removing nodes, replacing operator shares |
//! | `audit` | reading, shipping and archiving the audit log |
//! | `audit_history` | the rules for a node without the older audit history |
//! | `admin` | audited procedures, dealing root keys, draining |
//! | `unseal` | from the stored share to an open node |
//! | `execute`, `status` | committing requests and system events; the cluster status |
//! | `disk_space` | what continues on full disks, and the findings about them |
//! | `node` | the state of the process |
//! | `hosted` | the state of the domain: replica, seal and keyring |
//! | [`recovery`] | offline recovery from a single disk |
//! | `logging`, `process_limits` | the log; the limits and signals of the process |
//! | `peer`, `data_dir`, `config`, `memory`, `issuer_table`, `account_table`, `key_store_table`, `archive_location`, `mount_guard` | the foundations |
//! | `tasks`, `findings` | starting background loops; the problems that a node reports |

mod account_table;
mod admin;
mod archive_location;
mod audit;
mod audit_history;
mod backup;
mod certificates;
mod config;
mod config_check;
mod data_dir;
mod disk_space;
mod drill;
mod erasure;
mod execute;
mod findings;
#[doc(hidden)]
pub mod fuzzing;
mod hosted;
mod issuer_table;
mod issuers;
mod key_journal;
mod key_store_table;
mod links;
mod logging;
mod membership;
mod memory;
mod monitoring;
mod mount_guard;
mod name_watch;
mod neighbour_watch;
mod next_start;
mod node;
mod peer;
mod process_limits;
mod reconcile;
pub mod recovery;
mod rpc;
mod settings_watch;
mod standby;
mod status;
mod tasks;
mod unsaved_changes;
mod unseal;

use std::net::SocketAddr;
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use conclave_api::xks::xks_router;
use conclave_crypto::self_test::{self, KnownAnswer, known_answers};
use conclave_neighbour::Neighbour;
use conclave_neighbour::stderr::flush_before_exit;
use conclave_platform::signals::Hangups;
use conclave_transport::{
    API_PROFILE, Listener, PEER_PROFILE, Quota, SIGV4_PROFILE, reserve_descriptors,
};
use rustix::process::{Signal, getpid, kill_process};
use tokio::net::TcpListener;
use tokio::runtime::Builder;
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::{Mutex, mpsc, watch};
use tracing::{error, info, warn};

use crate::admin::drain::drain_for_shutdown;
use crate::certificates::inventory::keep_inventory;
use crate::certificates::refusal_audit::audit_refusals;
use crate::config_check::load_certificates;
use crate::drill::target::{follow_drills, stay_down_for_drill};
use crate::findings::{FindingKind, Findings};
use crate::links::question::ask_link;
use crate::logging::start_logging;
use crate::membership::join::start_joining;
use crate::memory::{protect_memory, warn_of_unlocked_secrets};
use crate::monitoring::probe::{ProbeListener, serve_probes, serve_probes_during};
use crate::monitoring::routes::probe_router;
use crate::name_watch::watch_names;
use crate::neighbour_watch::watch_neighbours;
use crate::next_start::watch_start_files;
use crate::node::{Node, NodeHooks};
use crate::process_limits::{catch_signals, watch_limits};
use crate::reconcile::start_reconcilers;
use crate::reconcile::throttle_audit::{SUMMARY_INTERVAL, audit_throttling};
use crate::rpc::api_listener::ApiApp;
use crate::rpc::key_service::NodeService;
use crate::rpc::peer_listener::{PeerApp, peer_router};
use crate::rpc::session_routes::sigv4_routes;
use crate::rpc::signed_listener::SignedApp;
use crate::rpc::xks_certificate::watch_xks_certificate;
use crate::settings_watch::watch_settings;
use crate::tasks::{Tasks, log_panics};

pub use config::{Config, ConfigError, LogFormat, Warnings, read_key_stores_file};
pub use config_check::{
    CheckedConfig, check_config, has_share_under_key_file, has_usable_certificate,
};
pub use data_dir::error::DataDirError;
pub use node::start_error::StartError;

/// Runs a node on its own runtime until SIGTERM or SIGINT. The first signal drains the node before
/// the shutdown. A second signal stops the node immediately. The node reports `commit` as the
/// origin of its program; empty means unknown.
///
/// # Errors
/// If the configuration, the certificates, the data directory or a port is unusable. No port is
/// bound before the whole configuration is checked.
pub fn run(path: &Path, commit: &'static str) -> Result<(), StartError> {
    run_with_self_tests(path, commit, &known_answers())
}

/// Like [`run`], with the key stores of the file `key_stores` in place of the node's own. The node of
/// a restore drill has a generated configuration.
///
/// # Errors
/// See [`run`].
pub fn run_with_key_stores(
    path: &Path,
    commit: &'static str,
    key_stores: &Path,
) -> Result<(), StartError> {
    let mut config = Config::load(path)?;
    config.key_stores = read_key_stores_file(key_stores)?;
    run_loaded(config, path, commit, &known_answers())
}

/// Like [`run`], with the given self-tests. Lets tests inject a failing self-test.
///
/// # Errors
/// See [`run`]. A failed self-test is not an error: the node runs and stays sealed.
#[doc(hidden)]
pub fn run_with_self_tests(
    path: &Path,
    commit: &'static str,
    self_tests: &[KnownAnswer],
) -> Result<(), StartError> {
    run_loaded(Config::load(path)?, path, commit, self_tests)
}

fn run_loaded(
    config: Config,
    path: &Path,
    commit: &'static str,
    self_tests: &[KnownAnswer],
) -> Result<(), StartError> {
    let threads = config.worker_threads;
    let mut runtime = match threads {
        1 => Builder::new_current_thread(),
        _ => Builder::new_multi_thread(),
    };
    let runtime = runtime.worker_threads(threads).enable_all().build();
    let runtime = runtime.map_err(|source| StartError::Threads { threads, source })?;
    let serving = AssertUnwindSafe(|| runtime.block_on(serve(config, path, commit, self_tests)));
    let ended = catch_unwind(serving);
    flush_before_exit();
    ended.unwrap_or_else(|panic| resume_unwind(panic))
}

async fn notify_systemd() {
    let systemd = Neighbour::new("the socket in NOTIFY_SOCKET");
    let sent = systemd.call(|| sd_notify::notify(&[sd_notify::NotifyState::Ready])).await;
    if let Err(error) = sent.map_err(std::io::Error::from).flatten() {
        warn!(%error, "cannot tell systemd that the node has started; check NOTIFY_SOCKET");
    }
}

async fn serve(
    config: Config,
    path: &Path,
    commit: &'static str,
    self_tests: &[KnownAnswer],
) -> Result<(), StartError> {
    catch_signals().map_err(StartError::Signals)?;
    start_logging(&config);
    log_panics();
    protect_memory(config.secret_pages);
    let tested = self_test::check(self_tests);
    if let Err(failed) = &tested {
        error!(%failed, "this node stays sealed");
    }
    // Blocking: nothing serves yet, and the node cannot start without these files.
    let certificates = Arc::new(load_certificates(&config)?);
    stay_down_for_drill(&certificates).await;
    let api_listener = bind(config.api.listen)?;
    let peer_listener = bind(config.peer.listen)?;
    let sigv4_listener = config.sigv4.map(bind).transpose()?;
    let xks_listener = config.xks.as_ref().map(|xks| bind(xks.listen)).transpose()?;
    let balancers = &config.balancer.proxy_protocol_from;
    let probe_listener = match config.probe {
        Some(probe) => Some((ProbeListener::new(bind(probe.listen)?, balancers), probe.metrics)),
        None => None,
    };
    let mut terminate = signal(SignalKind::terminate()).map_err(StartError::Signals)?;
    let mut interrupt = signal(SignalKind::interrupt()).map_err(StartError::Signals)?;

    let hangup = Hangups::catch().map_err(StartError::Signals)?;
    let listeners = 2 + sigv4_listener.iter().chain(&xks_listener).count() as u64;
    let quota = Quota {
        connections: reserve_descriptors(config.limits.connections, listeners),
        per_source: config.limits.connections_per_address,
    };

    let hooks = NodeHooks { peer_router, start_reconcilers, start_joining, ask_link };
    let (stop, stopped) = watch::channel(false);
    let (failed, mut failure) = mpsc::channel(1);
    let findings = Findings::default();
    let tasks = Tasks::new(findings.clone(), failed);
    watch_limits(&tasks, &findings);
    if quota.connections < config.limits.connections {
        let detail =
            format!("the file descriptors allow only {}; raise LimitNOFILE", quota.connections);
        findings.raise(FindingKind::SettingIgnored, "limits.connections", detail);
    }
    let start = Node::start(config, commit, certificates, tested, hooks, findings, tasks.clone());
    let probes = probe_listener.as_ref().map(|(listener, _)| Arc::clone(listener));
    let node = serve_probes_during(probes, start).await?;
    let certificates = &node.certificates;
    info!(name = node.name, version = env!("CARGO_PKG_VERSION"), commit, api = %node.config.api.listen, peer = %node.config.peer.listen, "serving");
    // Blocking: nothing serves yet, and the configuration has just been read.
    start_node_tasks(&node, path, hangup);
    if let Some((listener, metrics)) = probe_listener {
        let router = probe_router(Arc::clone(&node), metrics);
        tasks.keep_running("probe listener", (listener, router), serve_probes);
    }
    let proxies = &node.config.balancer.proxy_protocol_from;
    let api = Listener {
        profile: API_PROFILE,
        quota,
        proxies: Some(proxies.clone()),
        tls: certificates.watch(),
        app: Arc::new(ApiApp::new(&node)),
        counters: Arc::clone(&node.listeners.api),
    };
    let peers = Listener {
        profile: PEER_PROFILE,
        quota,
        proxies: None,
        tls: certificates.watch(),
        app: Arc::new(PeerApp(Arc::clone(&node))),
        counters: Arc::clone(&node.listeners.peer),
    };
    let service = NodeService::new(&node);
    let serve_signed = |name, socket, router, certificate, counters| {
        let settings = Listener {
            profile: SIGV4_PROFILE,
            quota,
            proxies: Some(proxies.clone()),
            tls: certificates.watch(),
            app: Arc::new(SignedApp { router, node: Arc::clone(&node), certificate }),
            counters: Arc::clone(counters),
        };
        tasks.listen(name, conclave_transport::serve(socket, settings, stopped.clone()))
    };
    let sigv4 = sigv4_listener.map(|socket| {
        let router = sigv4_routes(&node, Arc::clone(&service));
        serve_signed("SigV4 listener", socket, router, None, &node.listeners.sigv4)
    });
    let xks = match xks_listener {
        Some(socket) => {
            let certificate = Some(watch_xks_certificate(&node).await);
            let router = xks_router(service);
            Some(serve_signed("XKS listener", socket, router, certificate, &node.listeners.xks))
        }
        None => None,
    };
    let api =
        tasks.listen("API listener", conclave_transport::serve(api_listener, api, stopped.clone()));
    let peers =
        tasks.listen("peer listener", conclave_transport::serve(peer_listener, peers, stopped));
    // A sealed node counts as started, because people unseal the node after `systemctl start`.
    tokio::spawn(notify_systemd());
    let ended = tokio::select! {
        _ = terminate.recv() => Ok(()),
        _ = interrupt.recv() => Ok(()),
        Some(reason) = failure.recv() => Err(StartError::Stopped { reason }),
    };
    info!("stopping");
    if ended.is_ok() {
        tokio::select! {
            () = drain_for_shutdown(&node) => {}
            _ = terminate.recv() => info!("second signal: stopping without a drain"),
            _ = interrupt.recv() => info!("second signal: stopping without a drain"),
        }
    }
    tasks.cancel();
    stop.send_replace(true);
    let hsm_stopped = node.shutdown().await;
    futures::future::join_all(sigv4.into_iter().chain(xks).chain([api])).await;
    // Other nodes never close their streams to this node, so wait only briefly for responses in
    // flight.
    let _ = tokio::time::timeout(LAST_RESPONSES_TIMEOUT, peers).await;
    if !hsm_stopped {
        kill_own_process();
    }
    ended
}

/// Starts the loops that run with and without a domain.
fn start_node_tasks(node: &Arc<Node>, config_path: &Path, hangup: Hangups) {
    let tasks = &node.tasks;
    let reloader = (Arc::clone(&node.certificates), Arc::new(Mutex::new(hangup)));
    tasks.keep_running("TLS reload", reloader, |(certificates, hangup)| async move {
        certificates.run_reloader(&mut *hangup.lock().await).await;
    });
    let throttling = (Arc::clone(node), Arc::default());
    tasks.every("audit of throttling", SUMMARY_INTERVAL, throttling, audit_throttling);
    tasks.keep_running("audit of refused certificates", Arc::clone(node), audit_refusals);
    tasks.keep_running("certificate inventory", Arc::clone(node), keep_inventory);
    tasks.keep_running("locked memory", node.findings.clone(), warn_of_unlocked_secrets);
    tasks.keep_running("lookups of names", Arc::clone(node), watch_names);
    tasks.keep_running("neighbours", node.findings.clone(), watch_neighbours);
    follow_drills(node, config_path);
    watch_start_files(node, config_path);
    watch_settings(node);
}

/// How long other nodes may take to read their last responses.
const LAST_RESPONSES_TIMEOUT: Duration = Duration::from_millis(100);

/// Ends the process without running the destructors of libraries. The PKCS#11 module has a hanging
/// call, and its destructor could deadlock. The node's own resources are already closed.
fn kill_own_process() -> ! {
    warn!("the HSM does not answer; ending without it, by SIGKILL");
    flush_before_exit();
    let _ = kill_process(getpid(), Signal::KILL);
    // The kernel drops the signal for the first process of a container.
    std::process::abort();
}

fn bind(address: SocketAddr) -> Result<TcpListener, StartError> {
    conclave_transport::bind(address).map_err(|source| StartError::Bind { address, source })
}
