//! The content of a transaction (txn), and its validation.
//!
//! A node *decides* a request against its local, possibly stale state. The resulting txn has:
//!
//! - *Guards*: preconditions that state what the decision read. A guard covers a record, the last
//!   use of a record, or a *child set* (all records of a kind under a parent). If a guard fails
//!   when the txn is applied, the txn *conflicts* and has no effect.
//! - Writes of *blobs*, the contents of records.
//! - *Record uses*: updates of a record's last-use time.
//! - *Counted uses*, which raise the counters of limits on uses.
//! - An encrypted audit entry.
//!
//! The node's *proposer* task assigns a [`TxnId`](crate::TxnId) and sends the txn in a
//! [batch](crate::BatchBuilder). The proposer and the replicas share `check_sizes` and
//! `check_writes`.

use std::collections::{BTreeMap, BTreeSet};

use conclave_audit::{ChainError, check_encrypted};
use conclave_crypto::sha256;
use conclave_proto::audit::EncryptedEntry;
use conclave_proto::store as proto;
use prost::Message;

use crate::limits::{
    MAX_BATCH_BYTES, MAX_BLOB_BYTES, MAX_GROUPS_PER_TXN, MAX_GUARDS_PER_TXN, MAX_RESPONSE_BYTES,
    MAX_USES_PER_TXN, MAX_WRITES_PER_TXN,
};
use crate::txn::guard::Guard;
use crate::txn::write::{RecordUse, Write, WriteOp};
use crate::{ChildSet, CountedUse, CounterId, GuardDigest, RecordId};

/// A txn that has no id yet.
#[derive(Clone, Debug, PartialEq)]
pub struct TxnBody {
    /// Cluster time of the decision, in milliseconds.
    pub now_ms: u64,
    /// The version of every record that the decision read. `None`: the record was absent.
    pub guards: BTreeMap<RecordId, Option<GuardDigest>>,
    /// The digest of every child set that the decision listed. `None`: the set was empty.
    pub unchanged_sets: BTreeMap<ChildSet, Option<GuardDigest>>,
    /// Quotas, at least 1: the txn conflicts unless the set has fewer children than the quota. The
    /// writes of earlier txns count, also within a batch, but the txn's own writes do not. To add
    /// `n` children to a set of at most `max`, use the quota `max - n + 1`.
    pub quotas: BTreeMap<ChildSet, u32>,
    /// The [`audit_index`](crate::LastUse::audit_index) of every last use that the decision read.
    /// `None`: the record was never used. The uses of earlier txns count, also within a batch, but
    /// the txn's own uses do not.
    pub unchanged_uses: BTreeMap<RecordId, Option<u64>>,
    /// Limits on uses, at least 1: the txn conflicts unless the counter has fewer uses. Earlier
    /// txns count, also within a batch, but this txn does not.
    pub use_limits: BTreeMap<CounterId, u32>,
    /// Sorted by group, with each group at most once.
    pub counted: Vec<CountedUse>,
    /// At most one write per record.
    pub writes: Vec<Write>,
    /// Record uses, applied after the writes, so a txn can use a record that it creates. If a
    /// record appears twice, the later use wins.
    pub uses: Vec<RecordUse>,
    /// The audit entry. Every txn has exactly one.
    pub audit: EncryptedEntry,
    /// The idempotency key of a mutation.
    pub idempotency_key: Option<[u8; 32]>,
    /// The encrypted response for retries. Requires an idempotency key. If the response is empty,
    /// the key is looked up but not stored.
    pub response: Vec<u8>,
}

impl TxnBody {
    /// Creates a txn that only appends an audit entry.
    pub const fn new(now_ms: u64, audit: EncryptedEntry) -> TxnBody {
        TxnBody {
            now_ms,
            guards: BTreeMap::new(),
            unchanged_sets: BTreeMap::new(),
            quotas: BTreeMap::new(),
            unchanged_uses: BTreeMap::new(),
            use_limits: BTreeMap::new(),
            counted: Vec::new(),
            writes: Vec::new(),
            uses: Vec::new(),
            audit,
            idempotency_key: None,
            response: Vec::new(),
        }
    }

    /// Checks the txn as a replica would. A valid txn is never rejected as malformed later.
    pub fn validate(&self) -> Result<(), BodyError> {
        check_sizes(&TxnSizes {
            guards: self.guard_count(),
            writes: self.writes.len(),
            uses: self.uses.len(),
            audit: Some(&self.audit),
            idempotency_key_bytes: self
                .idempotency_key
                .map_or(0, |idempotency_key| idempotency_key.len()),
            response_bytes: self.response.len(),
        })?;
        check_writes(&self.writes)?;
        check_counted(&self.counted)?;
        if self.use_limits.values().any(|limit| *limit == 0) {
            return Err(BodyError::ZeroLimit);
        }
        if let Some((&set, _)) = self.quotas.iter().find(|(_, quota)| **quota == 0) {
            return Err(BodyError::ZeroQuota { set });
        }
        let bytes = BATCH_BYTES + self.bytes_max() + self.guard_count() * GUARD_BYTES;
        if bytes > MAX_BATCH_BYTES { Err(BodyError::TooLarge { bytes }) } else { Ok(()) }
    }

    /// The guards of all types, in the order of evaluation.
    pub(crate) fn all_guards(&self) -> impl Iterator<Item = Guard> + '_ {
        let records = self.guards.iter().map(|(id, digest)| Guard::Record(*id, *digest));
        let unchanged_sets =
            self.unchanged_sets.iter().map(|(set, digest)| Guard::SetUnchanged(*set, *digest));
        let count_below = self.quotas.iter().map(|(set, quota)| Guard::CountBelow(*set, *quota));
        let unchanged_uses =
            self.unchanged_uses.iter().map(|(id, index)| Guard::UseUnchanged(*id, *index));
        let uses_below = self.use_limits.iter().map(|(id, limit)| Guard::UsesBelow(*id, *limit));
        records.chain(unchanged_sets).chain(count_below).chain(unchanged_uses).chain(uses_below)
    }

    fn guard_count(&self) -> usize {
        self.guards.len()
            + self.unchanged_sets.len()
            + self.quotas.len()
            + self.unchanged_uses.len()
            + self.use_limits.len()
    }

    /// An upper bound of the txn's encoded size in a batch, without the shared guards.
    pub(crate) fn bytes_max(&self) -> usize {
        let blobs: usize =
            self.writes.iter().map(|write| write.blob().map_or(0, <[u8]>::len)).sum();
        TXN_BYTES
            + self.guard_count() * GUARD_NUMBER_BYTES
            + self.writes.len() * WRITE_BYTES
            + self.uses.len() * USE_BYTES
            + self.counted.len() * COUNTED_BYTES
            + blobs
            + self.audit.commitment.len()
            + self.audit.ciphertext.len()
            + self.response.len()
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
const USE_BYTES: usize = 28;
const COUNTED_BYTES: usize = 56;
const TXN_BYTES: usize = 128;

/// Validates and encodes the writes and the audit entry that accompany a Raft membership change.
pub fn member_change(
    writes: &[Write],
    audit: EncryptedEntry,
) -> Result<proto::MemberChange, BodyError> {
    let sizes = TxnSizes {
        guards: 0,
        writes: writes.len(),
        uses: 0,
        audit: Some(&audit),
        idempotency_key_bytes: 0,
        response_bytes: 0,
    };
    check_sizes(&sizes)?;
    check_writes(writes)?;
    let writes = writes.iter().map(Write::to_proto).collect();
    let change = proto::MemberChange { writes, audit: Some(audit) };
    let bytes = change.encoded_len();
    if bytes > MAX_BATCH_BYTES { Err(BodyError::TooLarge { bytes }) } else { Ok(change) }
}

/// The parts of a txn that have size limits.
pub(crate) struct TxnSizes<'a> {
    pub(crate) guards: usize,
    pub(crate) writes: usize,
    pub(crate) uses: usize,
    pub(crate) audit: Option<&'a EncryptedEntry>,
    pub(crate) idempotency_key_bytes: usize,
    pub(crate) response_bytes: usize,
}

pub(crate) fn check_sizes(sizes: &TxnSizes<'_>) -> Result<(), BodyError> {
    if sizes.guards > MAX_GUARDS_PER_TXN {
        return Err(BodyError::TooManyGuards { count: sizes.guards });
    }
    if sizes.writes > MAX_WRITES_PER_TXN {
        return Err(BodyError::TooManyWrites { count: sizes.writes });
    }
    if sizes.uses > MAX_USES_PER_TXN {
        return Err(BodyError::TooManyUses { count: sizes.uses });
    }
    if !matches!(sizes.idempotency_key_bytes, 0 | 32) {
        return Err(BodyError::IdempotencyKeyLength { bytes: sizes.idempotency_key_bytes });
    }
    if sizes.response_bytes > MAX_RESPONSE_BYTES {
        return Err(BodyError::ResponseTooLong { bytes: sizes.response_bytes });
    }
    if sizes.response_bytes > 0 && sizes.idempotency_key_bytes == 0 {
        return Err(BodyError::ResponseWithoutKey);
    }
    check_encrypted(sizes.audit.ok_or(BodyError::NoAudit)?)?;
    Ok(())
}

/// An encrypted audit entry with valid lengths, ready to be appended to the chain.
pub(crate) struct CheckedEntry {
    pub(crate) entry: EncryptedEntry,
    pub(crate) commitment: [u8; 32],
    pub(crate) ciphertext_sha256: [u8; 32],
}

/// The first 16 bytes of a txn's audit commitment, the salted hash of the audit entry.
///
/// Txn ids are predictable, so a compromised node could send a txn under the id of another node's
/// future txn. The real txn would then count as a duplicate and get the forged txn's outcome.
/// Fingerprints are unpredictable, so a duplicate must also have the same fingerprint.
pub(crate) type Fingerprint = [u8; 16];

impl CheckedEntry {
    pub(crate) fn parse(entry: Option<EncryptedEntry>) -> Result<CheckedEntry, BodyError> {
        let mut entry = entry.ok_or(BodyError::NoAudit)?;
        let commitment = check_encrypted(&entry)?;
        // The entry outlives its command, and a field that was encoded twice leaves spare capacity.
        entry.commitment.shrink_to_fit();
        entry.ciphertext.shrink_to_fit();
        let ciphertext_sha256 = sha256(&[&entry.ciphertext]);
        Ok(CheckedEntry { entry, commitment, ciphertext_sha256 })
    }

    pub(crate) fn fingerprint(&self) -> Fingerprint {
        self.commitment.first_chunk().copied().unwrap_or_default()
    }
}

pub(crate) fn check_writes(writes: &[Write]) -> Result<(), BodyError> {
    let mut seen = BTreeSet::new();
    for &Write { record, ref op } in writes {
        if let WriteOp::Put { blob, parent } = op {
            let bytes = blob.len();
            if bytes > MAX_BLOB_BYTES {
                return Err(BodyError::BlobTooLarge { record, bytes });
            }
            if *parent == Some(record) {
                return Err(BodyError::OwnParent { record });
            }
        }
        if !seen.insert(record) {
            return Err(BodyError::WrittenTwice { record });
        }
    }
    Ok(())
}

pub(crate) fn check_counted(counted: &[CountedUse]) -> Result<(), BodyError> {
    let is_valid = counted.len() <= MAX_GROUPS_PER_TXN
        && counted.iter().all(CountedUse::is_valid)
        && counted.is_sorted_by(|a, b| a.group < b.group);
    if is_valid { Ok(()) } else { Err(BodyError::CountedUses) }
}

/// The reason why a txn is malformed. The proposer is at fault.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[expect(missing_docs, reason = "the messages explain the variants and fields")]
pub enum BodyError {
    #[error("the transaction has {count} guards; the limit is {MAX_GUARDS_PER_TXN}")]
    TooManyGuards { count: usize },
    #[error("the transaction writes {count} records; the limit is {MAX_WRITES_PER_TXN}")]
    TooManyWrites { count: usize },
    #[error("the transaction has {count} record uses; the limit is {MAX_USES_PER_TXN}")]
    TooManyUses { count: usize },
    #[error("the quota for {set} is 0 and can never be met")]
    ZeroQuota { set: ChildSet },
    #[error("a limit on uses is 0 and can never be met")]
    ZeroLimit,
    #[error("the counted uses are malformed, unsorted, or more than {MAX_GROUPS_PER_TXN}")]
    CountedUses,
    #[error("the blob of {record} has {bytes} bytes, more than {MAX_BLOB_BYTES}")]
    BlobTooLarge { record: RecordId, bytes: usize },
    #[error("the transaction writes {record} twice")]
    WrittenTwice { record: RecordId },
    #[error("the transaction makes {record} its own parent")]
    OwnParent { record: RecordId },
    #[error("the idempotency key has {bytes} bytes instead of 32")]
    IdempotencyKeyLength { bytes: usize },
    #[error("the response for retries has {bytes} bytes; the limit is {MAX_RESPONSE_BYTES}")]
    ResponseTooLong { bytes: usize },
    #[error("the transaction has a response for retries, but no idempotency key")]
    ResponseWithoutKey,
    #[error("the transaction has no audit entry")]
    NoAudit,
    #[error(transparent)]
    Audit(#[from] ChainError),
    #[error(
        "the transaction may encode to {bytes} bytes, more than the {MAX_BATCH_BYTES} of a batch"
    )]
    TooLarge { bytes: usize },
    #[error("guard {number} of the batch is missing or malformed")]
    Guard { number: u32 },
    #[error("write {position} is malformed")]
    Write { position: usize },
    #[error("record use {position} is malformed")]
    RecordUse { position: usize },
    /// The batch that contains the txn exceeds a limit.
    #[error("the batch is too large: {txns} transactions and {bytes} bytes")]
    Batch { txns: usize, bytes: usize },
}
