//! One domain's replica on one node, built on openraft. The server uses [`Replica`].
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
//! | [`clock`], `liveness`, `readiness` | cluster time, contact with other nodes, startup progress |
//! | `network` | outgoing calls to other members |
//! | `core` | the state shared by all following modules |
//! | `leader` | writes, membership changes and periodic tasks on the leader |
//! | `election` | starts elections |
//! | `proposer` | batches this node's txns and sends them to the leader |
//! | `startup_check` | compares disk and state with the other voters before the node serves |
//! | `service` | incoming calls from other members |
//! | [`recovery`] | offline recovery after the loss of a quorum |
//!
//! **Architecture invariant:** this crate never reads the content of a record. The store validates
//! commands, and the audit crate validates chain entries.

mod append_stream;
mod applied;
pub mod batcher;
mod caller;
mod campaign;
pub mod clock;
pub mod codec;
mod config;
mod core;
mod counters;
mod decided;
mod disk;
mod disk_mac;
mod duties;
#[doc(hidden)]
pub mod fuzzing;
mod hearing;
mod held;
mod lead;
pub mod log;
mod machine;
mod malformed;
mod members;
mod network;
mod peers;
mod proposer;
mod quorum;
mod receive;
pub mod recovery;
mod replica;
mod returning;
mod segments;
mod service;
mod snapshot;
mod standing;
mod status;
pub mod types;
mod witness;

pub use applied::{AppliedView, ApplyError, IndexError};
pub use caller::PeerCaller;
pub use clock::{SystemClock, WallClock};
pub use config::{
    ConfigError, ELECTION_MAX_MS, ELECTION_MIN_MS, HEARTBEAT_MS, ReplicaConfig, SNAPSHOT_EVERY,
};
pub use counters::{Counter, Counters};
pub use decided::{Decided, ProposeError};
pub use disk::FileError;
pub use held::{Durable, Held};
pub use peers::{Addressed, Identity, MESSAGE_BYTES_MAX, PeerDialer};
pub use proposer::QUEUE_MAX;
pub use replica::{MembersError, Replica, StartError, Unavailable};
pub use segments::{STEPS_PER_READ_MAX, SegmentsError};
pub use service::ReplicationService;
pub use snapshot::{SnapshotError, SnapshotFileError};
pub use standing::Standing;
pub use status::ReplicaStatus;
pub use types::{PeerNode, RaftId};
