//! The replicated state, and [`State::apply`], which computes the state from the log.
//!
//! A command is parsed completely before the first change ([`crate::command`]), so a [`Fatal`]
//! error leaves the state intact. A txn must pass these checks, in order:
//!
//! 1. The client session exists.
//! 2. The txn is not a duplicate.
//! 3. The txn is well-formed.
//! 4. The idempotency key is new.
//! 5. The decision time is close to cluster time.
//! 6. All guards hold. Guards see the writes of all earlier txns, but not the txn's own writes.
//!
//! Then the txn commits: the writes and record uses are applied, the audit chain grows by an entry,
//! and the idempotency key is stored. The session records the outcome of every new txn, committed
//! or not.

use std::sync::Arc;

use conclave_audit::segment::FRAME_OVERHEAD;
use conclave_audit::{Head, StepData};
use conclave_crypto::sha256;
use conclave_planted_bugs::Bug;
use conclave_proto::audit::Step;
use conclave_proto::store as proto;
use prost::Message;

use crate::command::{Content, FEATURE_LEVEL, Op, Txn, parse};
use crate::limits::MAX_DECISION_SKEW_MS;
use crate::tables::idempotency::{Taken, Tokens};
use crate::tables::records::Records;
use crate::tables::sessions::{Recall, Writers};
use crate::txn::body::Sealed;
use crate::txn::guard::Guard;
use crate::txn::write::{OpRef, Touch, WriteRef};
use crate::{
    BlobDigest, Family, Fatal, GuardDigest, Kind, LastUse, LogIndex, Outcome, RecordId, Rejection,
    Revision, SegmentPosition, TimeMs, TxnId,
};

/// The replicated state, without the blobs.
#[derive(Clone, Debug)]
pub struct State {
    pub(crate) domain_id: [u8; 16],
    pub(crate) applied: LogIndex,
    pub(crate) feature_level: u32,
    pub(crate) time: TimeMs,
    pub(crate) head: Head,
    pub(crate) segment: SegmentPosition,
    pub(crate) records: Records,
    pub(crate) writers: Writers,
    pub(crate) tokens: Tokens,
}

/// The effects of a command. The replica stores the blobs, appends the chain entries and responds
/// to the proposers.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Applied {
    /// The outcome of every txn of a batch, in order.
    pub outcomes: Vec<proto::Outcome>,
    /// Blobs to store or delete (`None`), in order. If a record appears twice, the later write
    /// wins.
    pub writes: Vec<(RecordId, Option<Arc<[u8]>>)>,
    /// New entries of the audit chain, with their segment numbers.
    pub steps: Vec<(u64, Step)>,
    /// Whether a chain entry started a new segment.
    pub rolled: bool,
    /// The result of a checkpoint command.
    pub checkpoint: Option<CheckpointNote>,
    /// The result of a successful session registration.
    pub registered: Option<Registered>,
}

/// The digests of the state at a checkpoint command. Replicas compare the digests to detect
/// divergence.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CheckpointNote {
    /// The log index of the command.
    pub index: LogIndex,
    /// See [`State::state_digest`].
    pub state_digest: [u8; 32],
    /// The hash at the head of the audit chain.
    pub head: [u8; 32],
}

/// A newly registered client session.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Registered {
    /// The session id, part of every [`TxnId`] of the session.
    pub writer: u64,
    /// The node that owns the session.
    pub raft_id: u64,
    /// The nonce by which the proposer recognizes its own registration.
    pub nonce: [u8; 16],
}

/// The state changes of a committed txn or of a membership change.
struct Effect<'a> {
    writes: &'a [WriteRef<'a>],
    touches: &'a [Touch],
    audit: &'a Sealed<'a>,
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
            feature_level: 1,
            time: TimeMs(0),
            head: Head::genesis(&domain_id),
            segment: SegmentPosition::new(bytes_max),
            records: Records::default(),
            writers: Writers::default(),
            tokens: Tokens::default(),
        }
    }

    /// Applies the log entry at `log_index`. After an error, the state is unchanged and the node
    /// must stop.
    pub fn apply(&mut self, log_index: u64, command: &proto::Command) -> Result<Applied, Fatal> {
        let op = parse(command)?;
        self.advance(log_index)?;
        self.time = self.time.max(TimeMs(command.time_ms));
        let mut applied = Applied::default();
        match op {
            Op::Batch(txns) => {
                for (position, txn) in (0u32..).zip(&txns) {
                    let at = Revision { log_index: self.applied, position };
                    let outcome = self.apply_txn(at, txn, &mut applied);
                    applied.outcomes.push(outcome.to_proto(txn.id));
                }
            }
            Op::Register(Some((raft_id, nonce))) => {
                self.writers.register(log_index, raft_id, nonce);
                applied.registered = Some(Registered { writer: log_index, raft_id, nonce });
            }
            Op::Register(None) => {}
            Op::Checkpoint => {
                applied.checkpoint = Some(CheckpointNote {
                    index: self.applied,
                    state_digest: self.state_digest(),
                    head: self.head.hash,
                });
            }
            Op::MemberChange { writes, audit } => {
                let at = Revision { log_index: self.applied, position: 0 };
                let id = TxnId { writer: 0, sequence: log_index };
                self.take_effect(
                    at,
                    id,
                    &Effect { writes: &writes, touches: &[], audit: &audit },
                    &mut applied,
                );
            }
        }
        self.debug_validate();
        Ok(applied)
    }

    /// Advances past a log entry without a command: a blank entry or a plain membership entry.
    pub fn apply_blank(&mut self, log_index: u64) -> Result<(), Fatal> {
        if (log_index, self.applied) == (0, LogIndex(0)) {
            return Ok(()); // The log's first entry, which forms the cluster.
        }
        self.advance(log_index)
    }

    /// Jumps ahead to `log_index` without applying any entries. Detaches a recovered state from a
    /// log that other nodes may have continued, so `log_index` must be beyond the end of every log
    /// of the domain.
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

    fn apply_txn(&mut self, at: Revision, txn: &Txn<'_>, applied: &mut Applied) -> Outcome {
        let mark = txn.content.as_ref().map_or([0; 16], |content| content.audit.mark());
        match self.writers.recall(txn.id, &mark) {
            Recall::UnknownWriter => return Outcome::Rejected(Rejection::UnknownWriter),
            Recall::Forgotten => return Outcome::Rejected(Rejection::BelowWindow),
            Recall::Ended(outcome @ Outcome::Committed(_)) if Bug::AppliedTwice.is_active() => {
                let outcome = outcome.clone();
                if let Ok(Content { writes, touches, audit, .. }) = &txn.content {
                    self.take_effect(at, txn.id, &Effect { writes, touches, audit }, applied);
                }
                return outcome;
            }
            Recall::Ended(outcome) => return outcome.clone(),
            Recall::New => {}
        }
        let outcome = match &txn.content {
            Err(_) => Outcome::Rejected(Rejection::Malformed),
            Ok(content) => match self.obstacle(content) {
                Some(obstacle) => obstacle,
                None => {
                    let Content { writes, touches, audit, .. } = content;
                    self.take_effect(at, txn.id, &Effect { writes, touches, audit }, applied);
                    if let Some(token) = content.token
                        && !content.answer.is_empty()
                    {
                        let answer = content.answer.into();
                        self.tokens.take(token, Taken { revision: at, time: self.time, answer });
                    }
                    Outcome::Committed(at)
                }
            },
        };
        self.writers.remember(txn.id, mark, outcome.clone());
        outcome
    }

    /// Checks the idempotency key, decision time and guards of a new, well-formed txn. Returns
    /// `None` if the txn can commit.
    fn obstacle(&self, txn: &Content<'_>) -> Option<Outcome> {
        if let Some(taken) = txn.token.and_then(|token| self.tokens.get(&token)) {
            let Taken { revision, answer, .. } = taken.clone();
            return Some(Outcome::Known { revision, answer });
        }
        let log_index = self.applied;
        if txn.now_ms.abs_diff(self.time.0) > MAX_DECISION_SKEW_MS {
            return Some(Outcome::Conflict { log_index, on: None });
        }
        let failed = txn.guards.iter().find(|guard| !self.holds(guard));
        let failed = failed.filter(|_| !Bug::GuardSkipped.is_active());
        failed.map(|guard| Outcome::Conflict { log_index, on: Some(guard.on()) })
    }

    fn holds(&self, guard: &Guard) -> bool {
        match guard {
            Guard::Record(record, digest) => {
                self.records.get(record).map(|digest| digest.guard()) == *digest
            }
            Guard::Scan(family, digest) => self.scan_guard(family) == *digest,
            Guard::Fewer(family, than) => self.count(family) < *than,
        }
    }

    fn take_effect(&mut self, at: Revision, id: TxnId, effect: &Effect<'_>, applied: &mut Applied) {
        // The domain record is write-once: changing the account would lock out every principal.
        let is_fixed = |record: &RecordId| *record == RecordId::singleton(Kind::Domain);
        for &WriteRef { record, op } in effect.writes {
            if is_fixed(&record) && self.records.get(&record).is_some() {
                continue;
            }
            let blob = match op {
                OpRef::Put { blob, parent } => {
                    self.records.put(record, BlobDigest::of(blob), parent);
                    Some(blob.into())
                }
                OpRef::Delete => {
                    self.records.delete(&record);
                    None
                }
            };
            applied.writes.push((record, blob));
        }
        let (time, audit_index) = (self.time, self.head.size);
        for &Touch { record, operation } in effect.touches {
            self.records.touch(record, LastUse { time, operation, audit_index });
        }
        let step = self.extend_chain(at, id, effect.audit);
        let frame_bytes = FRAME_OVERHEAD + step.encoded_len();
        applied.rolled |= self.segment.add(step.index, frame_bytes as u64);
        applied.steps.push((self.segment.number, step));
    }

    fn extend_chain(&mut self, at: Revision, id: TxnId, audit: &Sealed<'_>) -> Step {
        let (index, mut time_ms) = (self.head.size, self.time.0);
        if Bug::ForkedAuditLog.is_active() && index == 300 {
            time_ms += u64::from(std::process::id());
        }
        let hash = self.head.append(&StepData {
            time_ms,
            writer: id.writer,
            sequence: id.sequence,
            log_index: at.log_index.0,
            position: at.position,
            key: audit.entry.key,
            commitment: audit.commitment,
            sealed_sha256: sha256(&[&audit.entry.sealed]),
        });
        Step {
            index,
            time_ms,
            writer: id.writer,
            sequence: id.sequence,
            log_index: at.log_index.0,
            position: at.position,
            entry: Some(audit.entry.clone()),
            hash: hash.to_vec(),
        }
    }

    /// Computes the digest over all records, parent links, set digests and last uses. Only the
    /// parts changed since the previous call are hashed again.
    pub fn state_digest(&mut self) -> [u8; 32] {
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

    /// The highest feature level that proposers may use in commands.
    pub fn feature_level(&self) -> u32 {
        self.feature_level
    }

    /// Cluster time: the highest timestamp of the applied commands.
    pub fn time(&self) -> TimeMs {
        self.time
    }

    /// The commit time of the newest evicted idempotency key, in milliseconds of cluster time. All
    /// keys committed strictly later are still known. `None` before the first eviction.
    pub fn token_horizon_ms(&self) -> Option<u64> {
        self.tokens.horizon().map(|time| time.0)
    }

    /// The head of the audit chain.
    pub fn head(&self) -> &Head {
        &self.head
    }

    /// The current segment of the audit log.
    pub fn segment(&self) -> SegmentPosition {
        self.segment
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
    pub fn family(&self, family: &Family, after: Option<&RecordId>, limit: usize) -> Vec<RecordId> {
        self.records.families().list(family, after, limit)
    }

    /// The number of children in a set.
    pub fn count(&self, family: &Family) -> u32 {
        self.records.families().chain(family).map_or(0, |chain| chain.members)
    }

    /// The digest of a child set. `None` if the set is empty.
    pub fn scan_guard(&self, family: &Family) -> Option<GuardDigest> {
        self.records.families().chain(family).map(|chain| chain.digest)
    }

    /// The parent of a record. `None` if the record has no parent or does not exist.
    pub fn parent(&self, id: &RecordId) -> Option<RecordId> {
        self.records.families().parent(id)
    }

    /// The last use of a record. `None` if the record is unused since its creation or does not
    /// exist.
    pub fn last_use(&self, id: &RecordId) -> Option<LastUse> {
        self.records.last_use(id)
    }

    /// The number of records.
    pub fn records(&self) -> usize {
        self.records.len()
    }

    /// Whether the client session is still registered.
    pub fn knows_writer(&self, writer: u64) -> bool {
        self.writers.iter().any(|(id, _)| id == writer)
    }

    /// Panics if an invariant is violated. Reads the whole state.
    pub fn validate(&self) {
        self.records.validate();
        self.writers.validate();
        self.tokens.validate();
        assert!(self.segment.number >= 1 && self.segment.first <= self.head.size);
        assert!((self.segment.bytes == 0) == (self.segment.first == self.head.size));
        assert!((1..=FEATURE_LEVEL).contains(&self.feature_level));
        assert!(self.writers.iter().all(|(id, _)| id <= self.applied.0));
        let newest = self.tokens.newest();
        assert!(newest.is_none_or(|taken| taken.revision.log_index <= self.applied));
        assert!(newest.is_none_or(|taken| taken.time <= self.time));
    }

    /// Checks the invariants in debug builds, while the state is small enough for the check to be
    /// cheap.
    fn debug_validate(&self) {
        if cfg!(debug_assertions) && self.records.len() <= 256 && self.tokens.len() <= 256 {
            self.validate();
        }
    }
}
