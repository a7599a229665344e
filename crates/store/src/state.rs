//! The replicated state, and [`State::apply_checked`], which every replica calls for each committed
//! command of the Raft log.
//!
//! The state consists of *records* (objects such as KMS keys) and the head of the *audit chain*
//! (the audit log's hash chain). The state holds only the digest of a record's *blob* (content).
//!
//! A node decides a request against its local, possibly stale state, and proposes a transaction
//! (*txn*). The txn's *guards* state what the decision read. For example, if DisableKey commits
//! between the decision and the commit of an Encrypt, the guard on the key fails. The txn then
//! *conflicts*: the txn has no effect, and the node decides again.
//!
//! A command is parsed completely before the first change ([`crate::command`]), so a [`Fatal`]
//! error leaves the state intact. A txn must pass these checks, in order:
//!
//! 1. The proposing node's client session exists (Raft dissertation, section 6.3).
//! 2. The session has not seen the txn before. A resent txn gets its original outcome.
//! 3. The txn is well-formed.
//! 4. The idempotency key is new. A known key means that a client has retried a request.
//! 5. The decision time is close to *cluster time*, the highest timestamp of the applied commands.
//! 6. All guards hold. Guards see the writes of all earlier txns, but not the txn's own writes.
//!
//! Then the txn commits: the writes and *record uses* (last-use times) are applied, the counters of
//! its limits rise, the audit chain grows by an entry, and the idempotency key is stored. The
//! session records the outcome of every new txn, committed or not.
//!
//! The `Bug::…` branches are deliberate faults that check the tests. Release builds exclude them.

use std::sync::Arc;

use conclave_audit::segment::FRAME_OVERHEAD;
use conclave_audit::{ChainFields, Head};
use conclave_planted_bugs::Bug;
use conclave_proto::audit::ChainEntry;
use conclave_proto::store as proto;
use prost::Message;

use crate::command::{
    CheckedCommand, FEATURE_LEVEL, ParsedCommand, ParsedTxn, StateUpdate, TxnContent,
};
use crate::effects::{AppendedEntry, ApplyEffects, RegisteredSession};
use crate::limits::MAX_DECISION_SKEW_MS;
use crate::tables::idempotency::{IdempotencyTable, StoredResponse};
use crate::tables::records::Records;
use crate::tables::sessions::{SessionTable, TxnLookup};
use crate::txn::body::CheckedEntry;
use crate::txn::guard::{BatchGuards, Guard};
use crate::txn::write::{CheckedPut, RecordUse};
use crate::{
    BlobDigest, ChildSet, CounterId, Fatal, GuardDigest, Kind, LastUse, LogIndex, Outcome,
    RecordId, Rejection, Revision, SavedChange, SegmentPosition, TimeMs, TxnId, feature_level,
};

/// The replicated state, without the blobs.
#[derive(Clone, Debug)]
pub struct State {
    pub(crate) domain_id: [u8; 16],
    pub(crate) applied: LogIndex,
    pub(crate) last_change: LogIndex,
    pub(crate) feature_level: u32,
    pub(crate) time: TimeMs,
    pub(crate) head: Head,
    pub(crate) segment: SegmentPosition,
    pub(crate) records: Records,
    pub(crate) sessions: SessionTable,
    pub(crate) idempotency_keys: IdempotencyTable,
}

impl State {
    /// Creates the state of a domain before the first log entry.
    pub fn new(domain_id: [u8; 16]) -> State {
        State::with_segment_bytes(domain_id, crate::limits::SEGMENT_BYTES)
    }

    /// Like [`State::new`], with a custom audit segment size. The size must be equal on all
    /// replicas of the domain.
    pub fn with_segment_bytes(domain_id: [u8; 16], bytes_max: u64) -> State {
        State {
            domain_id,
            applied: LogIndex(0),
            last_change: LogIndex(0),
            feature_level: 1,
            time: TimeMs(0),
            head: Head::genesis(&domain_id),
            segment: SegmentPosition::new(bytes_max),
            records: Records::default(),
            sessions: SessionTable::default(),
            idempotency_keys: IdempotencyTable::default(),
        }
    }

    /// See [`View::audit_key_writes`](crate::View::audit_key_writes).
    pub fn audit_key_writes(&self) -> u64 {
        self.records.audit_key_writes()
    }

    /// Parses a copy of `command`, and calls [`State::apply_checked`].
    pub fn apply(
        &mut self,
        log_index: u64,
        command: &proto::Command,
    ) -> Result<ApplyEffects, Fatal> {
        self.apply_checked(log_index, CheckedCommand::parse(command.clone())?)
    }

    /// Applies the log entry at `log_index`. After an error, the state is unchanged and the node
    /// must stop.
    pub fn apply_checked(
        &mut self,
        log_index: u64,
        command: CheckedCommand,
    ) -> Result<ApplyEffects, Fatal> {
        self.advance(log_index)?;
        self.records.counters.expire(self.time, command.time);
        self.time = self.time.max(command.time);
        let mut effects = ApplyEffects::default();
        match command.op {
            ParsedCommand::Batch { mut guards, txns } => {
                effects.outcomes.reserve(txns.len());
                effects.chain_entries.reserve(txns.len());
                for (position, txn) in (0u32..).zip(txns) {
                    let revision = Revision { log_index: self.applied, position };
                    let id = txn.id;
                    let outcome = self.apply_txn(revision, txn, &mut guards, &mut effects);
                    effects.outcomes.push(outcome.to_proto(id));
                }
            }
            ParsedCommand::Register(Some((raft_id, nonce))) => {
                self.sessions.register(log_index, raft_id, nonce);
                effects.registered = Some(RegisteredSession { session: log_index, raft_id, nonce });
            }
            // A malformed registration has no effect.
            ParsedCommand::Register(None) => {}
            ParsedCommand::Checkpoint => effects.is_checkpoint = true,
            // Raft cannot undo a membership entry, so the leader has checked the guards beforehand.
            ParsedCommand::MemberChange(update) => {
                let revision = Revision { log_index: self.applied, position: 0 };
                // A membership change has no session, so its audit entry gets session 0.
                let id = TxnId { session: 0, sequence: log_index };
                self.apply_update(revision, id, update, &mut effects);
            }
        }
        self.debug_validate();
        Ok(effects)
    }

    /// Advances past a log entry without a command: a blank entry or a plain membership entry.
    pub fn apply_blank(&mut self, log_index: u64) -> Result<(), Fatal> {
        if (log_index, self.applied) == (0, LogIndex(0)) {
            return Ok(()); // The log's first entry, which forms the cluster.
        }
        self.advance(log_index)
    }

    /// Jumps ahead to `log_index` without applying any entries. Disaster recovery uses the jump to
    /// continue a recovered state as a new Raft group. Other nodes may have continued the old log,
    /// so `log_index` must be beyond the end of every log of the domain.
    ///
    /// # Errors
    /// [`Fatal::OutOfOrder`] unless `log_index` is greater than the applied index.
    pub fn skip_to(&mut self, log_index: u64) -> Result<(), Fatal> {
        if log_index <= self.applied.0 {
            return Err(Fatal::OutOfOrder { index: log_index, applied: self.applied.0 });
        }
        self.applied = LogIndex(log_index);
        Ok(())
    }

    fn advance(&mut self, log_index: u64) -> Result<(), Fatal> {
        if self.applied.0.checked_add(1) != Some(log_index) {
            return Err(Fatal::OutOfOrder { index: log_index, applied: self.applied.0 });
        }
        self.applied = LogIndex(log_index);
        Ok(())
    }

    fn apply_txn(
        &mut self,
        revision: Revision,
        txn: ParsedTxn,
        guards: &mut BatchGuards,
        effects: &mut ApplyEffects,
    ) -> Outcome {
        // A compromised node could send a txn under the id of another node's next txn. The random
        // fingerprint keeps the real txn from getting the outcome of the forged txn.
        let fingerprint =
            txn.content.as_ref().map_or([0; 16], |content| content.update.audit.fingerprint());
        match self.sessions.lookup(txn.id, &fingerprint) {
            TxnLookup::UnknownSession => return Outcome::Rejected(Rejection::UnknownSession),
            TxnLookup::Evicted => return Outcome::Rejected(Rejection::SequenceTooOld),
            TxnLookup::Duplicate(outcome @ Outcome::Committed(_))
                if Bug::AppliedTwice.is_active() =>
            {
                let outcome = outcome.clone();
                if let Ok(content) = txn.content {
                    self.apply_update(revision, txn.id, content.update, effects);
                }
                return outcome;
            }
            TxnLookup::Duplicate(outcome) => return outcome.clone(),
            TxnLookup::New => {}
        }
        let outcome = match txn.content {
            Err(_) => Outcome::Rejected(Rejection::Malformed),
            Ok(content) => match self.failed_precondition(&content, guards, effects.writes.len()) {
                Some(outcome) => outcome,
                None => {
                    self.apply_update(revision, txn.id, content.update, effects);
                    for counted in &content.counted {
                        self.records.counters.count(counted, content.now_ms);
                    }
                    // An empty response is not stored. The proposer leaves the response empty for
                    // a caller without any rights, so that such callers cannot fill the table.
                    if let Some(key) = content.idempotency_key
                        && !content.response.is_empty()
                    {
                        let response: Arc<[u8]> = content.response.into();
                        if let Some(change) =
                            effects.changes.last_mut().filter(|it| it.revision == revision)
                        {
                            change.retry = Some((key, Arc::clone(&response)));
                        }
                        self.idempotency_keys
                            .insert(key, StoredResponse { revision, time: self.time, response });
                    }
                    Outcome::Committed(revision)
                }
            },
        };
        self.sessions.record_outcome(txn.id, fingerprint, outcome.clone());
        outcome
    }

    /// Checks the idempotency key, decision time and guards of a new, well-formed txn. Returns
    /// `None` if the txn can commit. `writes` counts the writes that the batch has applied.
    fn failed_precondition(
        &self,
        txn: &TxnContent,
        guards: &mut BatchGuards,
        writes: usize,
    ) -> Option<Outcome> {
        if let Some(stored) = txn.idempotency_key.and_then(|key| self.idempotency_keys.get(&key)) {
            let StoredResponse { revision, response, .. } = stored.clone();
            return Some(Outcome::AlreadyApplied { revision, response });
        }
        let log_index = self.applied;
        if txn.now_ms.abs_diff(self.time.0) > MAX_DECISION_SKEW_MS {
            return Some(Outcome::Conflict { log_index, on: None });
        }
        let holds = |guard: &Guard| self.guard_holds(guard, txn.now_ms);
        let failed = guards.first_failed(&txn.guards, writes, holds);
        let failed = failed.filter(|_| !Bug::GuardSkipped.is_active());
        failed.map(|guard| Outcome::Conflict { log_index, on: Some(guard) })
    }

    fn guard_holds(&self, guard: &Guard, decided_ms: u64) -> bool {
        match guard {
            Guard::Record(record, digest) => {
                self.records.get(record).map(|digest| digest.guard()) == *digest
            }
            Guard::SetUnchanged(set, digest) => self.set_digest(set) == *digest,
            Guard::CountBelow(set, quota) => self.count(set) < *quota,
            Guard::UseUnchanged(record, audit_index) => {
                self.last_use(record).map(|last| last.audit_index) == *audit_index
            }
            Guard::UsesBelow(counter, limit) => self.counted_uses(counter, decided_ms) < *limit,
        }
    }

    pub(crate) fn apply_update(
        &mut self,
        revision: Revision,
        id: TxnId,
        update: StateUpdate,
        effects: &mut ApplyEffects,
    ) {
        // The domain record holds the account number of all ARNs. The record is write-once, because
        // changing the account would lock out every principal. Only a compromised member tries.
        let is_write_once = |record: &RecordId| *record == RecordId::singleton(Kind::Domain);
        let checksum_before = self.checksum();
        let first_write = effects.writes.len();
        for write in update.writes {
            let record = write.record;
            if is_write_once(&record) && self.records.get(&record).is_some() {
                continue;
            }
            match feature_level::written_by(record, write.blob()) {
                Some(level) if level <= self.feature_level => continue,
                Some(level) => self.feature_level = level,
                None => {}
            }
            let blob = match write.put {
                Some(CheckedPut { blob, digest, parent }) => {
                    self.records.put(record, digest, parent);
                    Some(blob)
                }
                None => {
                    self.records.delete(&record);
                    None
                }
            };
            effects.writes.push((record, blob));
        }
        let writes = self.note_writes(&effects.writes[first_write..]);
        if !writes.is_empty() {
            effects.changes.push(SavedChange {
                revision,
                time: self.time,
                writes,
                audit: update.audit.entry.clone(),
                checksum_before,
                checksum: self.checksum(),
                txn: id,
                retry: None,
            });
        }
        let (time, audit_index) = (self.time, self.head.size);
        for RecordUse { record, operation } in update.uses {
            self.records.record_use(record, LastUse { time, operation, audit_index });
        }
        let entry = self.extend_chain(revision, id, update.audit);
        let step = self.head.last_step().expect("the chain has just got an entry");
        let frame_bytes = FRAME_OVERHEAD + entry.encoded_len();
        effects.rolled |= self.segment.add(entry.index, frame_bytes as u64);
        effects.chain_entries.push(AppendedEntry { segment: self.segment.number, entry, step });
    }

    fn extend_chain(&mut self, revision: Revision, id: TxnId, audit: CheckedEntry) -> ChainEntry {
        let (index, mut time_ms) = (self.head.size, self.time.0);
        if Bug::ForkedAuditLog.is_active() && index == 300 {
            time_ms += u64::from(std::process::id());
        }
        let hash = self.head.append(&ChainFields {
            time_ms,
            session: id.session,
            sequence: id.sequence,
            log_index: revision.log_index.0,
            position: revision.position,
            key: audit.entry.key,
            commitment: audit.commitment,
            ciphertext_sha256: audit.ciphertext_sha256,
        });
        ChainEntry {
            index,
            time_ms,
            session: id.session,
            sequence: id.sequence,
            log_index: revision.log_index.0,
            position: revision.position,
            entry: Some(audit.entry),
            hash: hash.to_vec(),
        }
    }

    /// Computes the digest over all records, parent links, set digests, last uses and counters.
    /// Only the parts changed since the previous call are hashed again.
    pub fn state_digest(&self) -> [u8; 32] {
        self.records.digest()
    }

    /// The index of the last applied log entry, initially 0.
    pub fn applied(&self) -> LogIndex {
        self.applied
    }

    /// The id of the domain.
    pub fn domain_id(&self) -> &[u8; 16] {
        &self.domain_id
    }

    /// The [`feature_level`] of the domain.
    pub fn feature_level(&self) -> u32 {
        self.feature_level
    }

    /// Cluster time: the highest timestamp of the applied commands.
    pub fn time(&self) -> TimeMs {
        self.time
    }

    /// The commit time of the newest evicted idempotency key, in milliseconds of cluster time. All
    /// keys committed strictly later are still known. `None` before the first eviction.
    pub fn idempotency_horizon_ms(&self) -> Option<u64> {
        self.idempotency_keys.horizon().map(|time| time.0)
    }

    /// The head of the audit chain.
    pub fn head(&self) -> &Head {
        &self.head
    }

    /// The current segment of the audit log.
    pub fn segment(&self) -> SegmentPosition {
        self.segment
    }

    /// Lets the next audit entry begin a new segment. Replicas must agree on their segments, so this
    /// is only for the offline step of a recovery.
    pub fn close_segment(&mut self) {
        self.segment.close(self.head.size);
    }

    /// The digest of a record's blob. `None` if the record does not exist.
    pub fn digest(&self, id: &RecordId) -> Option<BlobDigest> {
        self.records.get(id)
    }

    /// Lists up to `limit` records of `kind` with ids greater than `after`, in id order.
    pub fn list(&self, kind: Kind, after: Option<&RecordId>, limit: usize) -> Vec<RecordId> {
        self.records.list(kind, after, limit)
    }

    /// Lists up to `limit` children with ids greater than `after`, in id order.
    pub fn children(
        &self,
        set: &ChildSet,
        after: Option<&RecordId>,
        limit: usize,
    ) -> Vec<RecordId> {
        self.records.child_sets().list(set, after, limit)
    }

    /// The number of children in a set.
    pub fn count(&self, set: &ChildSet) -> u32 {
        self.records.child_sets().summary(set).map_or(0, |summary| summary.count)
    }

    /// The digest of a child set (all records of a kind under a parent). `None` if the set is
    /// empty.
    pub fn set_digest(&self, set: &ChildSet) -> Option<GuardDigest> {
        self.records.child_sets().summary(set).map(|summary| summary.digest)
    }

    /// The parent of a record. `None` if the record has no parent or does not exist.
    pub fn parent(&self, id: &RecordId) -> Option<RecordId> {
        self.records.child_sets().parent(id)
    }

    /// The last use of a record. `None` if the record is unused since its creation or does not
    /// exist.
    pub fn last_use(&self, id: &RecordId) -> Option<LastUse> {
        self.records.last_use(id)
    }

    /// See [`View::counted_uses`](crate::View::counted_uses).
    pub fn counted_uses(&self, counter: &CounterId, decided_ms: u64) -> u32 {
        self.records.counters.uses(counter, decided_ms)
    }

    /// The number of counters, including idle ones that have yet to expire.
    pub fn counters(&self) -> usize {
        self.records.counters.len()
    }

    /// The number of records.
    pub fn records(&self) -> usize {
        self.records.len()
    }

    /// Whether the client session is still registered.
    pub fn has_session(&self, session: u64) -> bool {
        self.sessions.iter().any(|(id, _)| id == session)
    }

    /// Panics if an invariant is violated. Reads the whole state.
    pub fn validate(&self) {
        self.records.validate();
        self.sessions.validate();
        self.idempotency_keys.validate();
        assert!(self.segment.number >= 1 && self.segment.first <= self.head.size);
        assert!((self.segment.bytes == 0) == (self.segment.first == self.head.size));
        assert!((1..=FEATURE_LEVEL).contains(&self.feature_level));
        assert!(self.sessions.iter().all(|(id, _)| id <= self.applied.0));
        let newest = self.idempotency_keys.newest();
        assert!(newest.is_none_or(|stored| stored.revision.log_index <= self.applied));
        assert!(newest.is_none_or(|stored| stored.time <= self.time));
    }

    /// Checks the invariants in debug builds, while the state is small enough for the check to be
    /// cheap.
    fn debug_validate(&self) {
        if cfg!(debug_assertions) && self.records.len() <= 256 && self.idempotency_keys.len() <= 256
        {
            self.validate();
        }
    }
}
