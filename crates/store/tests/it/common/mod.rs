//! Test helpers: a builder for txns, and a text rendering of all effects of a command.

use conclave_proto::audit::EncryptedEntry;
use conclave_proto::store as proto;
use conclave_proto::store::command::Op;
use conclave_store::{
    AppendedEntry, ApplyEffects, BatchBuilder, BlobDigest, CheckedCommand, ChildSet, FailedGuard,
    Fatal, GuardDigest, Kind, MemoryStore, Outcome, RecordId, RecordUse, State, TxnBody, TxnId,
    View, Write,
};
use prost::Message;

pub const DOMAIN: [u8; 16] = [0xd0; 16];
pub const NOW: u64 = 1_700_000_000_000;
/// The session of a new `MemoryStore`.
pub const SESSION: u64 = 1;

/// The grant with the id `[n; 16]`.
pub fn grant(n: u8) -> RecordId {
    RecordId::new(Kind::Grant, [n; 16])
}

/// The grants under a key.
pub fn grants_of(key: RecordId) -> ChildSet {
    ChildSet::new(key, Kind::Grant)
}

/// The key with the id `[n; 16]`.
pub fn key(n: u8) -> RecordId {
    RecordId::new(Kind::Key, [n; 16])
}

pub fn encrypted_entry(n: u8) -> EncryptedEntry {
    EncryptedEntry { key: 1, commitment: vec![n; 32], ciphertext: vec![n; 40] }
}

pub fn guard_of(blob: &str) -> GuardDigest {
    BlobDigest::of(blob.as_bytes()).guard()
}

/// A txn under construction.
#[derive(Clone, Debug)]
pub struct TestTxn {
    pub id: TxnId,
    pub body: TxnBody,
}

/// An empty txn of the default session, decided at `NOW`.
pub fn txn(sequence: u64) -> TestTxn {
    let audit = encrypted_entry(sequence as u8);
    TestTxn { id: TxnId { session: SESSION, sequence }, body: TxnBody::new(NOW, audit) }
}

impl TestTxn {
    pub fn in_session(mut self, session: u64) -> TestTxn {
        self.id.session = session;
        self
    }
    pub fn at(mut self, now_ms: u64) -> TestTxn {
        self.body.now_ms = now_ms;
        self
    }
    pub fn reads(mut self, id: RecordId, blob: &str) -> TestTxn {
        self.body.guards.insert(id, Some(guard_of(blob)));
        self
    }
    pub fn misses(mut self, id: RecordId) -> TestTxn {
        self.body.guards.insert(id, None);
        self
    }
    pub fn puts(mut self, id: RecordId, blob: &str) -> TestTxn {
        self.body.writes.push(Write::put(id, blob.into()));
        self
    }
    pub fn puts_under(mut self, parent: RecordId, id: RecordId, blob: &str) -> TestTxn {
        self.body.writes.push(Write::put(id, blob.into()).under(parent));
        self
    }
    pub fn deletes(mut self, id: RecordId) -> TestTxn {
        self.body.writes.push(Write::delete(id));
        self
    }
    /// Adds a guard on the current digest of the child set in `store`.
    pub fn lists(mut self, store: &MemoryStore, set: ChildSet) -> TestTxn {
        self.body.unchanged_sets.insert(set, store.set_digest(&set));
        self
    }
    pub fn quota(mut self, set: ChildSet, quota: u32) -> TestTxn {
        self.body.quotas.insert(set, quota);
        self
    }
    /// Adds a guard on the audit index of the record's last use.
    pub fn last_used(mut self, record: RecordId, audit_index: Option<u64>) -> TestTxn {
        self.body.unchanged_uses.insert(record, audit_index);
        self
    }
    pub fn uses(mut self, record: RecordId, operation: u32) -> TestTxn {
        self.body.uses.push(RecordUse { record, operation });
        self
    }
    /// Counts a use, if fewer than `limit` count so far.
    pub fn counts(mut self, counter: conclave_store::CounterId, limit: u32) -> TestTxn {
        self.body.use_limits.insert(counter, limit);
        let (group, matched) = (counter.group, vec![counter.limit]);
        self.body.counted.push(conclave_store::CountedUse { group, matched, unmatched: vec![] });
        self
    }
    pub fn idempotent(mut self, idempotency_key: u8, response: &str) -> TestTxn {
        self.body.idempotency_key = Some([idempotency_key; 32]);
        self.body.response = response.into();
        self
    }
}

pub fn batch_of(txns: &[TestTxn]) -> proto::Batch {
    let mut batch = BatchBuilder::new();
    txns.iter().for_each(|t| batch.push(t.id, &t.body).unwrap());
    batch.finish(0, [0; 32])
}

pub fn command(time_ms: u64, op: Op) -> proto::Command {
    proto::Command { feature_level: 1, time_ms, op: Some(op) }
}

pub fn batch(txns: &[TestTxn]) -> proto::Command {
    command(NOW, Op::Batch(batch_of(txns)))
}

pub fn register(raft_id: u64) -> proto::Command {
    let register = proto::RegisterSession { raft_id, nonce: vec![raft_id as u8; 16] };
    command(NOW, Op::RegisterSession(register))
}

pub fn checkpoint() -> proto::Command {
    command(NOW, Op::Checkpoint(proto::Checkpoint { raft_id: 1 }))
}

/// The verdict of a node before it appends `command`.
pub fn check_command(command: &proto::Command) -> Result<(), Fatal> {
    CheckedCommand::parse(command.clone()).map(drop)
}

/// A store with a session and, from log index 2, the newest feature level and key 1 = "one".
pub fn store() -> MemoryStore {
    let mut store = MemoryStore::new(DOMAIN);
    let mut first = txn(100).puts(key(1), "one");
    first.body.writes.push(conclave_store::feature_level::raise_to(conclave_store::FEATURE_LEVEL));
    store.apply(&batch(&[first])).unwrap();
    store
}

/// Renders the effects of a command, a line per effect.
pub fn show(applied: &Result<ApplyEffects, Fatal>) -> String {
    let applied = match applied {
        Ok(applied) => applied,
        Err(fatal) => return format!("fatal {fatal:?}"),
    };
    let mut lines = Vec::new();
    for outcome in &applied.outcomes {
        let (txn, outcome) = Outcome::from_proto(outcome).unwrap();
        let outcome = match outcome {
            Outcome::Committed(revision) => format!("committed {revision}"),
            Outcome::Conflict { log_index, on } => {
                let on = match on {
                    Some(FailedGuard::Record(record)) => short(record),
                    Some(FailedGuard::SetUnchanged(set)) => format!("set {}", short_set(set)),
                    Some(FailedGuard::CountBelow(set)) => format!("quota {}", short_set(set)),
                    Some(FailedGuard::UseUnchanged(record)) => format!("use of {}", short(record)),
                    Some(FailedGuard::UsesBelow(_)) => "limit".to_owned(),
                    None => "time".to_owned(),
                };
                format!("conflict {log_index} {on}")
            }
            Outcome::AlreadyApplied { revision, response } => {
                format!("already applied {revision} {}", String::from_utf8_lossy(&response))
            }
            Outcome::Rejected(rejection) => format!("rejected {rejection:?}"),
        };
        lines.push(format!("txn {}/{} {outcome}", txn.session, txn.sequence));
    }
    for (record, blob) in &applied.writes {
        let blob = blob.as_ref().map(|blob| String::from_utf8_lossy(blob).into_owned());
        lines.push(format!("{} = {}", short(*record), blob.unwrap_or("nothing".into())));
    }
    for AppendedEntry { segment, entry: chain_entry, .. } in &applied.chain_entries {
        lines.push(format!(
            "entry {} of {}/{} at {}.{} in segment {segment}",
            chain_entry.index,
            chain_entry.session,
            chain_entry.sequence,
            chain_entry.log_index,
            chain_entry.position
        ));
    }
    if applied.rolled {
        lines.push("rolled".into());
    }
    if let Some(registered) = applied.registered {
        lines.push(format!("session {} of Raft id {}", registered.session, registered.raft_id));
    }
    if applied.is_checkpoint {
        lines.push("checkpoint".into());
    }
    lines.join("\n")
}

fn short(record: RecordId) -> String {
    format!("{:?} {}", record.kind(), record.id()[0])
}

fn short_set(set: ChildSet) -> String {
    format!("{:?} under {}", set.kind, short(set.parent))
}

/// Applies the command and compares all effects with `expected`.
#[track_caller]
pub fn check(store: &mut MemoryStore, command: &proto::Command, expected: &[&str]) {
    let shown = show(&store.apply(command));
    assert_eq!(shown.lines().collect::<Vec<_>>(), expected, "\n{shown}");
}

/// The whole state as snapshot items.
pub fn items(store: &MemoryStore) -> Vec<proto::SnapshotItem> {
    items_of(store.state(), store)
}

pub fn items_of(state: &State, blobs: &dyn View) -> Vec<proto::SnapshotItem> {
    let blob = |id: &RecordId| match blobs.blob(id) {
        Ok(Some(blob)) => Ok(blob.to_vec()),
        _ => Err("no blob"),
    };
    state.image().snapshot_items(b"raft".to_vec(), blob).collect::<Result<Vec<_>, _>>().unwrap()
}

pub fn encode(items: &[proto::SnapshotItem]) -> Vec<Vec<u8>> {
    items.iter().map(Message::encode_to_vec).collect()
}
