//! The results of applying a command, which the replica stores or passes on.

use std::sync::Arc;

use conclave_audit::HeadStep;
use conclave_proto::audit::ChainEntry;
use conclave_proto::store as proto;

use crate::{LogIndex, RecordId, SavedChange};

/// The work that remains for the replica after a command: store the blobs, append the chain entries
/// to the audit log's segment files, and send the outcomes to the proposing nodes.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct ApplyEffects {
    /// The outcome of every txn of a batch, in order.
    pub outcomes: Vec<proto::Outcome>,
    /// Blobs to store or delete (`None`), in order. If a record appears twice, the later write
    /// wins.
    pub writes: Vec<(RecordId, Option<Arc<[u8]>>)>,
    /// The writing txns, in a domain that has ever used continuous backup.
    pub changes: Vec<SavedChange>,
    /// New entries of the audit chain.
    pub chain_entries: Vec<AppendedEntry>,
    /// Whether a chain entry started a new segment.
    pub rolled: bool,
    /// Whether the command asks for a [`State::checkpoint`](crate::State::checkpoint).
    pub is_checkpoint: bool,
    /// The result of a successful session registration.
    pub registered: Option<RegisteredSession>,
}

/// A new entry of the audit chain.
#[derive(Clone, Debug, PartialEq)]
pub struct AppendedEntry {
    /// The number of the segment file that gets the entry.
    pub segment: u64,
    /// The entry with its index and hash.
    pub entry: ChainEntry,
    /// The entry's change to the head of the chain, which the files need not compute again.
    pub step: HeadStep,
}

/// The digests of the state at a checkpoint command. Replicas compare the digests to detect
/// divergence.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct StateCheckpoint {
    /// The log index of the command.
    pub index: LogIndex,
    /// See [`State::state_digest`](crate::State::state_digest).
    pub state_digest: [u8; 32],
    /// The hash at the head of the audit chain.
    pub head: [u8; 32],
}

/// A newly registered client session.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RegisteredSession {
    /// The session id, part of every [`TxnId`](crate::TxnId) of the session.
    pub session: u64,
    /// The node that owns the session.
    pub raft_id: u64,
    /// The nonce by which the proposer recognizes its own registration.
    pub nonce: [u8; 16],
}
