//! The data of the state machine.
//!
//! A *blob* is the content of a record. The store's `State` has the digests of the blobs, and the
//! `BlobIndex` has the blobs. A snapshot is built from a *frozen* copy of the `State` while apply
//! continues, so apply keeps the old blobs (*pre-images*) until the snapshot is written.

use std::collections::BTreeMap;
use std::sync::Arc;

use conclave_store::{AuditStart, RecordId, State};
use parking_lot::Mutex;

use super::changes::ChangeBuffer;
use super::error::IndexError;
use super::index::BlobIndex;
use super::written_keys::WrittenKeys;
use crate::audit_log::Gap;
use crate::config::ReplicaConfig;
use crate::types::{LogId, StoredMembership};

/// The old blobs of the records that were replaced or deleted since the state was frozen.
pub(super) type PreImages = BTreeMap<RecordId, Arc<[u8]>>;

/// The parts of the applied state that change together under one lock.
pub(crate) struct AppliedContent {
    pub(crate) state: State,
    pub(crate) last_applied: Option<LogId>,
    pub(crate) membership: StoredMembership,
    pub(super) index: BlobIndex,
    /// Has its own lock, so that a reader of the state can drop the saved changes.
    pub(super) changes: Mutex<ChangeBuffer>,
    pub(super) written_keys: Mutex<WrittenKeys>,
    /// `Some` while a snapshot is being built.
    pub(super) pre_images: Option<PreImages>,
}

/// The content of a snapshot, without the blobs.
pub(crate) struct RestoredState {
    pub(crate) state: State,
    pub(crate) last_applied: Option<LogId>,
    pub(crate) membership: StoredMembership,
    pub(crate) audit_start: AuditStart,
    /// The audit entries that the snapshot's node lacked. Empty for a received snapshot.
    pub(crate) audit_gaps: Vec<Gap>,
}

impl RestoredState {
    /// The state of a domain before its first log entry.
    pub(crate) fn initial(config: &ReplicaConfig) -> Self {
        Self {
            state: State::with_segment_bytes(config.domain_id, config.segment_bytes),
            last_applied: None,
            membership: StoredMembership::default(),
            audit_start: AuditStart::genesis(&config.domain_id),
            audit_gaps: Vec::new(),
        }
    }
}

impl AppliedContent {
    /// Saves the current blob of `record` before a change, if a frozen state needs the blob.
    pub(super) fn keep_pre_image(&mut self, record: &RecordId) -> Result<(), IndexError> {
        let Some(images) = &mut self.pre_images else { return Ok(()) };
        if !images.contains_key(record)
            && let Some(blob) = self.index.unchecked_blob(record)?
        {
            images.insert(*record, blob);
        }
        Ok(())
    }
}
