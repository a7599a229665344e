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
//! | [`fence`] | keeps an old group from serving beside a promoted standby, and judges a promotion |
//! | [`clock`], `liveness`, `readiness` | cluster time, contact with other nodes, startup progress |
//! | `network` | outgoing calls to other members |
//! | `merger` | collects the batches of busy nodes for one log entry |
//! | `core` | the state shared by all following modules |
//! | `tasks` | starts background tasks, and stops the replica if a task fails |
//! | `space` | releases and recreates the reserve of disk space |
//! | `leader` | writes, membership changes and periodic tasks on the leader |
//! | `election` | starts elections |
//! | `early_commit` | lets a distant follower commit before the leader |
//! | `proposer` | batches this node's txns and sends them to the leader |
//! | `startup_check` | compares disk and state with the other voters before the node serves |
//! | `history` | fetches and verifies the older audit history, and counts its complete copies |
//! | `service` | incoming calls from other members |
//! | [`recovery`] | offline recovery after the loss of a quorum |
//!
//! **Architecture invariant:** this crate never reads the content of a record. The store validates
//! commands and parses the start of the kept audit history, and the audit crate validates chain entries.
//!
//! # What we rely on in openraft
//!
//! Check this table, and the requirements in [`log`], against the source before an upgrade.
//!
//! | openraft | so Conclave |
//! |---|---|
//! | lets a restarted leader start an election at once, before the node has checked its disk | turns `enable_leader_restore` off |
//! | gives a restarted follower a full lease, in which it grants no vote | ends that lease after `election_ms_min` of silence, like any other |
//! | changes a single voter without a joint entry, and then drops the joint entry's payload | writes both entries itself, with `append_membership` |
//! | lets a candidate of a leadership transfer override only the lease of the leader that it names | sends a flag, as older nodes do. The voter takes it for its own leader if the candidate's term is the next one |
//! | sets no time limit on a call, and polls a closed replication session to its end | limits every call, and the wait for the end of a stream |
//! | answers a heartbeat before later entries are on the disk | counts a follower with a slow disk towards the quorum; only commits wait for it |
//! | builds a `Membership` with an empty set of voters | refuses such a set when it decodes an entry or a snapshot |
//! | offers a hint with each log conflict | sends none, so the leader searches for the end of the common log |
//! | *grants* the vote in the network's default `pre_vote` | asks the peer. An unreachable peer is an error, not a grant |
//! | holds either a command or a membership in `EntryPayload` | has its own payload with both |
//! | ends a lease early only for a leadership transfer | passes a transfer from the leader to the same leader |
//! | accepts no writes after a failed leadership transfer, and sends no heartbeats | relies on the followers' election timeout |
//! | does not watch its state machine, and reports *running* after a panic of its core | catches a panic in apply, and takes the closed channel of the metrics as the end |
//! | applies up to the saved committed index before `Raft::new` returns, without responders | loads the snapshot earlier, so `install_snapshot` sees only snapshots from peers |
//! | begins the log at index 0, with the membership from `initialize` | reports applied index 0 both before and after this entry |
//! | returns from a shutdown when its core has ended | expects the last handle of the log to be dropped when the calls in flight have ended |
//! | treats an error in `install_snapshot` as fatal | first fetches and verifies the file and the missing audit entries, so a vanished leader costs only a retry. A new learner takes the addresses from the snapshot's membership |
//! | limits the whole transfer of a snapshot with `install_snapshot_timeout`, 200 ms by default | allows ten minutes |
//! | counts entries between snapshots, not bytes | also takes a snapshot after 256 MiB of commands |
//! | counts entries in `max_payload_entries`, not bytes | cuts a message at 2 MiB and reports the last entry sent; openraft continues in a new session |
//! | gives AppendEntries the timeout of a heartbeat, too short for a follower's disk | allows 3 s for a request with entries |
//! | backs off at once only after `Unreachable` | turns every error of a peer into `Unreachable` |
//! | blocks its core while the metrics are borrowed | copies the metrics at once |
//! | names a leader in `current_leader` even without a quorum | tracks the quorum separately |
//! | means *unknown*, not *failed*, by `LogEntryDiscarded` | proposes the same txn again under the same number |
//! | trusts the `leader_commit` of any request, never lowers it, and renews the lease | commits early with a local request, but only after a fresh notice from a live leader |
//! | reports the leader's own entries in the metric `replication` only after their sync | takes all durable positions from that metric |

mod audit_log;
pub mod clock;
pub mod codec;
mod config;
mod core;
mod counters;
mod disk;
pub mod early_commit;
mod election;
pub mod fence;
#[doc(hidden)]
pub mod fuzzing;
mod histogram;
mod history;
mod leader;
mod liveness;
pub mod log;
mod merger;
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
mod space;
mod startup_check;
mod state_machine;
mod tasks;
pub mod types;
mod work_tracker;

pub use audit_log::{AuditLogError, CHAIN_ENTRIES_PER_READ_MAX, HistoryStatus, ReadPosition};
pub use clock::{SystemClock, WallClock};
pub use config::{
    ConfigError, ELECTION_MAX_MS, ELECTION_MIN_MS, FETCH_BYTES_PER_SECOND, HEARTBEAT_MS,
    ReplicaConfig, SNAPSHOT_EVERY,
};
pub use counters::{Counter, Counters};
pub use disk::{FileError, ReserveState, ReserveStatus, remove_reserve};
pub use fence::{Challenge, FENCE_TIMEOUT, FenceStatus};
pub use histogram::Histogram;
pub use history::{HistoryCopy, HistorySurvey};
pub use leader::{MembershipError, Unavailable};
pub use network::{DomainIdentity, MESSAGE_BYTES_MAX, PeerCaller, PeerDialer, TargetInterceptor};
pub use proposer::{Arrival, ProposeError, QUEUE_MAX, QuotaGuard, TxnOutcome};
pub use readiness::Readiness;
pub use replica::{
    FollowerProgress, PollOutcome, Replica, ReplicaStatus, SnapshotFile, StartError, SweepError,
    UnappliedPlacement,
};
pub use rollback::{DiskPosition, DurablePosition};
pub use service::ReplicationService;
pub use snapshot::{SnapshotError, SnapshotFileError};
pub use state_machine::{AppliedView, ApplyError, ChangeBuffer, IndexError, WrittenKeys};
pub use types::{PeerNode, RaftId};
pub use work_tracker::{WorkTicket, WorkTracker};
