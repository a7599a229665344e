//! The state machine of format 1. The log also has txns that took no effect, so a replay must
//! repeat each decision: a duplicate, a known idempotency key, a stale time or a failed guard.
//!
//! Today's messages have the wire format of the old messages. An old node never proposed a
//! malformed txn, so such a txn counts as damage.

use std::collections::{BTreeMap, BTreeSet, HashSet, VecDeque};

use conclave_audit::{ChainFields, Head};
use conclave_crypto::sha256;
use conclave_proto::audit::{ChainEntry, EncryptedEntry};
use conclave_proto::store::guard::Condition;
use conclave_proto::store::{ChildSet, Command, Guard, LastUse, Txn, Write, command, write};

const DECISION_SKEW_MS_MAX: u64 = 5_000;
const SESSIONS_MAX: usize = 256;
const OUTCOMES_PER_SESSION_MAX: usize = 65_536;
const IDEMPOTENCY_KEYS_MAX: usize = 131_072;

/// The kind of a record, then 16 bytes.
pub(crate) type OldId = [u8; 17];

#[derive(Debug, Default)]
pub(crate) struct Record {
    pub(crate) blob: Vec<u8>,
    pub(crate) parent: Option<OldId>,
    pub(crate) last_use: Option<LastUse>,
}

/// The records of one kind under one parent.
#[derive(Debug, Default)]
pub(crate) struct Children {
    pub(crate) count: u32,
    /// A hash chain over the changes of the set.
    pub(crate) chain: Vec<u8>,
}

#[derive(Debug, Default)]
pub(crate) struct Session {
    pub(crate) raft_id: u64,
    /// Sequences up to this number are refused.
    pub(crate) floor: u64,
    pub(crate) sequences: BTreeSet<u64>,
}

/// A txn that took effect during the replay.
#[derive(Debug)]
pub(crate) struct Replayed {
    pub(crate) chain_entry: ChainEntry,
    pub(crate) has_writes: bool,
}

#[derive(Debug)]
pub(crate) struct State {
    pub(crate) records: BTreeMap<OldId, Record>,
    /// By parent and kind.
    pub(crate) sets: BTreeMap<(OldId, u8), Children>,
    pub(crate) sessions: BTreeMap<u64, Session>,
    pub(crate) time_ms: u64,
    pub(crate) head: Head,
    pub(crate) replayed: Vec<Replayed>,
    idempotency_keys: HashSet<Vec<u8>>,
    idempotency_order: VecDeque<Vec<u8>>,
}

pub(crate) fn parse_id(bytes: &[u8]) -> Result<OldId, String> {
    bytes.try_into().map_err(|_| format!("a record id has {} bytes", bytes.len()))
}

pub(crate) fn parse_set(set: Option<&ChildSet>) -> Result<(OldId, u8), String> {
    let set = set.ok_or("a child set is missing")?;
    Ok((parse_id(&set.parent)?, u8::try_from(set.kind).map_err(|_| "a kind is out of range")?))
}

impl State {
    pub(crate) fn new(head: Head) -> Self {
        Self {
            records: BTreeMap::new(),
            sets: BTreeMap::new(),
            sessions: BTreeMap::new(),
            time_ms: 0,
            head,
            replayed: Vec::new(),
            idempotency_keys: HashSet::new(),
            idempotency_order: VecDeque::new(),
        }
    }

    /// Applies the command of the log entry `log_index`.
    pub(crate) fn apply(&mut self, log_index: u64, command: &Command) -> Result<(), String> {
        if command.feature_level > 1 {
            return Err(format!("the feature level is {}", command.feature_level));
        }
        self.time_ms = self.time_ms.max(command.time_ms);
        let at = ChainEntry { log_index, time_ms: self.time_ms, ..ChainEntry::default() };
        match command.op.as_ref().ok_or("the operation is unknown")? {
            command::Op::Batch(batch) => {
                for (position, txn) in (0..).zip(&batch.txns) {
                    let (session, sequence) = (txn.session, txn.sequence);
                    let at = ChainEntry { session, sequence, position, ..at.clone() };
                    self.apply_txn(at, txn, &batch.guards)?;
                }
            }
            command::Op::RegisterSession(register) => {
                self.sessions.retain(|_, session| session.raft_id != register.raft_id);
                let session = Session { raft_id: register.raft_id, ..Session::default() };
                self.sessions.insert(log_index, session);
                if self.sessions.len() > SESSIONS_MAX {
                    self.sessions.pop_first();
                }
            }
            command::Op::Checkpoint(_) => {}
            command::Op::MemberChange(change) => {
                let at = ChainEntry { sequence: log_index, ..at };
                self.commit(at, &change.writes, change.audit.as_ref())?;
            }
        }
        Ok(())
    }

    pub(crate) fn add_idempotency_key(&mut self, key: Vec<u8>) {
        self.idempotency_keys.insert(key.clone());
        self.idempotency_order.push_back(key);
        if self.idempotency_order.len() > IDEMPOTENCY_KEYS_MAX
            && let Some(oldest) = self.idempotency_order.pop_front()
        {
            self.idempotency_keys.remove(&oldest);
        }
    }

    /// Stores a record. Without `parent`, an existing record stays under its parent.
    pub(crate) fn put(&mut self, id: OldId, blob: Vec<u8>, parent: Option<OldId>) {
        let record = self.records.entry(id).or_default();
        record.blob = blob;
        if let Some(parent) = parent.filter(|parent| record.parent != Some(*parent)) {
            if let Some(former) = record.parent.replace(parent) {
                self.change_set(former, id, false);
            }
            self.change_set(parent, id, true);
        }
    }

    fn apply_txn(&mut self, at: ChainEntry, txn: &Txn, guards: &[Guard]) -> Result<(), String> {
        let Some(session) = self.sessions.get_mut(&txn.session) else { return Ok(()) };
        if txn.sequence <= session.floor || !session.sequences.insert(txn.sequence) {
            return Ok(());
        }
        if session.sequences.len() > OUTCOMES_PER_SESSION_MAX {
            session.floor = session.sequences.pop_first().unwrap_or_default();
        }
        if self.idempotency_keys.contains(&txn.idempotency_key)
            || txn.now_ms.abs_diff(self.time_ms) > DECISION_SKEW_MS_MAX
        {
            return Ok(());
        }
        for number in &txn.guards {
            if !self.holds(guards.get(*number as usize).ok_or("a guard is missing")?)? {
                return Ok(());
            }
        }
        let (time_ms, audit_index) = (self.time_ms, self.head.size);
        self.commit(at, &txn.writes, txn.audit.as_ref())?;
        for used in &txn.uses {
            if let Some(record) = self.records.get_mut(&parse_id(&used.record)?) {
                record.last_use = Some(LastUse { time_ms, operation: used.operation, audit_index });
            }
        }
        if !txn.idempotency_key.is_empty() {
            self.add_idempotency_key(txn.idempotency_key.clone());
        }
        Ok(())
    }

    fn holds(&self, guard: &Guard) -> Result<bool, String> {
        Ok(match &guard.condition {
            None => match self.records.get(&parse_id(&guard.record)?) {
                Some(record) => guard.digest == sha256(&[&record.blob])[..16],
                None => guard.digest.is_empty(),
            },
            Some(Condition::SetUnchanged(guard)) => {
                let set = self.sets.get(&parse_set(guard.child_set.as_ref())?);
                set.map_or(guard.digest.is_empty(), |set| set.chain == guard.digest)
            }
            Some(Condition::CountBelow(guard)) => {
                let set = self.sets.get(&parse_set(guard.child_set.as_ref())?);
                set.map_or(0, |set| set.count) < guard.limit
            }
            Some(_) => return Err("a guard is of a later format".to_owned()),
        })
    }

    fn commit(
        &mut self,
        at: ChainEntry,
        writes: &[Write],
        audit: Option<&EncryptedEntry>,
    ) -> Result<(), String> {
        for write in writes {
            let id = parse_id(&write.record)?;
            match &write.op {
                Some(write::Op::Put(blob)) => {
                    let parent = (!write.parent.is_empty()).then(|| parse_id(&write.parent));
                    self.put(id, blob.clone(), parent.transpose()?);
                }
                Some(write::Op::Delete(true)) => {
                    if let Some(parent) = self.records.remove(&id).and_then(|it| it.parent) {
                        self.change_set(parent, id, false);
                    }
                }
                _ => return Err("a write is malformed".to_owned()),
            }
        }
        let mut chain_entry = ChainEntry { index: self.head.size, entry: audit.cloned(), ..at };
        let fields = ChainFields::from_proto(&chain_entry).map_err(|error| error.to_string())?;
        chain_entry.hash = self.head.append(&fields).to_vec();
        self.replayed.push(Replayed { chain_entry, has_writes: !writes.is_empty() });
        Ok(())
    }

    fn change_set(&mut self, parent: OldId, child: OldId, has_joined: bool) {
        let empty = || Children { count: 0, chain: vec![0; 16] };
        let set = self.sets.entry((parent, child[0])).or_insert_with(empty);
        let change = [if has_joined { 1 } else { 2 }];
        set.chain = sha256(&[b"conclave/store/chain/v1", &set.chain, &change, &child])[..16].into();
        set.count = if has_joined { set.count + 1 } else { set.count - 1 };
        if set.count == 0 {
            self.sets.remove(&(parent, child[0]));
        }
    }
}
