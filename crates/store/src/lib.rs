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

pub mod command;
pub mod digest;
pub mod id;
pub mod limits;
pub mod memory;
pub mod restore;
mod segment;
pub mod snapshot;
pub mod state;
mod tables;
mod txn;
pub mod view;

pub use command::{FEATURE_LEVEL, Fatal, check_command};
pub use digest::{BlobDigest, GuardDigest, LengthError};
pub use id::{ChildSet, Kind, LogIndex, RecordId, RecordIdError, Revision, TimeMs, TxnId};
pub use limits::MAX_GUARDS_PER_TXN;
pub use memory::MemoryStore;
pub use restore::{RestoreError, Restorer};
pub use segment::SegmentPosition;
pub use snapshot::SnapshotError;
pub use state::{ApplyEffects, RegisteredSession, State, StateCheckpoint};
pub use tables::uses::LastUse;
pub use txn::batch::{BatchBuilder, PushError};
pub use txn::body::{BodyError, TxnBody, member_change};
pub use txn::guard::FailedGuard;
pub use txn::outcome::{Outcome, OutcomeError, Rejection};
pub use txn::write::{RecordUse, Write, WriteOp};
pub use view::{ReadError, View};
