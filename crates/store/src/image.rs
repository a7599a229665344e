//! Copies of the state for slow work on another thread. They share the unchanged records with the
//! state, so taking one is quick at any size.

use conclave_proto::store::SnapshotItem;

use crate::tables::records::Records;
use crate::{BlobDigest, LogIndex, RecordId, SnapshotError, State, StateCheckpoint, TimeMs};

/// All that a snapshot needs of a state.
#[derive(Debug)]
pub struct StateImage(State);

/// The state at a checkpoint command, before it is hashed.
#[derive(Debug)]
pub struct UnhashedCheckpoint {
    index: LogIndex,
    time: TimeMs,
    head: [u8; 32],
    records: Records,
}

impl State {
    /// Copies the state for a snapshot.
    pub fn image(&self) -> StateImage {
        StateImage(State {
            head: self.head.clone(),
            records: self.records.image(),
            sessions: self.sessions.clone(),
            idempotency_keys: self.idempotency_keys.clone(),
            ..*self
        })
    }

    /// Copies what replicas compare.
    pub fn checkpoint(&self) -> UnhashedCheckpoint {
        UnhashedCheckpoint {
            index: self.applied,
            time: self.time,
            head: self.head.hash,
            records: self.records.image(),
        }
    }
}

impl StateImage {
    /// See [`State::domain_id`].
    pub fn domain_id(&self) -> &[u8; 16] {
        self.0.domain_id()
    }

    /// See [`State::digest`].
    pub fn digest(&self, id: &RecordId) -> Option<BlobDigest> {
        self.0.digest(id)
    }

    /// See [`State::snapshot_items`].
    pub fn snapshot_items<'a, E: 'a>(
        &'a self,
        raft: Vec<u8>,
        blobs: impl FnMut(&RecordId) -> Result<Vec<u8>, E> + 'a,
    ) -> impl Iterator<Item = Result<SnapshotItem, SnapshotError<E>>> + 'a {
        self.0.snapshot_items(raft, blobs)
    }
}

impl UnhashedCheckpoint {
    /// The cluster time of the command.
    pub fn time(&self) -> TimeMs {
        self.time
    }

    /// After a few thousand scattered changes, this reads every record.
    pub fn hash(self) -> StateCheckpoint {
        StateCheckpoint { index: self.index, state_digest: self.records.digest(), head: self.head }
    }
}
