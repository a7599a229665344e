//! Restores a state from untrusted snapshot items. When a replica loads a snapshot, the replica
//! passes each item to `Restorer::push`, stores the returned *blobs* (the contents of the records),
//! and calls `Restorer::finish`.
//!
//! The items come in this order:
//!
//! 1. The header.
//! 2. The records.
//! 3. The digests of the *child sets* (all records of a kind under a parent).
//! 4. The counters of limits on uses.
//! 5. The client sessions, with the outcomes of their recent transactions (txns).
//! 6. The idempotency keys, with the responses for retries.
//! 7. The trailer.
//!
//! Order, counts and limits are checked item by item. At the end, the *state digest* (a Merkle hash
//! over all records) is computed from the blobs and compared with the header. Two checks happen
//! elsewhere: Raft checks the log position, and replicas compare the *audit head* (the end of the
//! audit log's hash chain) at the next checkpoint command.

use conclave_audit::segment::{FRAME_OVERHEAD, MAX_PAYLOAD};
use conclave_audit::{Head, HeadError};
use conclave_proto::store as proto;
use conclave_proto::store::SnapshotItem;
use conclave_proto::store::snapshot_item::Item;

use crate::limits::{
    MAX_BLOB_BYTES, MAX_OUTCOMES_PER_SESSION, MAX_RESPONSE_BYTES, MAX_SESSIONS, SEGMENT_BYTES,
};
use crate::snapshot::FORMAT;
use crate::tables::idempotency::StoredResponse;
use crate::tables::sessions::{RecentOutcomes, Session};
use crate::{
    BlobDigest, ChildSet, CounterId, FEATURE_LEVEL, GuardDigest, LastUse, LogIndex, Outcome,
    RecordId, RecordIdError, Rejection, Revision, SegmentPosition, State, TimeMs, UseCounter,
};

/// Maximum size of the replica's Raft metadata in a snapshot header, in bytes.
pub const MAX_RAFT_BYTES: usize = 64 << 10;

/// Builds a [`State`] from the items of a snapshot.
#[derive(Debug)]
pub struct Restorer {
    state: State,
    header: Option<proto::SnapshotHeader>,
    section: Section,
    items: u64,
    last_record: Option<RecordId>,
    last_set: Option<ChildSet>,
    last_counter: Option<CounterId>,
    child_sets: u64,
}

/// The sections of a snapshot, in the required order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Section {
    Header,
    Records,
    ChildSets,
    Counters,
    Sessions,
    IdempotencyKeys,
    Complete,
}

impl State {
    /// Sets the last use of a record in a domain that a tool builds offline. A replica must never
    /// call this function, because no log entry has the change.
    pub fn import_last_use(&mut self, id: RecordId, last: LastUse) {
        self.records.record_use(id, last);
    }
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
            section: Section::Header,
            items: 0,
            last_record: None,
            last_set: None,
            last_counter: None,
            child_sets: 0,
        }
    }

    /// Creates a restorer with an idempotency table small enough for a test to fill.
    #[cfg(test)]
    pub(crate) fn with_idempotency_capacity(domain_id: [u8; 16], capacity: usize) -> Restorer {
        let mut restorer = Restorer::new(domain_id);
        restorer.state.idempotency_keys =
            crate::tables::idempotency::IdempotencyTable::with_capacity(capacity);
        restorer
    }

    /// Consumes the next item. For a record, returns the blob for the caller to store. Discard the
    /// restorer after an error.
    pub fn push(
        &mut self,
        item: SnapshotItem,
    ) -> Result<Option<(RecordId, Vec<u8>)>, RestoreError> {
        let item = item.item.ok_or(RestoreError::UnknownItem)?;
        self.enter_section(&item)?;
        let mut blob = None;
        match item {
            Item::Header(header) => self.restore_header(header)?,
            Item::Record(record) => blob = Some(self.restore_record(record)?),
            Item::ChildSet(set) => self.restore_child_set(&set)?,
            Item::Counter(counter) => self.restore_counter(&counter)?,
            Item::Session(session) => self.restore_session(&session)?,
            Item::IdempotencyKey(key) => self.restore_idempotency_key(&key)?,
            Item::Trailer(trailer) => check_count("items", trailer.items, self.items)?,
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
        if self.section != Section::Complete {
            return Err(RestoreError::Incomplete);
        }
        let State { records, sessions, idempotency_keys: keys, .. } = &self.state;
        check_count("records", header.records, records.len() as u64)?;
        // The restored sets are distinct and non-empty, so equal counts prove that every set got
        // its digest.
        check_count("child sets", header.child_sets, self.child_sets)?;
        check_count("child sets", header.child_sets, records.child_sets().len() as u64)?;
        check_count("sessions", header.sessions, sessions.len() as u64)?;
        check_count("idempotency keys", header.idempotency_keys, keys.len() as u64)?;
        if header.state_digest != self.state.state_digest() {
            return Err(RestoreError::StateDigest);
        }
        Ok(self.state)
    }

    fn enter_section(&mut self, item: &Item) -> Result<(), RestoreError> {
        let (required, name, next) = match item {
            Item::Header(_) => (Section::Header, "header", Section::Records),
            Item::Record(_) => (Section::Records, "record", Section::Records),
            Item::ChildSet(_) => (Section::ChildSets, "child set", Section::ChildSets),
            Item::Counter(_) => (Section::Counters, "counter", Section::Counters),
            Item::Session(_) => (Section::Sessions, "session", Section::Sessions),
            Item::IdempotencyKey(_) => {
                (Section::IdempotencyKeys, "idempotency key", Section::IdempotencyKeys)
            }
            Item::Trailer(_) => (Section::IdempotencyKeys, "trailer", Section::Complete),
        };
        let begun = self.section != Section::Header;
        let fits =
            if required == Section::Header { !begun } else { begun && self.section <= required };
        if !fits {
            return Err(RestoreError::Order { item: name });
        }
        self.section = next;
        Ok(())
    }

    fn restore_header(&mut self, header: proto::SnapshotHeader) -> Result<(), RestoreError> {
        let require = |holds: bool, field| {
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
        require(header.feature_level >= 1, "feature_level")?;
        require(header.last_change_index <= header.applied_index, "last_change_index")?;
        require(header.state_digest.len() == 32, "state_digest")?;
        require(header.sessions <= MAX_SESSIONS as u64, "session count")?;
        let key_capacity = self.state.idempotency_keys.capacity() as u64;
        require(header.idempotency_keys <= key_capacity, "idempotency key count")?;
        // The horizon is the commit time of the newest evicted key. Only a full table evicts keys,
        // and a full table stays full.
        let has_evicted = header.idempotency_horizon_ms.is_some();
        require(!has_evicted || header.idempotency_keys == key_capacity, "idempotency horizon")?;
        require(header.raft.len() <= MAX_RAFT_BYTES, "raft")?;
        let bytes_max = self.state.segment.bytes_max;
        // An audit segment file exceeds its size limit only if a single frame is larger than the
        // limit.
        let segment_bytes_max = bytes_max.max((FRAME_OVERHEAD + MAX_PAYLOAD) as u64);
        let empty = header.segment_first == header.audit_size;
        require(header.segment >= 1, "segment")?;
        require(header.segment_first <= header.audit_size, "segment_first")?;
        require(header.segment_bytes <= segment_bytes_max, "segment_bytes")?;
        require((header.segment_bytes == 0) == empty, "segment_bytes")?;

        self.state.applied = LogIndex(header.applied_index);
        self.state.last_change = LogIndex(header.last_change_index);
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
        self.state.idempotency_keys.restore_horizon(header.idempotency_horizon_ms.map(TimeMs));
        self.header = Some(header);
        Ok(())
    }

    fn restore_record(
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
            return Err(RestoreError::OwnParent { record: id });
        }
        self.state.records.restore(id, BlobDigest::of(&record.blob), parent);
        if let Some(proto::LastUse { time_ms, operation, audit_index }) = record.last_use {
            let time = TimeMs(time_ms);
            if time > self.state.time || audit_index >= self.state.head.size {
                return Err(RestoreError::LastUse { record: id });
            }
            self.state.records.record_use(id, LastUse { time, operation, audit_index });
        }
        Ok((id, record.blob))
    }

    /// Restores a set digest. The children came with the records, but the digest depends on the
    /// history of the set.
    fn restore_child_set(&mut self, item: &proto::SnapshotChildSet) -> Result<(), RestoreError> {
        let invalid = |field| RestoreError::ChildSet { field };
        let set = item.child_set.as_ref().ok_or_else(|| invalid("name"))?;
        let set = ChildSet::parse(set)?;
        if self.last_set.is_some_and(|last| set <= last) {
            return Err(RestoreError::Order { item: "child set" });
        }
        self.last_set = Some(set);
        self.child_sets += 1;
        let digest = GuardDigest::parse(&item.chain).map_err(|_| invalid("digest"))?;
        let has_children = self.state.records.child_sets_mut().restore_digest(&set, digest);
        if has_children { Ok(()) } else { Err(invalid("number of children")) }
    }

    fn restore_counter(&mut self, item: &proto::SnapshotCounter) -> Result<(), RestoreError> {
        let (id, counter) =
            UseCounter::parse(item, self.state.time).ok_or(RestoreError::Counter)?;
        if self.last_counter.replace(id).is_some_and(|last| id <= last) {
            return Err(RestoreError::Order { item: "counter" });
        }
        self.state.records.counters.restore(id, counter);
        Ok(())
    }

    fn restore_session(&mut self, item: &proto::SnapshotSession) -> Result<(), RestoreError> {
        let invalid = |field| RestoreError::Session { session: item.session, field };
        let nonce = item.nonce.as_slice().try_into().map_err(|_| invalid("nonce"))?;
        // A session with many outcomes spans consecutive items with the same session id.
        let continued = self.state.sessions.last_id() == Some(item.session);
        if continued {
            if item.outcomes.is_empty() {
                return Err(invalid("empty continuation"));
            }
        } else {
            if self.state.sessions.last_id().is_some_and(|last| item.session < last) {
                return Err(invalid("order"));
            }
            if item.session == 0 || item.session > self.state.applied.0 {
                return Err(invalid("id"));
            }
            if item.raft_id == 0 || self.state.sessions.has_raft_id(item.raft_id) {
                return Err(invalid("Raft id"));
            }
            if self.state.sessions.len() == MAX_SESSIONS {
                return Err(invalid("count"));
            }
            let recent = RecentOutcomes::with_floor(item.floor);
            let session = Session { raft_id: item.raft_id, nonce, recent };
            self.state.sessions.insert(item.session, session);
        }
        let applied = self.state.applied;
        let session = self.state.sessions.get_mut(item.session).ok_or_else(|| invalid("id"))?;
        if (session.raft_id, session.nonce, session.recent.floor())
            != (item.raft_id, nonce, item.floor)
        {
            return Err(invalid("continuation"));
        }
        let (fingerprints, rest) = item.fingerprints.as_chunks::<16>();
        if fingerprints.len() != item.outcomes.len() || !rest.is_empty() {
            return Err(invalid("number of fingerprints"));
        }
        for (message, fingerprint) in item.outcomes.iter().zip(fingerprints) {
            let (txn, outcome) = Outcome::from_proto(message).map_err(|_| invalid("outcome"))?;
            let after = session.recent.last().unwrap_or(item.floor);
            if txn.session != item.session
                || txn.sequence <= after
                || !is_possible_outcome(&outcome, applied)
            {
                return Err(invalid("outcome"));
            }
            if session.recent.len() == MAX_OUTCOMES_PER_SESSION {
                return Err(invalid("number of outcomes"));
            }
            session.recent.record_outcome(txn.sequence, *fingerprint, outcome);
        }
        Ok(())
    }

    fn restore_idempotency_key(
        &mut self,
        item: &proto::SnapshotIdempotencyKey,
    ) -> Result<(), RestoreError> {
        let invalid = |field| RestoreError::IdempotencyKey { field };
        let key = item.idempotency_key.as_slice().try_into().map_err(|_| invalid("length"))?;
        let revision: Revision = item.revision.ok_or_else(|| invalid("revision"))?.into();
        let time = TimeMs(item.time_ms);
        let keys = &self.state.idempotency_keys;
        let newest = keys.newest();
        if revision.log_index > self.state.applied
            || newest.is_some_and(|newest| revision <= newest.revision)
        {
            return Err(invalid("revision"));
        }
        let earliest = newest.map(|newest| newest.time).or(keys.horizon());
        if time > self.state.time || earliest.is_some_and(|earliest| time < earliest) {
            return Err(invalid("time"));
        }
        if item.response.len() > MAX_RESPONSE_BYTES {
            return Err(invalid("response"));
        }
        if keys.get(&key).is_some() || keys.len() == keys.capacity() {
            return Err(invalid("count"));
        }
        let response = item.response.as_slice().into();
        self.state.idempotency_keys.insert(key, StoredResponse { revision, time, response });
        Ok(())
    }
}

fn check_count(field: &'static str, declared: u64, found: u64) -> Result<(), RestoreError> {
    if declared == found { Ok(()) } else { Err(RestoreError::Count { field, declared, found }) }
}

/// Whether a session can contain `outcome` when the log is applied up to `applied`.
fn is_possible_outcome(outcome: &Outcome, applied: LogIndex) -> bool {
    match outcome {
        Outcome::Committed(revision) | Outcome::AlreadyApplied { revision, .. } => {
            revision.log_index <= applied
        }
        Outcome::Conflict { log_index, .. } => *log_index <= applied,
        // The other rejections (unknown session, sequence number too old) are never recorded.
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
    OwnParent { record: RecordId },
    /// The last use is later than the snapshot.
    #[error("the snapshot's last use of {record} is damaged; use another snapshot")]
    LastUse { record: RecordId },
    #[error("a child set in the snapshot is damaged: invalid {field}; use another snapshot")]
    ChildSet { field: &'static str },
    #[error("a counter of uses in the snapshot is damaged; use another snapshot")]
    Counter,
    #[error(
        "client session {session} in the snapshot is damaged: invalid {field}; use another snapshot"
    )]
    Session { session: u64, field: &'static str },
    #[error("an idempotency key in the snapshot is damaged: invalid {field}; use another snapshot")]
    IdempotencyKey { field: &'static str },
    #[error("the snapshot declares {declared} {field} but contains {found}; use another snapshot")]
    Count { field: &'static str, declared: u64, found: u64 },
    /// The trailer is missing.
    #[error("the snapshot is truncated; use another snapshot")]
    Incomplete,
    /// A blob, a child set, a last use, a counter or the header was altered.
    #[error("the snapshot's records do not match its state digest; use another snapshot")]
    StateDigest,
}
