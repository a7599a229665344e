//! Observes what a decision reads.

use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::sync::Arc;

use conclave_store::{
    BlobDigest, ChildSet, GuardDigest, Kind, LastUse, LogIndex, MemoryStore, ReadError, RecordId,
    View,
};

/// A view that records all reads.
pub(crate) struct Spy<'a> {
    store: &'a MemoryStore,
    pub(crate) read: RefCell<BTreeSet<RecordId>>,
    blobs: RefCell<Vec<Kind>>,
    /// The number of ids that listings have returned.
    pub(crate) listed: Cell<usize>,
}

impl<'a> Spy<'a> {
    pub(crate) fn new(store: &'a MemoryStore) -> Self {
        Self { store, read: RefCell::default(), blobs: RefCell::default(), listed: Cell::new(0) }
    }

    /// How often the contents of records of these kinds were read.
    pub(crate) fn count_blobs(&self, kinds: &[Kind]) -> usize {
        self.blobs.borrow().iter().filter(|kind| kinds.contains(kind)).count()
    }

    fn count_listed(&self, ids: Vec<RecordId>) -> Vec<RecordId> {
        self.listed.set(self.listed.get() + ids.len());
        ids
    }
}

impl View for Spy<'_> {
    fn digest(&self, id: &RecordId) -> Option<BlobDigest> {
        self.read.borrow_mut().insert(*id);
        self.store.digest(id)
    }
    fn blob(&self, id: &RecordId) -> Result<Option<Arc<[u8]>>, ReadError> {
        self.read.borrow_mut().insert(*id);
        self.blobs.borrow_mut().push(id.kind());
        self.store.blob(id)
    }
    fn list(&self, kind: Kind, after: Option<&RecordId>, limit: usize) -> Vec<RecordId> {
        self.count_listed(self.store.list(kind, after, limit))
    }
    fn children(&self, set: &ChildSet, after: Option<&RecordId>, limit: usize) -> Vec<RecordId> {
        self.count_listed(self.store.children(set, after, limit))
    }
    fn parent(&self, id: &RecordId) -> Option<RecordId> {
        self.store.parent(id)
    }
    fn count(&self, set: &ChildSet) -> u32 {
        self.store.count(set)
    }
    fn set_digest(&self, set: &ChildSet) -> Option<GuardDigest> {
        self.store.set_digest(set)
    }
    fn last_use(&self, id: &RecordId) -> Option<LastUse> {
        self.store.last_use(id)
    }
    fn counted_uses(&self, counter: &conclave_store::CounterId, decided_ms: u64) -> u32 {
        self.store.counted_uses(counter, decided_ms)
    }
    fn audit_key_writes(&self) -> u64 {
        self.store.audit_key_writes()
    }
    fn feature_level(&self) -> u32 {
        self.store.feature_level()
    }
    fn applied(&self) -> LogIndex {
        self.store.applied()
    }
}
