//! The records of the Raft log. Each durable write is a *batch* of records in a file (*segment*). A
//! record is a change to the log, the prologue of a segment, or a MAC, and has its own checksum.
//!
//! The writer and the replay both advance [`LogMeta`] with [`LogMeta::apply`], so the replay always
//! reaches the writer's state.

use bytes::Bytes;
use conclave_proto::raft as proto;
use prost::Message;

use super::history::{BatchHash, HistoryDigest};
use crate::codec::{
    CodecError, append_entry, decode_entry, entry_len, log_id_from_proto, log_id_to_proto,
    vote_from_proto, vote_to_proto,
};
use crate::disk::{MacTag, TAG_BYTES};
use crate::log::error::Damage;
use crate::types::{Entry, LogId, Vote};

/// Kind [1], length of the body [4], checksum over both and the body [4].
const FRAME: usize = 9;

/// One change to the log.
pub(crate) enum LogChange {
    Append(Entry),
    /// Removes all entries after the given entry.
    Truncate(Option<LogId>),
    /// Removes all entries through the given entry, which may be beyond the end.
    Purge(LogId),
    Vote(Vote),
    Committed(Option<LogId>),
}

/// Where the log begins and ends.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Bounds {
    /// The last entry that was purged.
    pub(crate) purged: Option<LogId>,
    /// The index of the first entry. Meaningless in an empty log.
    pub(crate) first: u64,
    /// The last entry, or `purged` if there is none.
    pub(crate) last: Option<LogId>,
}

impl Bounds {
    /// The index after the last entry, or 0 in a new log.
    pub(crate) fn end(&self) -> u64 {
        self.last.map_or(0, |last| last.index.saturating_add(1))
    }

    /// Whether no entry is left.
    pub(crate) fn is_empty(&self) -> bool {
        self.last.map(|id| id.index) == self.purged.map(|id| id.index)
    }

    /// Whether `id` has the next index and no older leader. A new log may begin at any index.
    pub(crate) fn continues_with(&self, id: LogId) -> bool {
        self.last.is_none_or(|last| id.index == self.end() && id.leader_id >= last.leader_id)
    }

    /// The entry must continue the log.
    pub(crate) fn append(&mut self, id: LogId) {
        if self.is_empty() {
            self.first = id.index;
        }
        self.last = Some(id);
    }

    /// Removes the entries after `last`. The purged prefix does not change.
    fn truncate_after(&mut self, last: Option<LogId>) {
        let keep_end = last.map_or(0, |last| last.index.saturating_add(1));
        if keep_end < self.end() {
            let is_kept = !self.is_empty() && keep_end > self.first;
            self.last = if is_kept { last } else { self.purged };
        }
    }

    fn purge(&mut self, upto: LogId) {
        if self.purged.is_some_and(|purged| upto.index <= purged.index) {
            return;
        }
        let is_left = upto.index.saturating_add(1) < self.end();
        self.purged = Some(upto);
        self.first = upto.index.saturating_add(1);
        if !is_left {
            self.last = Some(upto);
        }
    }
}

/// The state of the log, except the entries.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct LogMeta {
    pub(crate) bounds: Bounds,
    pub(crate) vote: Option<Vote>,
    pub(crate) committed: Option<LogId>,
}

impl LogMeta {
    /// The caller must check that an appended entry continues the log.
    pub(crate) fn apply(&mut self, change: &LogChange) {
        match change {
            LogChange::Append(entry) => self.bounds.append(entry.log_id),
            LogChange::Truncate(last) => self.bounds.truncate_after(*last),
            LogChange::Purge(upto) => self.bounds.purge(*upto),
            LogChange::Vote(vote) => self.vote = Some(*vote),
            LogChange::Committed(committed) => self.committed = *committed,
        }
    }
}

/// The first record of a segment. Summarizes all earlier segments, so that they can be removed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Prologue {
    pub(crate) meta: LogMeta,
    /// The digest of the earlier segments.
    pub(crate) history: HistoryDigest,
}

/// A decoded record.
pub(crate) enum Record {
    Prologue(Prologue),
    LogChange(LogChange),
    /// The last record of a batch: the MAC over the whole log so far.
    MacTag {
        tag: MacTag,
        hash: BatchHash,
    },
}

// The kinds of records. `END` is the zero padding after a batch, and `OPENING` is a prologue.
const END: u8 = 0;
const ENTRY: u8 = 1;
const TRUNCATE: u8 = 2;
const PURGE: u8 = 3;
const VOTE: u8 = 4;
const COMMITTED: u8 = 5;
const OPENING: u8 = 6;
const TAG: u8 = 7;
const BLAKE3_TAG: u8 = 8;

/// The length of an entry's record.
pub(crate) fn framed_len(entry: &Entry) -> usize {
    FRAME + entry_len(entry)
}

/// The maximum length of a prologue, or of any change other than an entry.
pub(crate) const SMALL_FRAME_MAX: usize = FRAME + 192;
/// The length of a MAC record.
pub(crate) const TAG_FRAME: usize = FRAME + TAG_BYTES;

/// Appends a change to a batch.
pub(crate) fn encode_change(change: &LogChange, out: &mut Vec<u8>) {
    match change {
        LogChange::Append(entry) => frame(ENTRY, out, |out| append_entry(entry, out)),
        LogChange::Truncate(last) => frame_message(TRUNCATE, out, &Position::of(last.as_ref())),
        LogChange::Purge(upto) => frame_message(PURGE, out, &Position::of(Some(upto))),
        LogChange::Vote(vote) => frame_message(VOTE, out, &vote_to_proto(vote)),
        LogChange::Committed(id) => frame_message(COMMITTED, out, &Position::of(id.as_ref())),
    }
}

/// Appends a prologue to a batch.
pub(crate) fn encode_prologue(prologue: &Prologue, out: &mut Vec<u8>) {
    let Prologue { meta: LogMeta { bounds, vote, committed }, history } = prologue;
    let message = PrologueRecord {
        purged: bounds.purged.as_ref().map(log_id_to_proto),
        first: bounds.first,
        last: bounds.last.as_ref().map(log_id_to_proto),
        vote: vote.as_ref().map(vote_to_proto),
        committed: committed.as_ref().map(log_id_to_proto),
        history: history.0.to_vec(),
    };
    frame_message(OPENING, out, &message);
}

/// Appends the MAC that ends a batch.
pub(crate) fn encode_tag(tag: &MacTag, hash: BatchHash, out: &mut Vec<u8>) {
    let kind = match hash {
        BatchHash::Sha256 => TAG,
        BatchHash::Blake3 => BLAKE3_TAG,
    };
    frame(kind, out, |out| out.extend_from_slice(tag));
}

fn frame_message(kind: u8, out: &mut Vec<u8>, message: &impl Message) {
    frame(kind, out, |out| out.extend_from_slice(&message.encode_to_vec()));
}

/// Appends a record of any kind.
pub(crate) fn frame(kind: u8, out: &mut Vec<u8>, body: impl FnOnce(&mut Vec<u8>)) {
    let start = out.len();
    out.extend_from_slice(&[0; FRAME]);
    body(out);
    let length = (out.len() - start - FRAME) as u32;
    out[start] = kind;
    out[start + 1..start + 5].copy_from_slice(&length.to_be_bytes());
    let sum = crc32c::crc32c(&out[start..start + 5]);
    let sum = crc32c::crc32c_append(sum, &out[start + FRAME..]);
    out[start + 5..start + FRAME].copy_from_slice(&sum.to_be_bytes());
}

/// Decodes the first record of `payload`, and also returns the record's length. `None` if only zero
/// padding remains.
pub(crate) fn decode(payload: &Bytes) -> Result<Option<(Record, usize)>, RecordError> {
    if payload.first().is_none_or(|kind| *kind == END) {
        let is_blank = payload.iter().all(|byte| *byte == 0);
        return if is_blank { Ok(None) } else { Err(RecordError::Checksum) };
    }
    let (kind, body) = unframe(payload).ok_or(RecordError::Checksum)?;
    let len = FRAME + body.len();
    let record = match kind {
        ENTRY => {
            Record::LogChange(LogChange::Append(decode_entry(body).map_err(RecordError::Entry)?))
        }
        TRUNCATE => Record::LogChange(LogChange::Truncate(decode_position(body)?)),
        PURGE => {
            Record::LogChange(LogChange::Purge(decode_position(body)?.ok_or(RecordError::Content)?))
        }
        VOTE => {
            let vote = proto::Vote::decode(body).map_err(|_| RecordError::Content)?;
            Record::LogChange(LogChange::Vote(vote_from_proto(&vote)))
        }
        COMMITTED => Record::LogChange(LogChange::Committed(decode_position(body)?)),
        OPENING => Record::Prologue(decode_prologue(body)?),
        TAG => decode_tag(&body, BatchHash::Sha256)?,
        BLAKE3_TAG => decode_tag(&body, BatchHash::Blake3)?,
        unknown => return Err(RecordError::Kind(unknown)),
    };
    Ok(Some((record, len)))
}

fn decode_tag(body: &[u8], hash: BatchHash) -> Result<Record, RecordError> {
    Ok(Record::MacTag { tag: body.try_into().map_err(|_| RecordError::Content)?, hash })
}

/// Decodes the record of the entry `index`.
pub(crate) fn decode_entry_record(index: u64, record: Bytes) -> Result<Entry, Damage> {
    let (_, body) = unframe(&record).ok_or(Damage::Checksum { index })?;
    decode_entry(body).map_err(|source| Damage::Entry { index, source })
}

fn unframe(payload: &Bytes) -> Option<(u8, Bytes)> {
    let (frame, rest) = payload.split_first_chunk::<FRAME>()?;
    let [kind, l0, l1, l2, l3, s0, s1, s2, s3] = *frame;
    let length = u32::from_be_bytes([l0, l1, l2, l3]) as usize;
    let body = rest.get(..length)?;
    let sum = crc32c::crc32c_append(crc32c::crc32c(&frame[..5]), body);
    (sum == u32::from_be_bytes([s0, s1, s2, s3]))
        .then(|| (kind, payload.slice(FRAME..FRAME + length)))
}

/// Why a record in valid sectors cannot be decoded.
pub(crate) enum RecordError {
    Checksum,
    Content,
    Kind(u8),
    Entry(CodecError),
}

#[derive(Clone, PartialEq, prost::Message)]
struct Position {
    #[prost(message, optional, tag = "1")]
    id: Option<proto::LogId>,
}

impl Position {
    fn of(id: Option<&LogId>) -> Self {
        Self { id: id.map(log_id_to_proto) }
    }
}

fn decode_position(body: Bytes) -> Result<Option<LogId>, RecordError> {
    let position = Position::decode(body).map_err(|_| RecordError::Content)?;
    Ok(position.id.as_ref().map(log_id_from_proto))
}

#[derive(Clone, PartialEq, prost::Message)]
struct PrologueRecord {
    #[prost(message, optional, tag = "1")]
    purged: Option<proto::LogId>,
    #[prost(uint64, tag = "2")]
    first: u64,
    #[prost(message, optional, tag = "3")]
    last: Option<proto::LogId>,
    #[prost(message, optional, tag = "4")]
    vote: Option<proto::Vote>,
    #[prost(message, optional, tag = "5")]
    committed: Option<proto::LogId>,
    #[prost(bytes = "vec", tag = "6")]
    history: Vec<u8>,
}

fn decode_prologue(body: Bytes) -> Result<Prologue, RecordError> {
    let record = PrologueRecord::decode(body).map_err(|_| RecordError::Content)?;
    let bounds = Bounds {
        purged: record.purged.as_ref().map(log_id_from_proto),
        first: record.first,
        last: record.last.as_ref().map(log_id_from_proto),
    };
    let meta = LogMeta {
        bounds,
        vote: record.vote.as_ref().map(vote_from_proto),
        committed: record.committed.as_ref().map(log_id_from_proto),
    };
    let history = record.history.try_into().map_err(|_| RecordError::Content)?;
    Ok(Prologue { meta, history: HistoryDigest(history) })
}
