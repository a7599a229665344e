//! Parses a command (the payload of a Raft log entry) into checked types. `State::apply` parses the
//! whole command before the state changes.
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
//! Leader and followers call [`check_command`] before appending, so fatal commands stay out of the
//! log.

use conclave_proto::Feature;
use conclave_proto::store as proto;
use prost::Message;

use crate::limits::{MAX_BATCH_BYTES, MAX_TXNS_PER_BATCH};
use crate::txn::body::{CheckedEntry, TxnSizes, check_sizes, check_writes};
use crate::txn::guard::Guard;
use crate::txn::write::{RecordUse, WriteOpRef, WriteRef};
use crate::{BodyError, ChildSet, GuardDigest, RecordId, RecordIdError, TxnId, feature_level};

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

/// Checks that `command` may enter the log. The txns may still conflict or be rejected.
pub fn check_command(command: &proto::Command) -> Result<(), Fatal> {
    parse(command).map(|_| ())
}

pub(crate) enum ParsedCommand<'a> {
    Batch(Vec<ParsedTxn<'a>>),
    /// The Raft id and nonce of a new session. `None` if either is malformed.
    Register(Option<(u64, [u8; 16])>),
    Checkpoint,
    MemberChange {
        writes: Vec<WriteRef<'a>>,
        audit: CheckedEntry<'a>,
    },
}

pub(crate) struct ParsedTxn<'a> {
    pub(crate) id: TxnId,
    pub(crate) content: Result<TxnContent<'a>, BodyError>,
}

pub(crate) struct TxnContent<'a> {
    pub(crate) now_ms: u64,
    pub(crate) guards: Vec<Guard>,
    pub(crate) writes: Vec<WriteRef<'a>>,
    pub(crate) uses: Vec<RecordUse>,
    pub(crate) audit: CheckedEntry<'a>,
    pub(crate) idempotency_key: Option<[u8; 32]>,
    pub(crate) response: &'a [u8],
}

pub(crate) fn parse(command: &proto::Command) -> Result<ParsedCommand<'_>, Fatal> {
    use proto::command::Op as Wire;
    require_level(command.feature_level)?;
    Ok(match command.op.as_ref().ok_or(Fatal::UnknownOperation)? {
        Wire::Batch(batch) => ParsedCommand::Batch(parse_batch(batch)?),
        Wire::RegisterSession(register) => match register.nonce.as_slice().try_into() {
            Ok(nonce) if register.raft_id != 0 => {
                ParsedCommand::Register(Some((register.raft_id, nonce)))
            }
            _ => ParsedCommand::Register(None),
        },
        Wire::Checkpoint(_) => ParsedCommand::Checkpoint,
        Wire::MemberChange(change) => match parse_member_change(change) {
            Ok(parsed) => parsed,
            Err(ParseError::Fatal(fatal)) => return Err(fatal),
            Err(ParseError::Malformed(error)) => return Err(Fatal::MemberChange(error)),
        },
    })
}

fn require_level(needed: u32) -> Result<(), Fatal> {
    if needed > FEATURE_LEVEL { Err(Fatal::FeatureLevel { needed }) } else { Ok(()) }
}

fn parse_batch(batch: &proto::Batch) -> Result<Vec<ParsedTxn<'_>>, Fatal> {
    let guards = batch.guards.iter().map(parse_guard).collect::<Result<Vec<_>, Fatal>>()?;
    let (txns, bytes) = (batch.txns.len(), batch.encoded_len());
    let fits = txns <= MAX_TXNS_PER_BATCH && bytes <= MAX_BATCH_BYTES;
    let mut parsed = Vec::new();
    for txn in &batch.txns {
        let content = match parse_txn(txn, &guards) {
            Err(ParseError::Fatal(fatal)) => return Err(fatal),
            _ if !fits => Err(BodyError::Batch { txns, bytes }),
            Err(ParseError::Malformed(error)) => Err(error),
            Ok(content) => Ok(content),
        };
        let id = TxnId { session: txn.session, sequence: txn.sequence };
        parsed.push(ParsedTxn { id, content });
    }
    Ok(parsed)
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

fn parse_txn<'a>(
    txn: &'a proto::Txn,
    guards: &[Option<Guard>],
) -> Result<TxnContent<'a>, ParseError> {
    let (writes, uses) = (parse_writes(&txn.writes), parse_uses(&txn.uses));
    // A fatal error takes precedence: a malformed write must not hide an unknown record kind.
    let (writes, uses) = match (writes, uses) {
        (Err(ParseError::Fatal(fatal)), _) | (_, Err(ParseError::Fatal(fatal))) => {
            return Err(fatal.into());
        }
        (writes, uses) => (writes?, uses?),
    };
    let audit = check_sizes(&TxnSizes {
        guards: txn.guards.len(),
        writes: writes.len(),
        uses: uses.len(),
        audit: txn.audit.as_ref(),
        idempotency_key_bytes: txn.idempotency_key.len(),
        response_bytes: txn.response.len(),
    })?;
    check_writes(writes.iter().copied())?;
    // The txns of a batch share one list of guards, and refer to a guard by its position.
    let mut txn_guards = Vec::with_capacity(txn.guards.len());
    for &number in &txn.guards {
        let Some(Some(guard)) = guards.get(number as usize) else {
            return Err(BodyError::Guard { number }.into());
        };
        txn_guards.push(*guard);
    }
    Ok(TxnContent {
        now_ms: txn.now_ms,
        guards: txn_guards,
        writes,
        uses,
        audit,
        idempotency_key: txn.idempotency_key.as_slice().try_into().ok(),
        response: &txn.response,
    })
}

fn parse_member_change(change: &proto::MemberChange) -> Result<ParsedCommand<'_>, ParseError> {
    let bytes = change.encoded_len();
    if bytes > MAX_BATCH_BYTES {
        return Err(BodyError::TooLarge { bytes }.into());
    }
    let writes = parse_writes(&change.writes)?;
    let audit = check_sizes(&TxnSizes {
        guards: 0,
        writes: writes.len(),
        uses: 0,
        audit: change.audit.as_ref(),
        idempotency_key_bytes: 0,
        response_bytes: 0,
    })?;
    check_writes(writes.iter().copied())?;
    Ok(ParsedCommand::MemberChange { writes, audit })
}

/// Continues after a malformed write, because a later write may cause a fatal error.
fn parse_writes(writes: &[proto::Write]) -> Result<Vec<WriteRef<'_>>, ParseError> {
    use proto::write::Op as Wire;
    let mut parsed = Vec::with_capacity(writes.len());
    let mut malformed = None;
    for (position, write) in writes.iter().enumerate() {
        let record = parse_record(&write.record)?;
        let parent = match write.parent.as_slice() {
            [] => Some(None),
            bytes => parse_record(bytes)?.map(Some),
        };
        let op = match (write.op.as_ref().ok_or(Fatal::UnknownWrite)?, parent) {
            (Wire::Put(blob), Some(parent)) => Some(WriteOpRef::Put { blob, parent }),
            (Wire::Delete(true), Some(None)) => Some(WriteOpRef::Delete),
            _ => None,
        };
        match (record, op) {
            (Some(record), Some(op)) => {
                let write = WriteRef { record, op };
                feature_level::written_by(write).map_or(Ok(()), require_level)?;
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
