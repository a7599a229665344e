//! Restores a state from untrusted snapshot items.
//!
//! Order, counts and limits are checked item by item. At the end, the state digest is computed from
//! the blobs and compared with the header. Two checks happen elsewhere: Raft checks the log
//! position, and the next checkpoint checks the audit head.

use conclave_audit::segment::{FRAME_OVERHEAD, MAX_PAYLOAD};
use conclave_audit::{Head, HeadError};
use conclave_proto::store as proto;
use conclave_proto::store::SnapshotItem;
use conclave_proto::store::snapshot_item::Item;

use crate::limits::{MAX_ANSWER, MAX_BLOB_BYTES, MAX_WRITERS, SEGMENT_BYTES, WRITER_WINDOW};
use crate::snapshot::FORMAT;
use crate::tables::idempotency::Taken;
use crate::tables::sessions::{Window, Writer};
use crate::{
    BlobDigest, FEATURE_LEVEL, Family, GuardDigest, LastUse, LogIndex, Outcome, RecordId,
    RecordIdError, Rejection, Revision, SegmentPosition, State, TimeMs,
};

/// Maximum size of the replica's Raft metadata in a snapshot header, in bytes.
pub const MAX_RAFT_BYTES: usize = 64 << 10;

/// Builds a [`State`] from the items of a snapshot.
#[derive(Debug)]
pub struct Restorer {
    state: State,
    header: Option<proto::SnapshotHeader>,
    stage: Stage,
    items: u64,
    last_record: Option<RecordId>,
    last_family: Option<Family>,
    families: u64,
}

/// The sections of a snapshot, in the required order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Stage {
    Header,
    Records,
    Families,
    Writers,
    Tokens,
    Complete,
}

impl Restorer {
    /// Creates a restorer that accepts only snapshots of the given domain.
    pub fn new(domain_id: [u8; 16]) -> Restorer {
        Restorer::with_segment_bytes(domain_id, SEGMENT_BYTES)
    }

    /// Like [`Restorer::new`], with a custom audit segment size: see [`State::with_segment_bytes`].
    pub fn with_segment_bytes(domain_id: [u8; 16], bytes_max: u64) -> Restorer {
        Restorer {
            state: State::with_segment_bytes(domain_id, bytes_max),
            header: None,
            stage: Stage::Header,
            items: 0,
            last_record: None,
            last_family: None,
            families: 0,
        }
    }

    /// Creates a restorer with an idempotency table small enough for a test to fill.
    #[cfg(test)]
    pub(crate) fn with_token_window(domain_id: [u8; 16], window: usize) -> Restorer {
        let mut restorer = Restorer::new(domain_id);
        restorer.state.tokens = crate::tables::idempotency::Tokens::with_window(window);
        restorer
    }

    /// Consumes the next item. For a record, returns the blob for the caller to store. Discard the
    /// restorer after an error.
    pub fn push(
        &mut self,
        item: SnapshotItem,
    ) -> Result<Option<(RecordId, Vec<u8>)>, RestoreError> {
        let item = item.item.ok_or(RestoreError::UnknownItem)?;
        self.enter(&item)?;
        let mut blob = None;
        match item {
            Item::Header(header) => self.take_header(header)?,
            Item::Record(record) => blob = Some(self.take_record(record)?),
            Item::Family(family) => self.take_family(&family)?,
            Item::Writer(writer) => self.take_writer(&writer)?,
            Item::Token(token) => self.take_token(&token)?,
            Item::Trailer(trailer) => self.check_count("items", trailer.items, self.items)?,
        }
        self.items += 1;
        Ok(blob)
    }

    /// The replica's Raft metadata. `None` until the header has been read.
    pub fn raft(&self) -> Option<&[u8]> {
        self.header.as_ref().map(|header| header.raft.as_slice())
    }

    /// Returns the state, if the snapshot is complete and matches its state digest.
    pub fn finish(mut self) -> Result<State, RestoreError> {
        let header = self.header.take().ok_or(RestoreError::Incomplete)?;
        if self.stage != Stage::Complete {
            return Err(RestoreError::Incomplete);
        }
        self.check_count("records", header.records, self.state.records.len() as u64)?;
        // The restored sets are distinct and non-empty, so equal counts prove that every set got
        // its digest.
        self.check_count("child sets", header.families, self.families)?;
        self.check_count(
            "child sets",
            header.families,
            self.state.records.families().len() as u64,
        )?;
        self.check_count("sessions", header.writers, self.state.writers.len() as u64)?;
        self.check_count("idempotency keys", header.tokens, self.state.tokens.len() as u64)?;
        if header.state_digest != self.state.state_digest() {
            return Err(RestoreError::StateDigest);
        }
        Ok(self.state)
    }

    fn enter(&mut self, item: &Item) -> Result<(), RestoreError> {
        let (needs, name, next) = match item {
            Item::Header(_) => (Stage::Header, "header", Stage::Records),
            Item::Record(_) => (Stage::Records, "record", Stage::Records),
            Item::Family(_) => (Stage::Families, "child set", Stage::Families),
            Item::Writer(_) => (Stage::Writers, "session", Stage::Writers),
            Item::Token(_) => (Stage::Tokens, "idempotency key", Stage::Tokens),
            Item::Trailer(_) => (Stage::Tokens, "trailer", Stage::Complete),
        };
        let begun = self.stage != Stage::Header;
        let fits = if needs == Stage::Header { !begun } else { begun && self.stage <= needs };
        if !fits {
            return Err(RestoreError::Order { item: name });
        }
        self.stage = next;
        Ok(())
    }

    fn take_header(&mut self, header: proto::SnapshotHeader) -> Result<(), RestoreError> {
        let within = |holds: bool, field| {
            if holds { Ok(()) } else { Err(RestoreError::Header { field }) }
        };
        if header.format != FORMAT {
            return Err(RestoreError::Format { found: header.format });
        }
        if header.feature_level > FEATURE_LEVEL {
            return Err(RestoreError::FeatureLevel { needed: header.feature_level });
        }
        if header.domain_id != self.state.domain_id {
            return Err(RestoreError::OtherDomain);
        }
        within(header.feature_level >= 1, "feature_level")?;
        within(header.state_digest.len() == 32, "state_digest")?;
        within(header.writers <= MAX_WRITERS as u64, "session count")?;
        let token_window = self.state.tokens.window() as u64;
        within(header.tokens <= token_window, "idempotency key count")?;
        // Only a full table evicts keys, and a full table stays full.
        let forgets = header.token_horizon_ms.is_some();
        within(!forgets || header.tokens == token_window, "idempotency horizon")?;
        within(header.raft.len() <= MAX_RAFT_BYTES, "raft")?;
        let bytes_max = self.state.segment.bytes_max;
        let segment_bytes_max = bytes_max.max((FRAME_OVERHEAD + MAX_PAYLOAD) as u64);
        let empty = header.segment_first == header.audit_size;
        within(header.segment >= 1, "segment")?;
        within(header.segment_first <= header.audit_size, "segment_first")?;
        within(header.segment_bytes <= segment_bytes_max, "segment_bytes")?;
        within((header.segment_bytes == 0) == empty, "segment_bytes")?;

        self.state.applied = LogIndex(header.applied_index);
        self.state.feature_level = header.feature_level;
        self.state.time = TimeMs(header.time_ms);
        self.state.head =
            Head::from_parts(header.audit_size, &header.audit_hash, &header.audit_frontier)?;
        self.state.segment = SegmentPosition {
            number: header.segment,
            first: header.segment_first,
            bytes: header.segment_bytes,
            bytes_max,
        };
        self.state.tokens.restore_horizon(header.token_horizon_ms.map(TimeMs));
        self.header = Some(header);
        Ok(())
    }

    fn take_record(
        &mut self,
        record: proto::SnapshotRecord,
    ) -> Result<(RecordId, Vec<u8>), RestoreError> {
        let id = RecordId::parse(&record.id)?;
        let bytes = record.blob.len();
        if bytes > MAX_BLOB_BYTES {
            return Err(RestoreError::BlobTooLarge { record: id, bytes });
        }
        if self.last_record.is_some_and(|last| id <= last) {
            return Err(RestoreError::Order { item: "record" });
        }
        self.last_record = Some(id);
        let parent = match record.parent.as_slice() {
            [] => None,
            bytes => Some(RecordId::parse(bytes)?),
        };
        if parent == Some(id) {
            return Err(RestoreError::UnderItself { record: id });
        }
        self.state.records.put(id, BlobDigest::of(&record.blob), parent);
        if let Some(proto::LastUse { time_ms, operation, audit_index }) = record.last_use {
            let time = TimeMs(time_ms);
            if time > self.state.time || audit_index >= self.state.head.size {
                return Err(RestoreError::LastUse { record: id });
            }
            self.state.records.touch(id, LastUse { time, operation, audit_index });
        }
        Ok((id, record.blob))
    }

    /// Restores a set digest. The children came with the records, but the digest depends on the
    /// history of the set.
    fn take_family(&mut self, item: &proto::SnapshotFamily) -> Result<(), RestoreError> {
        let wrong = |what| RestoreError::Family { what };
        let family = item.family.as_ref().ok_or_else(|| wrong("name"))?;
        let family = Family::parse(family)?;
        if self.last_family.is_some_and(|last| family <= last) {
            return Err(RestoreError::Order { item: "child set" });
        }
        self.last_family = Some(family);
        self.families += 1;
        let chain = GuardDigest::parse(&item.chain).map_err(|_| wrong("digest"))?;
        let has_members = self.state.records.families_mut().restore_chain(&family, chain);
        if has_members { Ok(()) } else { Err(wrong("number of children")) }
    }

    fn take_writer(&mut self, item: &proto::SnapshotWriter) -> Result<(), RestoreError> {
        let wrong = |what| RestoreError::Writer { writer: item.writer, what };
        let nonce = item.nonce.as_slice().try_into().map_err(|_| wrong("nonce"))?;
        let continued = self.state.writers.last_id() == Some(item.writer);
        if continued {
            if item.outcomes.is_empty() {
                return Err(wrong("empty continuation"));
            }
        } else {
            if self.state.writers.last_id().is_some_and(|last| item.writer < last) {
                return Err(wrong("order"));
            }
            if item.writer == 0 || item.writer > self.state.applied.0 {
                return Err(wrong("id"));
            }
            if item.raft_id == 0 || self.state.writers.has_raft_id(item.raft_id) {
                return Err(wrong("Raft id"));
            }
            if self.state.writers.len() == MAX_WRITERS {
                return Err(wrong("count"));
            }
            let window = Window::at(item.floor);
            self.state.writers.insert(item.writer, Writer { raft_id: item.raft_id, nonce, window });
        }
        let applied = self.state.applied;
        let writer = self.state.writers.get_mut(item.writer).ok_or_else(|| wrong("id"))?;
        if (writer.raft_id, writer.nonce, writer.window.floor())
            != (item.raft_id, nonce, item.floor)
        {
            return Err(wrong("continuation"));
        }
        let (marks, rest) = item.marks.as_chunks::<16>();
        if marks.len() != item.outcomes.len() || !rest.is_empty() {
            return Err(wrong("number of fingerprints"));
        }
        for (message, mark) in item.outcomes.iter().zip(marks) {
            let (txn, outcome) = Outcome::from_proto(message).map_err(|_| wrong("outcome"))?;
            let after = writer.window.last().unwrap_or(item.floor);
            if txn.writer != item.writer || txn.sequence <= after || !remembered(&outcome, applied)
            {
                return Err(wrong("outcome"));
            }
            if writer.window.len() == WRITER_WINDOW {
                return Err(wrong("number of outcomes"));
            }
            writer.window.remember(txn.sequence, *mark, outcome);
        }
        Ok(())
    }

    fn take_token(&mut self, item: &proto::SnapshotToken) -> Result<(), RestoreError> {
        let wrong = |what| RestoreError::Token { what };
        let token = item.token.as_slice().try_into().map_err(|_| wrong("length"))?;
        let revision: Revision = item.revision.ok_or_else(|| wrong("revision"))?.into();
        let time = TimeMs(item.time_ms);
        let tokens = &self.state.tokens;
        let newest = tokens.newest();
        if revision.log_index > self.state.applied
            || newest.is_some_and(|newest| revision <= newest.revision)
        {
            return Err(wrong("revision"));
        }
        let earliest = newest.map(|newest| newest.time).or(tokens.horizon());
        if time > self.state.time || earliest.is_some_and(|earliest| time < earliest) {
            return Err(wrong("time"));
        }
        if item.answer.len() > MAX_ANSWER {
            return Err(wrong("response"));
        }
        if tokens.get(&token).is_some() || tokens.len() == tokens.window() {
            return Err(wrong("count"));
        }
        let answer = item.answer.as_slice().into();
        self.state.tokens.take(token, Taken { revision, time, answer });
        Ok(())
    }

    fn check_count(
        &self,
        what: &'static str,
        promised: u64,
        found: u64,
    ) -> Result<(), RestoreError> {
        let equal = promised == found;
        if equal { Ok(()) } else { Err(RestoreError::Count { what, promised, found }) }
    }
}

/// Whether a session can contain `outcome` when the log is applied up to `applied`.
fn remembered(outcome: &Outcome, applied: LogIndex) -> bool {
    match outcome {
        Outcome::Committed(revision) | Outcome::Known { revision, .. } => {
            revision.log_index <= applied
        }
        Outcome::Conflict { log_index, .. } => *log_index <= applied,
        Outcome::Rejected(rejection) => *rejection == Rejection::Malformed,
    }
}

/// The reason why a snapshot is refused. Use the snapshot of another member, or an older backup.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[expect(missing_docs, reason = "the messages explain the variants and fields")]
pub enum RestoreError {
    #[error("the snapshot has format {found}, this version reads {FORMAT}; upgrade this node")]
    Format { found: u32 },
    #[error(
        "the snapshot needs feature level {needed}, this version supports {FEATURE_LEVEL}; upgrade this node"
    )]
    FeatureLevel { needed: u32 },
    #[error("the snapshot contains an invalid or unknown record id")]
    Record(#[from] RecordIdError),
    /// The item is empty or has an unknown type.
    #[error("the snapshot contains an item unknown to this version; upgrade this node")]
    UnknownItem,
    #[error("the snapshot belongs to another domain; use a snapshot of this domain")]
    OtherDomain,
    #[error("the snapshot's header is damaged: invalid {field}; use another snapshot")]
    Header { field: &'static str },
    #[error("the snapshot's audit head is damaged; use another snapshot")]
    Head(#[from] HeadError),
    #[error("the snapshot has an out-of-order {item}; use another snapshot")]
    Order { item: &'static str },
    #[error("the snapshot's blob of {record} has {bytes} bytes, more than {MAX_BLOB_BYTES}")]
    BlobTooLarge { record: RecordId, bytes: usize },
    #[error("the snapshot makes {record} its own parent; use another snapshot")]
    UnderItself { record: RecordId },
    /// The last use is later than the snapshot.
    #[error("the snapshot's last use of {record} is damaged; use another snapshot")]
    LastUse { record: RecordId },
    #[error("a child set in the snapshot is damaged: invalid {what}; use another snapshot")]
    Family { what: &'static str },
    #[error(
        "client session {writer} in the snapshot is damaged: invalid {what}; use another snapshot"
    )]
    Writer { writer: u64, what: &'static str },
    #[error("an idempotency key in the snapshot is damaged: invalid {what}; use another snapshot")]
    Token { what: &'static str },
    #[error("the snapshot declares {promised} {what} but contains {found}; use another snapshot")]
    Count { what: &'static str, promised: u64, found: u64 },
    /// The trailer is missing.
    #[error("the snapshot is truncated; use another snapshot")]
    Incomplete,
    /// A blob, a child set, a last use or the header was altered.
    #[error("the snapshot's records do not match its state digest; use another snapshot")]
    StateDigest,
}
