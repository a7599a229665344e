//! Opens the files of a replica, starts Raft, and spawns the background tasks.

use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::{Duration, Instant};

use conclave_crypto::{Entropy, SystemEntropy};
use futures::FutureExt;
use futures::future::BoxFuture;
use openraft::storage::RaftLogStorage;
use tokio::sync::{Mutex, Notify, RwLock, mpsc, watch};

use super::unapplied::find_placements;
use super::{Replica, Tasks};
use crate::audit_log::BoundaryFile;
use crate::clock::ClusterClock;
use crate::config::{ConfigError, ReplicaConfig};
use crate::core::Core;
use crate::counters::Counters;
use crate::disk::{DiskMac, FileError, OnFile, REMEDY, Reserve, create_dir};
use crate::early_commit::commit_early;
use crate::election::{run_election_timer, watch_leaders};
use crate::history::{fetch_history, keep_history_verified};
use crate::leader::{run_periodic_tasks, send_heartbeats};
use crate::liveness::{LeaderMonitor, QuorumMonitor};
use crate::log::{LogOwner, LogStore, lock_log_dir};
use crate::network::{DomainIdentity, NetworkFactory, PeerDialer, Peers};
use crate::proposer::Proposer;
use crate::raft_adapter::StateMachineAdapter;
use crate::readiness::ReadinessTracker;
use crate::rollback::{DiskPosition, RollbackDetector};
use crate::snapshot::{SnapshotError, SnapshotStore};
use crate::space::{adjust_reserve, keep_reserve};
use crate::startup_check::{hash_checkpoints, run_startup_checks};
use crate::state_machine::{AppliedState, ApplyError, BlobIndex, ProposerEvent, RestoredState};
use crate::tasks::{spawn_job, spawn_loop, stop_for_bug};

impl Replica {
    /// Opens the data directory and starts Raft. The applied state is rebuilt from the last
    /// snapshot and the log, so a long log slows the start.
    pub fn start(
        config: ReplicaConfig,
        dialer: Arc<dyn PeerDialer>,
    ) -> BoxFuture<'static, Result<Self, StartError>> {
        Self::open_and_spawn(config, dialer).boxed()
    }

    async fn open_and_spawn(
        config: ReplicaConfig,
        dialer: Arc<dyn PeerDialer>,
    ) -> Result<Self, StartError> {
        let raft_config = Arc::new(config.raft_config()?);
        create_dir(&config.data_dir).on(&config.data_dir)?;
        let clock = Arc::new(ClusterClock::new(config.wall_clock.clone()));
        clock.set_open(!config.starts_sealed);
        let counters = Arc::new(Counters::default());
        let (events, event_receiver) = mpsc::unbounded_channel();
        // A sealed node lacks the root key, and so cannot decrypt the MAC key of its files yet.
        let mac = match config.starts_sealed {
            true => DiskMac::pending(),
            false => DiskMac::disabled(),
        };
        let mac = Arc::new(mac);

        let opening = {
            let (config, clock, counters) = (config.clone(), clock.clone(), counters.clone());
            let mac = mac.clone();
            tokio::task::spawn_blocking(move || open(&config, &mac, events, clock, counters))
        };
        let (applied, snapshots, mut log, reserve) =
            opening.await.map_err(|error| StartError::Raft(error.to_string()))??;
        let snapshot_end = applied.read(|content| content.last_applied);
        log.check_snapshot(snapshot_end).await.on(&config.data_dir)?;
        // A crash after the install of a snapshot can leave a log that ends before the snapshot.
        // openraft closes this gap itself, unless the last entry has a higher term.
        let log_end = log.log_state().on(&config.data_dir)?.last_log_id;
        if let (Some(last), Some(end)) = (log_end, snapshot_end)
            && last.index < end.index
            && last > end
        {
            log.purge(end).await.on(&config.data_dir)?;
        }

        let peers = Arc::new(Peers::new(&config, dialer));
        // A random id for this run of the process. Peers compare this node's disk position (vote
        // and log end) with the positions of earlier runs, to detect a rollback of the disk.
        let mut boot_id = [0; 8];
        SystemEntropy.fill(&mut boot_id);
        let boot_id = u64::from_be_bytes(boot_id);
        let disk_position = log.disk_position();
        let position = disk_position.get();
        let last_log_index =
            log.log_state().on(&config.data_dir)?.last_log_id.map_or(0, |last| last.index);
        let rollback =
            Arc::new(RollbackDetector::open(&config.data_dir, boot_id, disk_position, mac.clone()));
        let readiness = Arc::new(ReadinessTracker::new(config.starts_sealed, config.fence_timeout));
        let network = NetworkFactory {
            peers: peers.clone(),
            clock: clock.clone(),
            rollback: rollback.clone(),
            readiness: readiness.clone(),
        };
        let machine = StateMachineAdapter {
            applied: applied.clone(),
            snapshots: snapshots.clone(),
            counters: counters.clone(),
            readiness: readiness.clone(),
        };
        let log_end = log.log_end();
        let disk_space = log.disk_space();
        let weak_log = log.downgrade();
        let log_backlog = log.backlog();
        let log_space = log.space();
        let log_panic = log.thread_panic();
        let (log_tail, log_reader) = (log.tail(), log.clone());
        let raft = openraft::Raft::new(config.raft_id, raft_config, network, log, machine).await;
        let raft = raft.map_err(|fatal| StartError::Raft(fatal.to_string()))?;
        let next = applied.read(|content| content.last_applied).map_or(0, |last| last.index + 1);
        let placements = find_placements(log_reader, next).await.on(&config.data_dir)?;
        let shortest = Duration::from_millis(config.election_min_ms);
        let longest = Duration::from_millis(config.election_max_ms);
        let leader_monitor = LeaderMonitor::new(shortest, longest, Instant::now());
        let core = Arc::new(Core {
            identity: DomainIdentity::new(&config.cluster, config.domain_id),
            config,
            raft,
            applied,
            snapshots,
            disk_space,
            log_space,
            reserve,
            audit_bytes_per_day: parking_lot::Mutex::default(),
            log_backlog,
            log: weak_log,
            sweep_lock: Mutex::new(None),
            mac,
            log_end,
            log_tail,
            clock,
            leader_monitor,
            quorum: QuorumMonitor::new(2 * longest),
            yield_leadership: AtomicBool::new(false),
            is_shutting_down: AtomicBool::new(false),
            peers,
            counters,
            rollback,
            readiness,
            resume: parking_lot::Mutex::default(),
            gate: Arc::new(RwLock::new(())),
            membership_lock: Arc::new(Mutex::new(())),
            is_receiving_snapshot: AtomicBool::new(false),
            is_history_wanted: AtomicBool::new(false),
            fetch_failure: parking_lot::Mutex::default(),
            saved_boundaries: parking_lot::Mutex::default(),
            outlines_outdated: Notify::new(),
            merger: parking_lot::Mutex::default(),
        });
        // Not earlier: until the end of the replay, the newest audit entries seem to be free space.
        adjust_reserve(&core).await;
        spawn_job(&core, "the watch of the log", stop_after_panic(core.clone(), log_panic));
        let (proposer, tasks) = Self::spawn_tasks(&core, event_receiver, position, last_log_index);
        let tasks = Arc::new(parking_lot::Mutex::new(Some(tasks)));
        Ok(Self { core, proposer, tasks, unapplied_placements: placements.into() })
    }

    fn spawn_tasks(
        core: &Arc<Core>,
        event_receiver: mpsc::UnboundedReceiver<ProposerEvent>,
        position: DiskPosition,
        last_log_index: u64,
    ) -> (Proposer, Tasks) {
        // The proposer recognizes the registration of its own client session by this nonce.
        let mut nonce = [0; 16];
        SystemEntropy.fill(&mut nonce);
        let (proposer, proposing) = Proposer::start(core.clone(), event_receiver, nonce);
        let raft_tasks = vec![
            proposing,
            spawn_loop(core, "the watch of the disk", keep_reserve(core.clone())),
            spawn_loop(core, "the periodic task", run_periodic_tasks(core.clone())),
            spawn_loop(core, "the heartbeat task", send_heartbeats(core.clone())),
            spawn_loop(core, "the election timer", run_election_timer(core.clone())),
            spawn_loop(core, "the watch of the leader", watch_leaders(core.clone())),
        ];
        let checks = run_startup_checks(core.clone(), position, last_log_index);
        let aborted = vec![
            spawn_loop(core, "the check of disk and state", checks),
            spawn_loop(core, "the early commit", commit_early(core.clone())),
            spawn_loop(core, "the hashing of the state", hash_checkpoints(core.clone())),
            spawn_loop(core, "the scrub of the audit log", keep_history_verified(core.clone())),
            spawn_loop(core, "the fetch of the audit history", fetch_history(core.clone())),
        ];
        (proposer, Tasks { raft_tasks, aborted })
    }
}

/// Stops the replica when a thread of the log panics. Raft would notice only at a later write.
async fn stop_after_panic(core: Arc<Core>, mut panic: watch::Receiver<Option<String>>) {
    if let Ok(panic) = panic.wait_for(Option::is_some).await {
        stop_for_bug(&core, panic.as_deref().unwrap_or_default());
    }
}

type Opened = (Arc<AppliedState>, Arc<SnapshotStore>, LogStore, Reserve);

/// Opens the Raft log and the newest snapshot, and restores the applied state from the snapshot.
/// Blocks the thread.
fn open(
    config: &ReplicaConfig,
    mac: &Arc<DiskMac>,
    events: mpsc::UnboundedSender<ProposerEvent>,
    clock: Arc<ClusterClock>,
    counters: Arc<Counters>,
) -> Result<Opened, StartError> {
    let owner = LogOwner { domain: config.domain_id, raft_id: config.raft_id };
    // `AppliedState::open` cuts the audit log back to the snapshot, and the Raft log then restores
    // the rest. So refuse a disk that cannot restore the rest, before the cut.
    let (log_dir, audit_dir) = (config.log_dir(), config.audit_dir());
    let exists = |dir: &PathBuf| dir.try_exists().on(dir);
    if (exists(&audit_dir)? || exists(&config.snapshot_dir())?) && !exists(&log_dir)? {
        return Err(StartError::Missing { what: "Raft log", dir: log_dir });
    }
    let reserve = Reserve::open(&config.data_dir);
    // The lock of the log also keeps a second process away from the other files.
    let locked = lock_log_dir(&log_dir, owner)?;
    let locked = match &config.log_filter {
        Some(filter) => filter(locked),
        None => locked,
    };
    let (log, loaded) = std::thread::scope(|scope| {
        let log =
            scope.spawn(|| LogStore::open_locked(locked.clone(), &log_dir, owner, mac.clone()));
        let loaded = load_snapshot(config, mac);
        (log.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic)), loaded)
    });
    let log = log?;
    let (index, snapshots, restored) = loaded?;
    // Only now, because a disk with a refused log must stay as it is.
    snapshots.remove_leftovers()?;
    let restored = restored.unwrap_or_else(|| RestoredState::initial(config));
    let purged = log.log_state().on(&log_dir)?.last_purged_log_id;
    if purged.map(|id| id.index) > restored.last_applied.map(|id| id.index) {
        return Err(StartError::Missing { what: "newest snapshot", dir: config.snapshot_dir() });
    }
    let applied = AppliedState::open(config, restored, index, events, clock, counters)?;
    if !mac.is_pending() {
        applied.audit_log().adopt_boundaries(BoundaryFile::in_dir(&config.data_dir).load(None));
    }
    Ok((Arc::new(applied), Arc::new(snapshots), log, reserve))
}

fn load_snapshot(
    config: &ReplicaConfig,
    mac: &Arc<DiskMac>,
) -> Result<(BlobIndex, SnapshotStore, Option<RestoredState>), StartError> {
    let mut index = BlobIndex::create(&config.index_dir).map_err(ApplyError::from)?;
    let opened = index.fill(|store| SnapshotStore::open(config, mac.clone(), store));
    let (snapshots, restored) = opened.map_err(ApplyError::from)??;
    Ok((index, snapshots, restored))
}

/// Why a replica did not start.
#[derive(Debug, thiserror::Error)]
#[expect(missing_docs, reason = "the messages describe the variants and their fields")]
pub enum StartError {
    #[error(transparent)]
    Config(#[from] ConfigError),
    #[error("data directory: {0}")]
    File(#[from] FileError),
    #[error(transparent)]
    Log(#[from] crate::log::OpenError),
    #[error(transparent)]
    Snapshot(#[from] SnapshotError),
    #[error("the {what} is missing from {dir}. {REMEDY}")]
    Missing { what: &'static str, dir: PathBuf },
    /// The audit log or the blob index cannot be opened.
    #[error(transparent)]
    Apply(#[from] ApplyError),
    #[error("Raft did not start: {0}")]
    Raft(String),
}
