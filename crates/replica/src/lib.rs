//! One domain's replica on one node, built on openraft. The server uses [`Replica`].
//!
//! A *domain* is one Raft group with its records and its audit log. A *record* is one replicated
//! object, such as a key. A *txn* is a transaction that changes records and adds one entry to the
//! audit log, which is a hash chain. The *store* (`conclave_store`) is the deterministic state
//! machine that applies txns.
//!
//! The main modules, from the bottom up:
//!
//! | module | job |
//! |---|---|
//! | [`types`], [`codec`] | Raft's types and their encoding |
//! | `disk`, `rollback` | file helpers, MACs, and the detection of rolled-back disks |
//! | [`log`] | the durable Raft log and the vote |
//! | `audit_log` | the segment files of the audit log |
//! | `state_machine`, `snapshot` | the applied state and its snapshots |
//! | `raft_adapter` | connects the applied state and the snapshots to openraft |
//! | `fence` | keeps an old group from serving beside a promoted standby |
//! | [`clock`], `liveness`, `readiness` | cluster time, contact with other nodes, startup progress |
//! | `network` | outgoing calls to other members |
//! | `core` | the state shared by all following modules |
//! | `tasks` | starts background tasks, and stops the replica if a task fails |
//! | `leader` | writes, membership changes and periodic tasks on the leader |
//! | `election` | starts elections |
//! | `proposer` | batches this node's txns and sends them to the leader |
//! | `startup_check` | compares disk and state with the other voters before the node serves |
//! | `history` | fetches and verifies the older audit history, and counts its complete copies |
//! | `service` | incoming calls from other members |
//! | [`recovery`] | offline recovery after the loss of a quorum |
//!
//! **Architecture invariant:** this crate never reads the content of a record. The store validates
//! commands and parses the start of the kept audit history, and the audit crate validates chain entries.

mod audit_log;
pub mod clock;
pub mod codec;
mod config;
mod core;
mod counters;
mod disk;
mod election;
mod fence;
#[doc(hidden)]
pub mod fuzzing;
mod histogram;
mod history;
mod leader;
mod liveness;
pub mod log;
mod network;
mod panics;
mod proposer;
mod raft_adapter;
mod readiness;
pub mod recovery;
mod replica;
mod rollback;
mod service;
mod snapshot;
mod startup_check;
mod state_machine;
mod tasks;
pub mod types;

pub use audit_log::{AuditLogError, CHAIN_ENTRIES_PER_READ_MAX, HistoryStatus};
pub use clock::{SystemClock, WallClock};
pub use config::{
    ConfigError, ELECTION_MAX_MS, ELECTION_MIN_MS, FETCH_BYTES_PER_SECOND, HEARTBEAT_MS,
    ReplicaConfig, SNAPSHOT_EVERY,
};
pub use counters::{Counter, Counters};
pub use disk::FileError;
pub use fence::{Challenge, FENCE_TIMEOUT, FenceStatus};
pub use histogram::Histogram;
pub use history::{HistoryCopy, HistorySurvey};
pub use leader::{MembershipError, Unavailable};
pub use network::{DomainIdentity, MESSAGE_BYTES_MAX, PeerCaller, PeerDialer, TargetInterceptor};
pub use proposer::{ProposeError, QUEUE_MAX, QuotaGuard, TxnOutcome, batcher};
pub use readiness::Readiness;
pub use replica::{
    FollowerProgress, PollOutcome, Replica, ReplicaStatus, SnapshotFile, StartError,
    UnappliedPlacement,
};
pub use rollback::{DiskPosition, DurablePosition};
pub use service::ReplicationService;
pub use snapshot::{SnapshotError, SnapshotFileError};
pub use state_machine::{AppliedView, ApplyError, IndexError};
pub use types::{PeerNode, RaftId};
