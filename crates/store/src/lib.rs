//! The replicated state machine: records, child sets, guarded transactions (txns), client sessions
//! and the head of the audit chain.
//!
//! A *domain* is one Raft group with its data. A *record* is one replicated object, such as a KMS
//! key: an id and an opaque *blob*, usually encrypted. A *child set* is all records of a kind under
//! a parent, such as the aliases of a key. The *audit chain* is a hash chain with an entry per
//! committed txn. A request takes these steps:
//!
//! 1. An *open* node (a node that has the decryption keys, unlike a *sealed* node) reads a [`View`]
//!    and decides the request.
//! 2. The decision becomes a txn: the writes, an audit entry, and *guards* that state what the
//!    decision read.
//! 3. The node's *proposer* task sends txns in batches, one batch per Raft entry.
//! 4. Every replica applies the batch. A txn commits if its guards still hold. Otherwise the txn
//!    *conflicts*, and the node decides again.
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

mod audit_start;
pub mod command;
mod counter;
pub mod digest;
mod effects;
pub mod feature_level;
pub mod id;
mod image;
pub mod limits;
pub mod memory;
pub mod newest_key_version;
pub mod public;
mod replay;
pub mod restore;
mod saved_change;
mod segment;
pub mod snapshot;
pub mod state;
mod tables;
mod txn;
pub mod view;

pub use audit_start::AuditStart;
pub use command::{CheckedCommand, FEATURE_LEVEL, Fatal};
pub use counter::{CountedUse, CounterId, UseCounter};
pub use digest::{BlobDigest, GuardDigest, LengthError};
pub use effects::{AppendedEntry, ApplyEffects, RegisteredSession, StateCheckpoint};
pub use id::{ChildSet, Kind, LogIndex, RecordId, RecordIdError, Revision, TimeMs, TxnId};
pub use image::{StateImage, UnhashedCheckpoint};
pub use limits::MAX_GUARDS_PER_TXN;
pub use memory::MemoryStore;
pub use restore::{RestoreError, Restorer};
pub use saved_change::{ReplayError, SavedChange, Saving};
pub use segment::SegmentPosition;
pub use snapshot::SnapshotError;
pub use state::State;
pub use txn::batch::{BatchBuilder, PushError};
pub use txn::body::{BodyError, TxnBody, member_change};
pub use txn::guard::FailedGuard;
pub use txn::outcome::{Outcome, OutcomeError, Rejection};
pub use txn::write::{RecordUse, Write, WriteOp};
pub use view::{LastUse, ReadError, View};
