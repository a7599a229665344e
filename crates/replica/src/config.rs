//! The configuration of a replica, and the openraft configuration derived from it.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use openraft::SnapshotPolicy;

use crate::clock::{SystemClock, WallClock};
use crate::fence::FENCE_TIMEOUT;
use crate::log::LogDir;
use crate::types::RaftId;

/// The default number of log entries between two snapshots.
pub const SNAPSHOT_EVERY: u64 = 20_000;
/// The default heartbeat interval.
pub const HEARTBEAT_MS: u64 = 100;
/// The default for the shortest election timeout. The timeout grows with the round trip to the
/// leader.
pub const ELECTION_MIN_MS: u64 = 500;
/// The default for the longest election timeout. Each node draws a random timeout between the two
/// bounds.
///
/// A leader accepts no writes after this long without an acknowledgement from a majority. So the
/// value must exceed two round trips plus a heartbeat interval.
pub const ELECTION_MAX_MS: u64 = 1000;
/// The default for [`ReplicaConfig::voter_lag_max`].
const VOTER_LAG_MAX: u64 = 64;
/// The default for [`ReplicaConfig::fetch_bytes_per_second`].
pub const FETCH_BYTES_PER_SECOND: u64 = 64 << 20;
/// The default for [`ReplicaConfig::scrub_bytes_per_second`]: a small part of one processor.
const SCRUB_BYTES_PER_SECOND: u64 = 8 << 20;
/// The default for [`ReplicaConfig::disk_check_timeout`].
pub(crate) const DISK_CHECK_TIMEOUT: Duration = Duration::from_secs(10);
/// Log entries kept behind a snapshot; more than are written during a snapshot transfer. After an
/// install, a follower must find the next entries in the log, or the follower would receive
/// snapshots forever.
const KEPT_BEHIND_SNAPSHOT_MAX: u64 = 10_000;
/// With frequent snapshots, the log keeps only this many snapshot intervals behind a snapshot.
const SNAPSHOTS_KEPT: u64 = 2;
/// The limit for entries in one AppendEntries request. The sender also limits the bytes.
const ENTRIES_PER_APPEND: u64 = 64;
/// The timeout for sending and installing a snapshot, including the audit segments.
const INSTALL_SNAPSHOT_MS: u64 = 600_000;

type LogFilter = Arc<dyn Fn(Arc<dyn LogDir>) -> Arc<dyn LogDir> + Send + Sync>;

/// The settings of one replica. [`ReplicaConfig::new`] supplies the defaults.
#[derive(Clone)]
pub struct ReplicaConfig {
    /// The directory of the domain (the Raft group) on this node; created if missing. Only the
    /// replica may write here.
    pub data_dir: PathBuf,
    /// The directory of the blob index, a sled database with the contents of the records. Each
    /// start empties and rebuilds the index. sled follows links and trusts its own files, so an
    /// attacker must not be able to write here. The default, inside `data_dir`, is for tests.
    pub index_dir: PathBuf,
    /// The cluster name in the certificates.
    pub cluster: String,
    /// The domain's id.
    pub domain_id: [u8; 16],
    /// The node's Raft id in the domain; never 0.
    pub raft_id: RaftId,
    /// The node's stable name.
    pub name: String,
    /// Log entries between two snapshots.
    pub snapshot_every: u64,
    /// Milliseconds between heartbeats.
    pub heartbeat_ms: u64,
    /// Shortest election timeout, milliseconds.
    pub election_min_ms: u64,
    /// Longest election timeout, milliseconds.
    pub election_max_ms: u64,
    /// The number of entries that a new voter may lack, of those that the leader had at the request.
    pub voter_lag_max: u64,
    /// The size of one file of the audit log. Must be equal on all replicas, and must never change.
    pub segment_bytes: u64,
    /// The limit for the fetch of the older audit history; never 0.
    pub fetch_bytes_per_second: u64,
    /// The speed at which the older audit files are verified while nobody waits; never 0.
    pub scrub_bytes_per_second: u64,
    /// How long a starting node waits for silent voters, when the node asks the voters whether its
    /// disk was rolled back.
    pub disk_check_timeout: Duration,
    /// How long a replica that needs a fence may run without a quorum.
    pub fence_timeout: Duration,
    /// Whether the replica stays out of Raft until
    /// [`Replica::set_participating`](crate::Replica::set_participating) is called.
    pub starts_sealed: bool,
    /// The source of the node's wall clock time.
    pub wall_clock: Arc<dyn WallClock>,
    /// Lets a test delay or drop the writes of the Raft log.
    pub log_filter: Option<LogFilter>,
}

impl ReplicaConfig {
    /// A configuration with default settings.
    pub fn new(
        data_dir: impl Into<PathBuf>,
        cluster: impl Into<String>,
        domain_id: [u8; 16],
        raft_id: RaftId,
        name: impl Into<String>,
    ) -> Self {
        let data_dir = data_dir.into();
        Self {
            index_dir: data_dir.join("index"),
            data_dir,
            cluster: cluster.into(),
            domain_id,
            raft_id,
            name: name.into(),
            snapshot_every: SNAPSHOT_EVERY,
            heartbeat_ms: HEARTBEAT_MS,
            election_min_ms: ELECTION_MIN_MS,
            election_max_ms: ELECTION_MAX_MS,
            voter_lag_max: VOTER_LAG_MAX,
            segment_bytes: conclave_store::limits::SEGMENT_BYTES,
            fetch_bytes_per_second: FETCH_BYTES_PER_SECOND,
            scrub_bytes_per_second: SCRUB_BYTES_PER_SECOND,
            disk_check_timeout: DISK_CHECK_TIMEOUT,
            fence_timeout: FENCE_TIMEOUT,
            starts_sealed: false,
            wall_clock: Arc::new(SystemClock),
            log_filter: None,
        }
    }

    pub(crate) fn audit_dir(&self) -> PathBuf {
        self.data_dir.join("audit")
    }

    pub(crate) fn snapshot_dir(&self) -> PathBuf {
        self.data_dir.join("snapshot")
    }

    pub(crate) fn log_dir(&self) -> PathBuf {
        self.data_dir.join("raft")
    }

    /// Validates the settings and builds openraft's configuration.
    pub(crate) fn raft_config(&self) -> Result<openraft::Config, ConfigError> {
        if self.raft_id == 0 {
            return Err(ConfigError::NoRaftId);
        }
        if self.snapshot_every == 0 {
            return Err(ConfigError::SnapshotEvery);
        }
        let (heartbeat, shortest) = (self.heartbeat_ms, self.election_min_ms);
        if heartbeat * 3 > shortest || shortest >= self.election_max_ms {
            return Err(ConfigError::Timing { heartbeat, shortest, longest: self.election_max_ms });
        }
        let lease = self.election_max_ms;
        let config = openraft::Config {
            cluster_name: self.cluster.clone(),
            // Our own tasks send heartbeats and start elections. openraft uses `heartbeat_interval`
            // as the timeout of a heartbeat.
            enable_heartbeat: false,
            heartbeat_interval: shortest,
            enable_elect: false,
            election_timeout_min: shortest.midpoint(lease),
            election_timeout_max: lease,
            // A leader without a majority sends nothing for this time. Its followers can
            // then elect a new leader together with the voters that the old leader does not reach.
            quorum_loss_probe_interval: Some(2 * lease),
            install_snapshot_timeout: INSTALL_SNAPSHOT_MS,
            max_payload_entries: ENTRIES_PER_APPEND,
            snapshot_policy: SnapshotPolicy::LogsSinceLast(self.snapshot_every),
            max_in_snapshot_log_to_keep: KEPT_BEHIND_SNAPSHOT_MAX
                .min(SNAPSHOTS_KEPT * self.snapshot_every),
            // openraft's limit for a learner that has caught up. Our own check is stricter.
            replication_lag_threshold: self.snapshot_every,
            // A restarted leader may not have applied all acknowledged writes yet, and must win a
            // new election.
            enable_leader_restore: Some(false),
            enable_pre_vote: Some(true),
            // Short pauses, so that a returning peer is contacted soon.
            backoff: Some("50ms 100ms 200ms ...500ms".to_owned()),
            ..openraft::Config::default()
        };
        config.validate().map_err(|error| ConfigError::Refused(error.to_string()))
    }
}

/// An invalid [`ReplicaConfig`].
#[derive(Debug, thiserror::Error)]
#[expect(missing_docs, reason = "the messages describe the variants and their fields")]
pub enum ConfigError {
    #[error("the Raft id is 0, which means none; initialize or join a domain first")]
    NoRaftId,
    #[error("snapshot_every is 0; set the number of log entries between two snapshots")]
    SnapshotEvery,
    #[error(
        "invalid Raft timing: the shortest election timeout ({shortest} ms) must be at least 3 × the heartbeat interval ({heartbeat} ms), and below the longest election timeout ({longest} ms)"
    )]
    Timing { heartbeat: u64, shortest: u64, longest: u64 },
    #[error("invalid Raft configuration: {0}")]
    Refused(String),
}
