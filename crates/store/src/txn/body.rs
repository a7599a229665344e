//! The content of a txn (guards, writes, record uses and an audit entry) and its validation.
//!
//! The proposer assigns a [`TxnId`](crate::TxnId) and sends the txn in a
//! [batch](crate::BatchBuilder).

use std::collections::{BTreeMap, BTreeSet};

use conclave_audit::{StepError, check_sealed};
use conclave_proto::audit::SealedEntry;
use conclave_proto::store as proto;
use prost::Message;

use crate::limits::{
    MAX_ANSWER, MAX_BATCH_BYTES, MAX_BLOB_BYTES, MAX_GUARDS_PER_TXN, MAX_TOUCHES_PER_TXN,
    MAX_WRITES_PER_TXN,
};
use crate::txn::guard::Guard;
use crate::txn::write::{OpRef, Touch, Write, WriteRef};
use crate::{Family, GuardDigest, RecordId};

/// A txn that has no id yet.
#[derive(Clone, Debug, PartialEq)]
pub struct TxnBody {
    /// Cluster time of the decision, in milliseconds.
    pub now_ms: u64,
    /// The version of every record that the decision read. `None`: the record was absent.
    pub guards: BTreeMap<RecordId, Option<GuardDigest>>,
    /// The digest of every child set that the decision listed. `None`: the set was empty.
    pub scans: BTreeMap<Family, Option<GuardDigest>>,
    /// Quotas, at least 1: the txn conflicts unless the set has fewer children than the quota. The
    /// writes of earlier txns count, also within a batch, but the txn's own writes do not. To add
    /// `n` children to a set of at most `max`, use the quota `max - n + 1`.
    pub fewer: BTreeMap<Family, u32>,
    /// At most one write per record.
    pub writes: Vec<Write>,
    /// Record uses, applied after the writes, so a txn can use a record that it creates. If a
    /// record appears twice, the later use wins.
    pub touches: Vec<Touch>,
    /// The audit entry. Every txn has exactly one.
    pub audit: SealedEntry,
    /// The idempotency key of a mutation.
    pub token: Option<[u8; 32]>,
    /// The encrypted response for retries. Requires an idempotency key. If the response is empty,
    /// the key is looked up but not stored.
    pub answer: Vec<u8>,
}

impl TxnBody {
    /// Creates a txn that only appends an audit entry.
    pub const fn new(now_ms: u64, audit: SealedEntry) -> TxnBody {
        TxnBody {
            now_ms,
            guards: BTreeMap::new(),
            scans: BTreeMap::new(),
            fewer: BTreeMap::new(),
            writes: Vec::new(),
            touches: Vec::new(),
            audit,
            token: None,
            answer: Vec::new(),
        }
    }

    /// Checks the txn as a replica would. A valid txn is never rejected as malformed later.
    pub fn validate(&self) -> Result<(), BodyError> {
        check_shape(&Shape {
            guards: self.guard_count(),
            writes: self.writes.len(),
            touches: self.touches.len(),
            audit: Some(&self.audit),
            token_bytes: self.token.map_or(0, |token| token.len()),
            answer_bytes: self.answer.len(),
        })?;
        check_writes(self.writes.iter().map(Write::borrowed))?;
        if let Some((&family, _)) = self.fewer.iter().find(|(_, than)| **than == 0) {
            return Err(BodyError::FewerThanNone { family });
        }
        let bytes = BATCH_BYTES + self.bytes_max() + self.guard_count() * GUARD_BYTES;
        if bytes > MAX_BATCH_BYTES { Err(BodyError::TooLarge { bytes }) } else { Ok(()) }
    }

    /// The guards of all types, in the order of evaluation.
    pub(crate) fn all_guards(&self) -> impl Iterator<Item = Guard> + '_ {
        let records = self.guards.iter().map(|(id, digest)| Guard::Record(*id, *digest));
        let scans = self.scans.iter().map(|(family, digest)| Guard::Scan(*family, *digest));
        let fewer = self.fewer.iter().map(|(family, than)| Guard::Fewer(*family, *than));
        records.chain(scans).chain(fewer)
    }

    fn guard_count(&self) -> usize {
        self.guards.len() + self.scans.len() + self.fewer.len()
    }

    /// An upper bound of the txn's encoded size in a batch, without the shared guards.
    pub(crate) fn bytes_max(&self) -> usize {
        let blobs: usize = self.writes.iter().map(|it| it.blob().map_or(0, <[u8]>::len)).sum();
        TXN_BYTES
            + self.guard_count() * GUARD_NUMBER_BYTES
            + self.writes.len() * WRITE_BYTES
            + self.touches.len() * TOUCH_BYTES
            + blobs
            + self.audit.commitment.len()
            + self.audit.sealed.len()
            + self.answer.len()
    }
}

// Upper bounds of encoded sizes: the fixed fields, plus the longest possible tags and lengths.
/// A batch without txns: the proposer's index and head.
pub(crate) const BATCH_BYTES: usize = 64;
/// A guard: record id, kind and digest.
pub(crate) const GUARD_BYTES: usize = 48;
const GUARD_NUMBER_BYTES: usize = 3;
/// A write without the blob: two record ids.
const WRITE_BYTES: usize = 48;
const TOUCH_BYTES: usize = 28;
const TXN_BYTES: usize = 128;

/// Validates and encodes the writes and the audit entry that accompany a Raft membership change.
pub fn member_change(
    writes: &[Write],
    audit: SealedEntry,
) -> Result<proto::MemberChange, BodyError> {
    let shape = Shape {
        guards: 0,
        writes: writes.len(),
        touches: 0,
        audit: Some(&audit),
        token_bytes: 0,
        answer_bytes: 0,
    };
    check_shape(&shape)?;
    check_writes(writes.iter().map(Write::borrowed))?;
    let writes = writes.iter().map(Write::to_proto).collect();
    let change = proto::MemberChange { writes, audit: Some(audit) };
    let bytes = change.encoded_len();
    if bytes > MAX_BATCH_BYTES { Err(BodyError::TooLarge { bytes }) } else { Ok(change) }
}

/// The parts of a txn that have size limits.
pub(crate) struct Shape<'a> {
    pub(crate) guards: usize,
    pub(crate) writes: usize,
    pub(crate) touches: usize,
    pub(crate) audit: Option<&'a SealedEntry>,
    pub(crate) token_bytes: usize,
    pub(crate) answer_bytes: usize,
}

pub(crate) fn check_shape<'a>(shape: &Shape<'a>) -> Result<Sealed<'a>, BodyError> {
    if shape.guards > MAX_GUARDS_PER_TXN {
        return Err(BodyError::TooManyGuards { count: shape.guards });
    }
    if shape.writes > MAX_WRITES_PER_TXN {
        return Err(BodyError::TooManyWrites { count: shape.writes });
    }
    if shape.touches > MAX_TOUCHES_PER_TXN {
        return Err(BodyError::TooManyTouches { count: shape.touches });
    }
    if !matches!(shape.token_bytes, 0 | 32) {
        return Err(BodyError::TokenLength { bytes: shape.token_bytes });
    }
    if shape.answer_bytes > MAX_ANSWER {
        return Err(BodyError::AnswerTooLong { bytes: shape.answer_bytes });
    }
    if shape.answer_bytes > 0 && shape.token_bytes == 0 {
        return Err(BodyError::AnswerWithoutToken);
    }
    let entry = shape.audit.ok_or(BodyError::NoAudit)?;
    Ok(Sealed { entry, commitment: check_sealed(entry)? })
}

/// An encrypted audit entry with valid lengths, ready to be appended to the chain.
#[derive(Clone, Copy)]
pub(crate) struct Sealed<'a> {
    pub(crate) entry: &'a SealedEntry,
    pub(crate) commitment: [u8; 32],
}

/// The first 16 bytes of a txn's audit commitment. Txn ids are predictable, but fingerprints are
/// random, so a compromised member cannot plant outcomes for the future txns of another node.
pub(crate) type Mark = [u8; 16];

impl Sealed<'_> {
    pub(crate) fn mark(&self) -> Mark {
        self.commitment.first_chunk().copied().unwrap_or_default()
    }
}

pub(crate) fn check_writes<'a>(
    writes: impl Iterator<Item = WriteRef<'a>>,
) -> Result<(), BodyError> {
    let mut seen = BTreeSet::new();
    for WriteRef { record, op } in writes {
        if let OpRef::Put { blob, parent } = op {
            let bytes = blob.len();
            if bytes > MAX_BLOB_BYTES {
                return Err(BodyError::BlobTooLarge { record, bytes });
            }
            if parent == Some(record) {
                return Err(BodyError::UnderItself { record });
            }
        }
        if !seen.insert(record) {
            return Err(BodyError::WrittenTwice { record });
        }
    }
    Ok(())
}

/// The reason why a txn is malformed. The proposer is at fault.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[expect(missing_docs, reason = "the messages explain the variants and fields")]
pub enum BodyError {
    #[error("the txn has {count} guards; the limit is {MAX_GUARDS_PER_TXN}")]
    TooManyGuards { count: usize },
    #[error("the txn writes {count} records; the limit is {MAX_WRITES_PER_TXN}")]
    TooManyWrites { count: usize },
    #[error("the txn has {count} record uses; the limit is {MAX_TOUCHES_PER_TXN}")]
    TooManyTouches { count: usize },
    #[error("the quota for {family} is 0 and can never be met")]
    FewerThanNone { family: Family },
    #[error("the blob of {record} has {bytes} bytes, more than {MAX_BLOB_BYTES}")]
    BlobTooLarge { record: RecordId, bytes: usize },
    #[error("the txn writes {record} twice")]
    WrittenTwice { record: RecordId },
    #[error("the txn makes {record} its own parent")]
    UnderItself { record: RecordId },
    #[error("the idempotency key has {bytes} bytes instead of 32")]
    TokenLength { bytes: usize },
    #[error("the response for retries has {bytes} bytes; the limit is {MAX_ANSWER}")]
    AnswerTooLong { bytes: usize },
    #[error("the txn has a response for retries, but no idempotency key")]
    AnswerWithoutToken,
    #[error("the txn has no audit entry")]
    NoAudit,
    #[error(transparent)]
    Audit(#[from] StepError),
    #[error("the txn may encode to {bytes} bytes, more than the {MAX_BATCH_BYTES} of a batch")]
    TooLarge { bytes: usize },
    #[error("guard {number} of the batch is missing or malformed")]
    Guard { number: u32 },
    #[error("write {position} is malformed")]
    Write { position: usize },
    #[error("record use {position} is malformed")]
    Touch { position: usize },
    /// The batch that contains the txn exceeds a limit.
    #[error("the batch is too large: {txns} txns and {bytes} bytes")]
    Batch { txns: usize, bytes: usize },
}
