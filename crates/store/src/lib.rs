//! The replicated state machine: records, child sets, guarded transactions (txns), client sessions
//! and the head of the audit chain.
//!
//! Every replica computes the same [`State`] from the Raft log. [`State::apply`] is deterministic:
//! no clock, no disk, no randomness, and no iteration in unspecified order. The state holds only
//! the digest of a record; the replica stores the opaque blob. A sealed node can therefore apply
//! the log like an open node, and a corrupted blob is detected.
//!
//! The crate never decrypts and knows no names. Consensus is in `conclave-replica`, and decisions
//! about keys are in `conclave-kms`.
//!
//! Start reading at [`state`]. Then see [`TxnBody`] for the content of a txn, [`command`] for
//! invalid input, and [`snapshot`] with [`restore`].

pub mod batch;
pub mod body;
mod buckets;
pub mod command;
pub mod digest;
pub mod families;
pub mod guard;
pub mod id;
pub mod limits;
pub mod memory;
pub mod outcome;
mod records;
pub mod restore;
mod segment;
pub mod snapshot;
pub mod state;
mod tokens;
pub mod uses;
pub mod view;
pub mod write;
mod writers;

pub use batch::{BatchBuilder, PushError};
pub use body::{BodyError, TxnBody, member_change};
pub use command::{Fatal, check_command};
pub use digest::{BlobDigest, GuardDigest, LengthError};
pub use families::Family;
pub use guard::Guarded;
pub use id::{Kind, LogIndex, RecordId, RecordIdError, Revision, TimeMs, TxnId};
pub use limits::MAX_GUARDS_PER_TXN;
pub use memory::MemoryStore;
pub use outcome::{Outcome, OutcomeError, Rejection};
pub use restore::{RestoreError, Restorer};
pub use segment::SegmentPosition;
pub use snapshot::SnapshotError;
pub use state::{Applied, CheckpointNote, FEATURE_LEVEL, Registered, State};
pub use uses::LastUse;
pub use view::{ReadError, View};
pub use write::{Touch, Write, WriteOp};
