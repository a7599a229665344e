//! The operations of a transaction (txn) on a record: put, delete, and recording a use.
//!
//! A *record* is one replicated object. A record has an id, a *blob* (the content), optionally a
//! parent (an alias has its key as the parent), and the time of its last use.

use std::sync::Arc;

use conclave_proto::store as proto;

use crate::{BlobDigest, RecordId};

/// A put or deletion of a record.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Write {
    /// The record to write.
    pub record: RecordId,
    /// Put or delete.
    pub op: WriteOp,
}

/// The operation of a [`Write`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum WriteOp {
    /// Creates the record or replaces its blob.
    Put {
        /// The new content, encrypted unless the record's kind is public.
        blob: Vec<u8>,
        /// The new parent. `None` keeps the current parent, so re-encrypting a record does not
        /// require knowing the parent.
        parent: Option<RecordId>,
    },
    /// Deletes the record, with its parent link and last use. The record's children remain.
    Delete,
}

impl Write {
    /// Creates or updates a record without changing its parent.
    pub const fn put(record: RecordId, blob: Vec<u8>) -> Write {
        Write { record, op: WriteOp::Put { blob, parent: None } }
    }

    /// Deletes a record, if present.
    pub const fn delete(record: RecordId) -> Write {
        Write { record, op: WriteOp::Delete }
    }

    /// Sets the parent of a put. Has no effect on a deletion, since a deleted record has no parent.
    #[must_use]
    pub fn under(mut self, new: RecordId) -> Write {
        if let WriteOp::Put { parent, .. } = &mut self.op {
            *parent = Some(new);
        }
        self
    }

    /// The new blob. `None` for a deletion.
    pub fn blob(&self) -> Option<&[u8]> {
        match &self.op {
            WriteOp::Put { blob, .. } => Some(blob),
            WriteOp::Delete => None,
        }
    }

    pub(crate) fn to_proto(&self) -> proto::Write {
        let (op, parent) = match &self.op {
            WriteOp::Put { blob, parent } => (proto::write::Op::Put(blob.clone()), *parent),
            WriteOp::Delete => (proto::write::Op::Delete(true), None),
        };
        proto::Write {
            record: self.record.to_bytes().to_vec(),
            op: Some(op),
            parent: parent.map(|parent| parent.to_bytes().to_vec()).unwrap_or_default(),
        }
    }
}

/// A [`Write`] within the limits, with the digest of its blob.
pub(crate) struct CheckedWrite {
    pub(crate) record: RecordId,
    /// `None` for a deletion.
    pub(crate) put: Option<CheckedPut>,
}

pub(crate) struct CheckedPut {
    pub(crate) blob: Arc<[u8]>,
    pub(crate) digest: BlobDigest,
    pub(crate) parent: Option<RecordId>,
}

impl CheckedWrite {
    /// Hashes the blob of a write that has passed `check_writes`, unless one of the `earlier` writes
    /// puts the same blob there. Concurrent creations of keys all write an equal
    /// [`newest_key_version`](crate::newest_key_version).
    pub(crate) fn new(Write { record, op }: Write, earlier: &[CheckedWrite]) -> CheckedWrite {
        let WriteOp::Put { blob, parent } = op else { return CheckedWrite { record, put: None } };
        let same_record = earlier.iter().find(|write| write.record == record);
        let put = match same_record.and_then(|write| write.put.as_ref()) {
            Some(known) if known.blob[..] == blob[..] => {
                CheckedPut { blob: known.blob.clone(), digest: known.digest, parent }
            }
            _ => CheckedPut { digest: BlobDigest::of(&blob), blob: blob.into(), parent },
        };
        CheckedWrite { record, put: Some(put) }
    }

    pub(crate) fn blob(&self) -> Option<&[u8]> {
        self.put.as_ref().map(|put| &*put.blob)
    }
}

/// Sets the last use of a record, if the record exists when the txn commits. No guard (precondition
/// of a txn) covers the last use, so a use never makes another txn fail.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RecordUse {
    /// The used record.
    pub record: RecordId,
    /// The operation, as numbered by the KMS layer.
    pub operation: u32,
}

impl RecordUse {
    pub(crate) fn to_proto(self) -> proto::RecordUse {
        proto::RecordUse { record: self.record.to_bytes().to_vec(), operation: self.operation }
    }
}
