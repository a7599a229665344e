//! Read access to the applied state.

use std::sync::{Arc, RwLockReadGuard};

use conclave_store::{
    AuditStart, BlobDigest, ChildSet, CounterId, GuardDigest, Kind, LastUse, LogIndex, ReadError,
    RecordId, State, View,
};
use parking_lot::MutexGuard;

use super::changes::ChangeBuffer;
use super::content::AppliedContent;
use super::written_keys::WrittenKeys;

/// A consistent view of this node's applied state.
///
/// A view blocks apply, so keep the view for one decision only. A view is not `Send`, and cannot be
/// held across an await in a spawned task.
pub struct AppliedView<'a> {
    pub(super) content: RwLockReadGuard<'a, AppliedContent>,
}

impl AppliedView<'_> {
    /// The store's state, with the audit head, the cluster time and the feature level.
    pub fn state(&self) -> &State {
        &self.content.state
    }

    /// The newest changes, up to the end of this view.
    pub fn changes(&self) -> MutexGuard<'_, ChangeBuffer> {
        self.content.changes.lock()
    }

    /// What has changed since the last call. There can be only one caller.
    pub fn take_written_keys(&self) -> WrittenKeys {
        self.content.written_keys.lock().take()
    }

    /// Repeats some reads that have failed, and returns the errors that remain.
    pub fn lasting_read_errors(&self) -> Vec<ReadError> {
        let failed = self.content.index.take_unreadable();
        failed.iter().filter_map(|record| self.blob(record).err()).collect()
    }

    /// The start of the audit history that the nodes keep.
    ///
    /// # Errors
    /// If the record of the start is damaged.
    pub fn audit_start(&self) -> Result<AuditStart, ReadError> {
        AuditStart::read(self.state().domain_id(), self)
    }
}

impl View for AppliedView<'_> {
    fn digest(&self, id: &RecordId) -> Option<BlobDigest> {
        self.content.state.digest(id)
    }

    fn blob(&self, id: &RecordId) -> Result<Option<Arc<[u8]>>, ReadError> {
        let digest = self.content.state.digest(id);
        digest.map(|digest| self.content.index.blob(id, digest)).transpose()
    }

    fn list(&self, kind: Kind, after: Option<&RecordId>, limit: usize) -> Vec<RecordId> {
        self.content.state.list(kind, after, limit)
    }

    fn children(&self, set: &ChildSet, after: Option<&RecordId>, limit: usize) -> Vec<RecordId> {
        self.content.state.children(set, after, limit)
    }

    fn parent(&self, id: &RecordId) -> Option<RecordId> {
        self.content.state.parent(id)
    }

    fn count(&self, set: &ChildSet) -> u32 {
        self.content.state.count(set)
    }

    fn set_digest(&self, set: &ChildSet) -> Option<GuardDigest> {
        self.content.state.set_digest(set)
    }

    fn last_use(&self, id: &RecordId) -> Option<LastUse> {
        self.content.state.last_use(id)
    }

    fn counted_uses(&self, counter: &CounterId, decided_ms: u64) -> u32 {
        self.content.state.counted_uses(counter, decided_ms)
    }

    fn audit_key_writes(&self) -> u64 {
        self.content.state.audit_key_writes()
    }

    fn feature_level(&self) -> u32 {
        self.content.state.feature_level()
    }

    fn applied(&self) -> LogIndex {
        self.content.state.applied()
    }
}
