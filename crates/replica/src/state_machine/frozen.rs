//! A point-in-time view of the applied state, so that a snapshot can be written while apply
//! continues.
//!
//! The store's state is copied, but the *blobs* (record contents) stay in the blob index, which
//! keeps no old versions. While a frozen state exists, apply therefore saves each blob as a
//! *pre-image* before replacing the blob for the first time. The store checks each blob against its
//! digest, so a mistake here cannot go unnoticed.

use std::sync::atomic::Ordering;

use conclave_store::{AuditStart, BlobDigest, ReadError, RecordId, StateImage};

use super::apply::{AppliedState, UNPOISONED};
use super::content::PreImages;
use crate::types::{LogId, StoredMembership};

/// The applied state at one moment. The caller must not create two frozen states at a time.
pub(crate) struct FrozenState<'a> {
    pub(crate) state: StateImage,
    pub(crate) last_applied: Option<LogId>,
    pub(crate) membership: StoredMembership,
    applied: &'a AppliedState,
}

impl AppliedState {
    pub(crate) fn freeze(&self) -> FrozenState<'_> {
        let mut content = self.content.write().expect(UNPOISONED);
        content.pre_images = Some(PreImages::new());
        self.unsnapshotted_bytes.store(0, Ordering::Relaxed);
        FrozenState {
            state: content.state.image(),
            last_applied: content.last_applied,
            membership: content.membership.clone(),
            applied: self,
        }
    }
}

impl FrozenState<'_> {
    /// The start of the kept audit history at the moment of the freeze.
    pub(crate) fn audit_start(&self) -> Result<AuditStart, ReadError> {
        let record = AuditStart::RECORD;
        let digest = self.state.digest(&record);
        let blob = digest.map(|_| self.blob(&record)).transpose()?;
        if blob.as_deref().map(BlobDigest::of) != digest {
            return Err(ReadError::Damaged { record });
        }
        AuditStart::from_record(self.state.domain_id(), blob.as_deref())
    }

    /// The blob of `record` at the moment of the freeze. The caller compares it with its digest.
    pub(crate) fn blob(&self, record: &RecordId) -> Result<Vec<u8>, ReadError> {
        let record = *record;
        let content = self.applied.content.read().expect(UNPOISONED);
        if let Some(blob) = content.pre_images.as_ref().and_then(|images| images.get(&record)) {
            return Ok(blob.to_vec());
        }
        match content.index.unchecked_blob(&record) {
            Ok(blob) => blob.map(|blob| blob.to_vec()).ok_or(ReadError::Missing { record }),
            Err(source) => Err(ReadError::Storage { record, source: Box::new(source) }),
        }
    }
}

impl Drop for FrozenState<'_> {
    fn drop(&mut self) {
        // After a panic in apply, the content is never read again.
        if let Ok(mut content) = self.applied.content.write() {
            content.pre_images = None;
        }
    }
}
