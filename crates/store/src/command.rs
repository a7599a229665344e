//! Parses a command (the payload of a Raft log entry) into checked types, before the state
//! changes.
//!
//! A command is one of:
//!
//! - A batch of transactions (*txns*). Each txn has *guards* (preconditions), writes, *record uses*
//!   (updates of a record's last-use time) and an audit entry.
//! - The registration of a client session (Raft dissertation, section 6.3).
//! - A checkpoint, at which every replica notes digests of its state for comparison.
//! - The writes and the audit entry that accompany a Raft membership change.
//!
//! Invalid input is handled in three ways:
//!
//! - A malformed txn is rejected on every replica. The rest of the batch is applied.
//! - A malformed session registration has no effect.
//! - An unknown operation or record kind is [`Fatal`]. A newer version may understand the command,
//!   so skipping it would make the replicas diverge permanently.
//!
//! Leader and followers call [`CheckedCommand::parse`] before appending, so fatal commands stay out
//! of the log. Parsing also hashes the blobs and the audit entries. This needs no state, so it runs
//! beside apply, which can use only one core.

use conclave_proto::Feature;
use conclave_proto::store as proto;
use prost::Message;

use crate::limits::{MAX_BATCH_BYTES, MAX_TXNS_PER_BATCH, MAX_WRITES_PER_TXN};
use crate::txn::body::{CheckedEntry, TxnSizes, check_counted, check_sizes, check_writes};
use crate::txn::guard::{BatchGuards, Guard};
use crate::txn::write::{CheckedWrite, RecordUse, Write, WriteOp};
use crate::{
    BodyError, ChildSet, CountedUse, CounterId, GuardDigest, RecordId, RecordIdError, TimeMs,
    TxnId, feature_level,
};

/// The highest feature level that this version can apply. A command's *feature level* is the
/// version of the state machine that the command requires. See [`feature_level`].
pub const FEATURE_LEVEL: u32 = Feature::LEVEL_MAX;

/// An error that stops the node, because applying the log entry would make the replica diverge.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[expect(missing_docs, reason = "the messages explain the variants and fields")]
pub enum Fatal {
    #[error(
        "the log needs feature level {needed}, this version supports {FEATURE_LEVEL}; upgrade this node"
    )]
    FeatureLevel { needed: u32 },
    #[error("the Raft log contains an operation unknown to this version; upgrade this node")]
    UnknownOperation,
    #[error("the Raft log contains a kind of write unknown to this version; upgrade this node")]
    UnknownWrite,
    #[error(
        "the Raft log contains records of kind {kind}, unknown to this version; upgrade this node"
    )]
    UnknownKind { kind: u8 },
    /// Raft's membership has changed, but the accompanying records cannot be written.
    #[error("the Raft log contains a malformed membership change")]
    MemberChange(#[source] BodyError),
    /// The replica skipped or repeated a log entry.
    #[error(
        "cannot apply Raft log entry {index} out of order, after entry {applied}; replace this node with `conclave node replace`"
    )]
    OutOfOrder { index: u64, applied: u64 },
}

/// A command that may enter the log. Its txns may still conflict or be rejected.
///
/// The type has no encoding, so every node computes the digests in it by itself.
pub struct CheckedCommand {
    pub(crate) time: TimeMs,
    pub(crate) op: ParsedCommand,
}

impl CheckedCommand {
    /// Checks `command`, and hashes its blobs and audit entries.
    pub fn parse(command: proto::Command) -> Result<CheckedCommand, Fatal> {
        require_level(command.feature_level)?;
        let op = parse_op(command.op.ok_or(Fatal::UnknownOperation)?)?;
        Ok(CheckedCommand { time: TimeMs(command.time_ms), op })
    }

    /// Whether this is a batch with txns, none of which writes a record.
    pub fn has_only_uses(&self) -> bool {
        let is_use =
            |txn: &ParsedTxn| txn.content.as_ref().is_ok_and(|it| it.update.writes.is_empty());
        matches!(&self.op, ParsedCommand::Batch { txns, .. } if !txns.is_empty() && txns.iter().all(is_use))
    }
}

pub(crate) enum ParsedCommand {
    Batch {
        guards: BatchGuards,
        txns: Vec<ParsedTxn>,
    },
    /// The Raft id and nonce of a new session. `None` if either is malformed.
    Register(Option<(u64, [u8; 16])>),
    Checkpoint,
    MemberChange(StateUpdate),
}

pub(crate) struct ParsedTxn {
    pub(crate) id: TxnId,
    pub(crate) content: Result<TxnContent, BodyError>,
}

pub(crate) struct TxnContent {
    pub(crate) now_ms: u64,
    /// Positions of well-formed guards in the [`BatchGuards`].
    pub(crate) guards: Vec<u32>,
    pub(crate) counted: Vec<CountedUse>,
    pub(crate) update: StateUpdate,
    pub(crate) idempotency_key: Option<[u8; 32]>,
    pub(crate) response: Vec<u8>,
}

/// The state changes of a committed txn or of a membership change.
pub(crate) struct StateUpdate {
    pub(crate) writes: Vec<CheckedWrite>,
    pub(crate) uses: Vec<RecordUse>,
    pub(crate) audit: CheckedEntry,
}

fn parse_op(op: proto::command::Op) -> Result<ParsedCommand, Fatal> {
    use proto::command::Op as Wire;
    Ok(match op {
        Wire::Batch(batch) => parse_batch(batch)?,
        Wire::RegisterSession(register) => match register.nonce.as_slice().try_into() {
            Ok(nonce) if register.raft_id != 0 => {
                ParsedCommand::Register(Some((register.raft_id, nonce)))
            }
            _ => ParsedCommand::Register(None),
        },
        Wire::Checkpoint(_) => ParsedCommand::Checkpoint,
        Wire::MemberChange(change) => match parse_member_change(change) {
            Ok(update) => ParsedCommand::MemberChange(update),
            Err(ParseError::Fatal(fatal)) => return Err(fatal),
            Err(ParseError::Malformed(error)) => return Err(Fatal::MemberChange(error)),
        },
    })
}

fn require_level(needed: u32) -> Result<(), Fatal> {
    if needed > FEATURE_LEVEL { Err(Fatal::FeatureLevel { needed }) } else { Ok(()) }
}

fn parse_batch(batch: proto::Batch) -> Result<ParsedCommand, Fatal> {
    let guards = batch.guards.iter().map(parse_guard).collect::<Result<Vec<_>, Fatal>>()?;
    let guards = BatchGuards::new(guards);
    let (txns, bytes) = (batch.txns.len(), batch.encoded_len());
    let fits = txns <= MAX_TXNS_PER_BATCH && bytes <= MAX_BATCH_BYTES;
    let mut parsed: Vec<ParsedTxn> = Vec::with_capacity(txns);
    for txn in batch.txns {
        let id = TxnId { session: txn.session, sequence: txn.sequence };
        let previous = parsed.last().and_then(|previous| previous.content.as_ref().ok());
        let earlier = previous.map(|content| content.update.writes.as_slice()).unwrap_or_default();
        let content = match parse_txn(txn, &guards, earlier) {
            Err(ParseError::Fatal(fatal)) => return Err(fatal),
            _ if !fits => Err(BodyError::Batch { txns, bytes }),
            Err(ParseError::Malformed(error)) => Err(error),
            Ok(content) => Ok(content),
        };
        parsed.push(ParsedTxn { id, content });
    }
    Ok(ParsedCommand::Batch { guards, txns: parsed })
}

/// Returns `None` for a malformed guard. Only the txns that refer to the guard are rejected.
fn parse_guard(guard: &proto::Guard) -> Result<Option<Guard>, Fatal> {
    use proto::guard::Condition;
    let Some(condition) = &guard.condition else {
        let Some(record) = parse_record(&guard.record)? else { return Ok(None) };
        return Ok(parse_digest(&guard.digest).map(|digest| Guard::Record(record, digest)));
    };
    let parsed = match condition {
        Condition::SetUnchanged(unchanged) => parse_child_set(unchanged.child_set.as_ref())?
            .zip(parse_digest(&unchanged.digest))
            .map(|(set, digest)| Guard::SetUnchanged(set, digest)),
        Condition::CountBelow(count_below) => parse_child_set(count_below.child_set.as_ref())?
            .filter(|_| count_below.limit > 0)
            .map(|set| Guard::CountBelow(set, count_below.limit)),
        Condition::UseUnchanged(unchanged) => parse_record(&unchanged.record)?
            .map(|record| Guard::UseUnchanged(record, unchanged.audit_index)),
        Condition::UsesBelow(below) => (below.counter.as_ref().and_then(CounterId::parse))
            .filter(|_| below.limit > 0)
            .map(|counter| Guard::UsesBelow(counter, below.limit)),
    };
    Ok(parsed.filter(|_| guard.record.is_empty() && guard.digest.is_empty()))
}

/// Returns `Some(None)` for an empty field, which means an absent record or an empty child set.
/// Returns `None` if the length is neither 0 nor 16 bytes.
fn parse_digest(bytes: &[u8]) -> Option<Option<GuardDigest>> {
    match bytes {
        [] => Some(None),
        digest => GuardDigest::parse(digest).ok().map(Some),
    }
}

/// Returns `None` if the message is absent or the parent id has the wrong length.
fn parse_child_set(set: Option<&proto::ChildSet>) -> Result<Option<ChildSet>, Fatal> {
    let Some(set) = set else { return Ok(None) };
    fatal_if_unknown_kind(ChildSet::parse(set))
}

fn parse_txn(
    txn: proto::Txn,
    guards: &BatchGuards,
    earlier: &[CheckedWrite],
) -> Result<TxnContent, ParseError> {
    let (writes, uses) = (parse_writes(txn.writes), parse_uses(&txn.uses));
    // A fatal error takes precedence: a malformed write must not hide an unknown record kind.
    let (writes, uses) = match (writes, uses) {
        (Err(ParseError::Fatal(fatal)), _) | (_, Err(ParseError::Fatal(fatal))) => {
            return Err(fatal.into());
        }
        (writes, uses) => (writes?, uses?),
    };
    check_sizes(&TxnSizes {
        guards: txn.guards.len(),
        writes: writes.len(),
        uses: uses.len(),
        audit: txn.audit.as_ref(),
        idempotency_key_bytes: txn.idempotency_key.len(),
        response_bytes: txn.response.len(),
    })?;
    check_writes(&writes)?;
    let counted: Option<Vec<_>> = txn.counted.into_iter().map(CountedUse::parse).collect();
    let counted = counted.ok_or(BodyError::CountedUses)?;
    check_counted(&counted)?;
    if let Some(&number) = txn.guards.iter().find(|number| guards.get(**number).is_none()) {
        return Err(BodyError::Guard { number }.into());
    }
    let writes = writes.into_iter().map(|write| CheckedWrite::new(write, earlier)).collect();
    Ok(TxnContent {
        now_ms: txn.now_ms,
        guards: txn.guards,
        counted,
        update: StateUpdate { writes, uses, audit: CheckedEntry::parse(txn.audit)? },
        idempotency_key: txn.idempotency_key.as_slice().try_into().ok(),
        response: txn.response,
    })
}

fn parse_member_change(change: proto::MemberChange) -> Result<StateUpdate, ParseError> {
    let bytes = change.encoded_len();
    if bytes > MAX_BATCH_BYTES {
        return Err(BodyError::TooLarge { bytes }.into());
    }
    let writes = parse_writes(change.writes)?;
    check_sizes(&TxnSizes {
        guards: 0,
        writes: writes.len(),
        uses: 0,
        audit: change.audit.as_ref(),
        idempotency_key_bytes: 0,
        response_bytes: 0,
    })?;
    check_writes(&writes)?;
    let writes = writes.into_iter().map(|write| CheckedWrite::new(write, &[])).collect();
    Ok(StateUpdate { writes, uses: Vec::new(), audit: CheckedEntry::parse(change.audit)? })
}

/// The writes of a saved change. `None` unless a txn could have had them.
pub(crate) fn parse_saved_writes(writes: Vec<proto::Write>) -> Option<Vec<Write>> {
    let writes = parse_writes(writes).ok()?;
    (writes.len() <= MAX_WRITES_PER_TXN && check_writes(&writes).is_ok()).then_some(writes)
}

/// Continues after a malformed write, because a later write may cause a fatal error.
fn parse_writes(writes: Vec<proto::Write>) -> Result<Vec<Write>, ParseError> {
    use proto::write::Op as Wire;
    let mut parsed = Vec::with_capacity(writes.len());
    let mut malformed = None;
    for (position, write) in writes.into_iter().enumerate() {
        let record = parse_record(&write.record)?;
        let parent = match write.parent.as_slice() {
            [] => Some(None),
            bytes => parse_record(bytes)?.map(Some),
        };
        let op = match (write.op.ok_or(Fatal::UnknownWrite)?, parent) {
            (Wire::Put(blob), Some(parent)) => Some(WriteOp::Put { blob, parent }),
            (Wire::Delete(true), Some(None)) => Some(WriteOp::Delete),
            _ => None,
        };
        match (record, op) {
            (Some(record), Some(op)) => {
                let write = Write { record, op };
                feature_level::written_by(record, write.blob()).map_or(Ok(()), require_level)?;
                parsed.push(write);
            }
            _ => malformed = malformed.or(Some(BodyError::Write { position })),
        }
    }
    malformed.map_or(Ok(parsed), |error| Err(error.into()))
}

/// Continues after a malformed use, because a later use may cause a fatal error.
fn parse_uses(uses: &[proto::RecordUse]) -> Result<Vec<RecordUse>, ParseError> {
    let mut parsed = Vec::with_capacity(uses.len());
    let mut malformed = None;
    for (position, record_use) in uses.iter().enumerate() {
        match parse_record(&record_use.record)? {
            Some(record) => parsed.push(RecordUse { record, operation: record_use.operation }),
            None => malformed = malformed.or(Some(BodyError::RecordUse { position })),
        }
    }
    malformed.map_or(Ok(parsed), |error| Err(error.into()))
}

/// Returns `None` if the id has the wrong length.
fn parse_record(bytes: &[u8]) -> Result<Option<RecordId>, Fatal> {
    fatal_if_unknown_kind(RecordId::parse(bytes))
}

fn fatal_if_unknown_kind<T>(parsed: Result<T, RecordIdError>) -> Result<Option<T>, Fatal> {
    match parsed {
        Ok(parsed) => Ok(Some(parsed)),
        Err(RecordIdError::Length { .. }) => Ok(None),
        Err(RecordIdError::UnknownKind { kind }) => Err(Fatal::UnknownKind { kind }),
    }
}

enum ParseError {
    Fatal(Fatal),
    Malformed(BodyError),
}

impl From<Fatal> for ParseError {
    fn from(fatal: Fatal) -> Self {
        ParseError::Fatal(fatal)
    }
}

impl From<BodyError> for ParseError {
    fn from(error: BodyError) -> Self {
        ParseError::Malformed(error)
    }
}
