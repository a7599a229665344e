//! An in-memory store for testing and simulating the layers above.
//!
//! The store applies commands like a replica, but without a cluster or a disk. `State` holds only
//! digests, so the store adds the parts that a replica keeps on disk: the *blobs* (the contents of
//! the records) and the *chain entries* (the audit log, an entry per committed transaction).

use std::collections::BTreeMap;
use std::sync::Arc;

use conclave_proto::audit::{ChainEntry, EncryptedEntry};
use conclave_proto::store as proto;

use crate::{
    ApplyEffects, BatchBuilder, BlobDigest, ChildSet, CounterId, FEATURE_LEVEL, Fatal, GuardDigest,
    Kind, LastUse, LogIndex, Outcome, ReadError, RecordId, Rejection, ReplayError, SavedChange,
    State, TxnBody, TxnId, View, Write, member_change,
};

/// A [`State`] together with its blobs and audit chain.
#[derive(Clone, Debug)]
pub struct MemoryStore {
    state: State,
    blobs: BTreeMap<RecordId, Arc<[u8]>>,
    chain_entries: Vec<ChainEntry>,
    changes: Vec<SavedChange>,
    session: u64,
    sequence: u64,
}

impl MemoryStore {
    /// Creates an empty domain with a registered client session.
    pub fn new(domain_id: [u8; 16]) -> MemoryStore {
        let mut store = MemoryStore {
            state: State::new(domain_id),
            blobs: BTreeMap::new(),
            chain_entries: Vec::new(),
            changes: Vec::new(),
            session: 0,
            sequence: 0,
        };
        let register = proto::RegisterSession { raft_id: 1, nonce: vec![0; 16] };
        let op = proto::command::Op::RegisterSession(register);
        store.session =
            store.apply_valid(0, op).registered.map_or(0, |registered| registered.session);
        store
    }

    /// Creates a store from the content of a snapshot and the chain entries up to the snapshot.
    pub fn restored(
        state: State,
        blobs: BTreeMap<RecordId, Arc<[u8]>>,
        chain_entries: Vec<ChainEntry>,
    ) -> Self {
        Self { state, blobs, chain_entries, changes: Vec::new(), session: 0, sequence: 0 }
    }

    /// Applies a batch with a single txn and the timestamp `stamp_ms`.
    pub fn commit(&mut self, body: TxnBody, stamp_ms: u64) -> Outcome {
        self.sequence += 1;
        let mut batch = BatchBuilder::new();
        let id = TxnId { session: self.session, sequence: self.sequence };
        if batch.push(id, &body).is_err() {
            return Outcome::Rejected(Rejection::Malformed);
        }
        let batch = batch.finish(self.state.applied().0, self.state.head().hash);
        let applied = self.apply_valid(stamp_ms, proto::command::Op::Batch(batch));
        match applied.outcomes.first().map(Outcome::from_proto) {
            Some(Ok((_, outcome))) => outcome,
            _ => Outcome::Rejected(Rejection::Unspecified),
        }
    }

    /// Writes records without guards and with a dummy audit entry, to set up a test.
    pub fn write(&mut self, writes: Vec<Write>) {
        let audit = EncryptedEntry { key: 0, commitment: vec![0; 32], ciphertext: vec![0] };
        let change = member_change(&writes, audit).expect("a test writes within the limits");
        self.apply_valid(0, proto::command::Op::MemberChange(change));
    }

    /// Applies any command at the next log index.
    pub fn apply(&mut self, command: &proto::Command) -> Result<ApplyEffects, Fatal> {
        let applied = self.state.apply(self.state.applied().0 + 1, command)?;
        self.store(&applied);
        self.changes.extend(applied.changes.iter().cloned());
        Ok(applied)
    }

    /// See [`State::replay`].
    pub fn replay(&mut self, change: &SavedChange) -> Result<(), ReplayError> {
        let applied = self.state.replay(change)?;
        self.store(&applied);
        Ok(())
    }

    /// See [`State::skip_to`].
    pub fn skip_to(&mut self, log_index: u64) -> Result<(), Fatal> {
        self.state.skip_to(log_index)
    }

    /// The changes of the commands since the last call.
    pub fn take_changes(&mut self) -> Vec<SavedChange> {
        std::mem::take(&mut self.changes)
    }

    fn store(&mut self, applied: &ApplyEffects) {
        for (id, blob) in &applied.writes {
            match blob {
                Some(blob) => self.blobs.insert(*id, blob.clone()),
                None => self.blobs.remove(id),
            };
        }
        self.chain_entries
            .extend(applied.chain_entries.iter().map(|appended| appended.entry.clone()));
    }

    /// The state without its blobs.
    pub fn state(&self) -> &State {
        &self.state
    }

    /// The whole audit chain.
    pub fn chain_entries(&self) -> &[ChainEntry] {
        &self.chain_entries
    }

    fn apply_valid(&mut self, time_ms: u64, op: proto::command::Op) -> ApplyEffects {
        let command = proto::Command { feature_level: FEATURE_LEVEL, time_ms, op: Some(op) };
        self.apply(&command).expect("commands made of checked types are not fatal")
    }
}

impl View for MemoryStore {
    fn digest(&self, id: &RecordId) -> Option<BlobDigest> {
        self.state.digest(id)
    }

    fn blob(&self, id: &RecordId) -> Result<Option<Arc<[u8]>>, ReadError> {
        let Some(digest) = self.state.digest(id) else { return Ok(None) };
        let blob = self.blobs.get(id).ok_or(ReadError::Missing { record: *id })?;
        if BlobDigest::of(blob) != digest {
            return Err(ReadError::Damaged { record: *id });
        }
        Ok(Some(blob.clone()))
    }

    fn list(&self, kind: Kind, after: Option<&RecordId>, limit: usize) -> Vec<RecordId> {
        self.state.list(kind, after, limit)
    }

    fn children(&self, set: &ChildSet, after: Option<&RecordId>, limit: usize) -> Vec<RecordId> {
        self.state.children(set, after, limit)
    }

    fn parent(&self, id: &RecordId) -> Option<RecordId> {
        self.state.parent(id)
    }

    fn count(&self, set: &ChildSet) -> u32 {
        self.state.count(set)
    }

    fn set_digest(&self, set: &ChildSet) -> Option<GuardDigest> {
        self.state.set_digest(set)
    }

    fn last_use(&self, id: &RecordId) -> Option<LastUse> {
        self.state.last_use(id)
    }

    fn counted_uses(&self, counter: &CounterId, decided_ms: u64) -> u32 {
        self.state.counted_uses(counter, decided_ms)
    }

    fn audit_key_writes(&self) -> u64 {
        self.state.audit_key_writes()
    }

    fn feature_level(&self) -> u32 {
        self.state.feature_level()
    }

    fn applied(&self) -> LogIndex {
        self.state.applied()
    }
}
