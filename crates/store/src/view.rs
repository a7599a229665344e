//! Read access to the applied state, for the layers that decide requests.
//!
//! A *record* is one replicated object, and its *blob* is the stored content. A *child set* is all
//! records of a kind under a parent, such as the aliases of a key.

use std::error::Error;
use std::sync::Arc;

use crate::{BlobDigest, ChildSet, CounterId, GuardDigest, Kind, LogIndex, RecordId, TimeMs};

/// The most recent committed [`RecordUse`](crate::RecordUse) of a record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LastUse {
    /// Cluster time of the commit.
    pub time: TimeMs,
    /// The operation, as numbered by the KMS layer.
    pub operation: u32,
    /// The index of the txn's entry in the audit chain.
    pub audit_index: u64,
}

/// A consistent view of the applied state.
///
/// A view may be stale. For every read, a decision must therefore add a *guard* to its transaction:
/// the precondition that the digest is unchanged. After a stale read, the transaction has no
/// effect, and the request is decided again.
pub trait View {
    /// The digest of the record's blob. `None` if the record does not exist.
    fn digest(&self, id: &RecordId) -> Option<BlobDigest>;

    /// The record's blob, verified against the digest. `None` if the record does not exist.
    fn blob(&self, id: &RecordId) -> Result<Option<Arc<[u8]>>, ReadError>;

    /// Lists up to `limit` records of `kind` with ids greater than `after`, in id order.
    fn list(&self, kind: Kind, after: Option<&RecordId>, limit: usize) -> Vec<RecordId>;

    /// Lists up to `limit` children with ids greater than `after`, in id order.
    fn children(&self, set: &ChildSet, after: Option<&RecordId>, limit: usize) -> Vec<RecordId>;

    /// The parent of the record. `None` if the record has no parent or does not exist.
    fn parent(&self, id: &RecordId) -> Option<RecordId>;

    /// The number of children in the set.
    fn count(&self, set: &ChildSet) -> u32;

    /// The digest for a guard on the child set. `None` if the set is empty.
    fn set_digest(&self, set: &ChildSet) -> Option<GuardDigest>;

    /// The last use of the record. `None` if the record is unused since its creation or does not
    /// exist.
    fn last_use(&self, id: &RecordId) -> Option<LastUse>;

    /// The uses of the last hour that count against a limit, for a decision at this Unix time. For
    /// the same time, no later view has fewer, unless the limit was removed.
    fn counted_uses(&self, counter: &CounterId, decided_ms: u64) -> u32;

    /// The index of the last log entry in the view.
    fn applied(&self) -> LogIndex;

    /// The [feature level](crate::feature_level) that the view has reached, without a read of the
    /// disk.
    fn feature_level(&self) -> u32;

    /// Counts the writes of audit keys, so that a keyring notices a change without listing them.
    /// The count is local, and begins again when a snapshot replaces the state.
    fn audit_key_writes(&self) -> u64;

    /// The digest for a guard on the record. `None` if the record does not exist.
    fn guard(&self, id: &RecordId) -> Option<GuardDigest> {
        self.digest(id).map(|digest| digest.guard())
    }
}

/// The blob of an existing record is unreadable. Never take this for an absent record.
#[derive(Debug, thiserror::Error)]
#[expect(missing_docs, reason = "the messages explain the variants and fields")]
pub enum ReadError {
    #[error(
        "the blob of record {record} is missing from this node's disk; restart the node, which rebuilds its cache"
    )]
    Missing { record: RecordId },
    /// The blob does not match the record's digest.
    #[error(
        "the blob of record {record} is damaged on this node's disk; restart the node, which rebuilds its cache"
    )]
    Damaged { record: RecordId },
    #[error("the blob of record {record} could not be read")]
    Storage { record: RecordId, source: Box<dyn Error + Send + Sync> },
    /// The blob matches its digest, so every replica has the same content.
    #[error("record {record} is malformed")]
    Malformed { record: RecordId },
}

impl ReadError {
    /// The record that could not be read.
    pub fn record(&self) -> RecordId {
        match self {
            Self::Missing { record }
            | Self::Damaged { record }
            | Self::Storage { record, .. }
            | Self::Malformed { record } => *record,
        }
    }
}
