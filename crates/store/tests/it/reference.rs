//! The reference model for the property tests in `model.rs`.

use std::collections::BTreeMap;

use crate::common::{NOW, TestTxn};
use conclave_crypto::sha256;
use conclave_store::limits::MAX_DECISION_SKEW_MS;
use conclave_store::{
    BlobDigest, ChildSet, CounterId, FailedGuard, GuardDigest, LastUse, LogIndex, Outcome,
    RecordId, RecordUse, Rejection, Revision, TimeMs, TxnId, Write, WriteOp,
};

/// A log entry. The value ranges are small, so txns collide often.
#[derive(Clone, Debug)]
pub enum Event {
    Batch(u64, Vec<TestTxn>),
    Register(u64),
    Members(Box<TestTxn>),
    Checkpoint,
}

/// Reference implementation of the set digest. Change 1 adds a child, change 2 removes a child.
pub fn set_digest(changes: &[(u8, RecordId)]) -> Option<GuardDigest> {
    let start = GuardDigest([0; 16]);
    let digest = changes.iter().fold(start, |before, (change, child)| {
        let link = [&b"conclave/store/chain/v1"[..], &before.0, &[*change], &child.to_bytes()];
        BlobDigest(sha256(&link)).guard()
    });
    (!changes.is_empty()).then_some(digest)
}

pub struct StoredResponse {
    pub revision: Revision,
    pub time: u64,
    pub response: Vec<u8>,
}

/// A naive implementation of the state machine, without eviction.
#[derive(Default)]
pub struct Model {
    pub index: u64,
    pub time: u64,
    pub records: BTreeMap<RecordId, Vec<u8>>,
    pub parents: BTreeMap<RecordId, RecordId>,
    /// The additions and removals of every set since the set was last empty.
    pub changes: BTreeMap<ChildSet, Vec<(u8, RecordId)>>,
    pub uses: BTreeMap<RecordId, LastUse>,
    /// The step of each counted use. All times of the model lie within an hour.
    pub counters: BTreeMap<CounterId, Vec<u64>>,
    pub sessions: BTreeMap<u64, u64>,
    pub outcomes: BTreeMap<TxnId, Outcome>,
    pub idempotency_keys: BTreeMap<[u8; 32], StoredResponse>,
    pub audited: Vec<(u64, u64)>,
}

impl Model {
    pub fn apply(&mut self, event: &Event) -> Vec<Outcome> {
        self.index += 1;
        match event {
            Event::Batch(time, txns) => {
                self.time = self.time.max(*time);
                (0..).zip(txns).map(|(position, t)| self.txn(position, t)).collect()
            }
            other => {
                self.time = self.time.max(NOW);
                match other {
                    Event::Register(raft_id) => {
                        self.sessions.retain(|_, other| other != raft_id);
                        self.sessions.insert(self.index, *raft_id);
                    }
                    Event::Members(t) => {
                        self.write(&t.body.writes, &[]);
                        self.audited.push((0, self.index));
                    }
                    _ => {}
                }
                vec![]
            }
        }
    }

    fn txn(&mut self, position: u32, t: &TestTxn) -> Outcome {
        if !self.sessions.contains_key(&t.id.session) {
            return Outcome::Rejected(Rejection::UnknownSession);
        }
        if let Some(outcome) = self.outcomes.get(&t.id) {
            return outcome.clone();
        }
        let log_index = LogIndex(self.index);
        let now = |id: &RecordId| self.records.get(id).map(|blob| BlobDigest::of(blob).guard());
        let current_digest = |set: &ChildSet| self.changes.get(set).and_then(|it| set_digest(it));
        let record = t.body.guards.iter().find(|(id, digest)| now(id) != **digest);
        let unchanged =
            t.body.unchanged_sets.iter().find(|(set, chain)| current_digest(set) != **chain);
        let full = |(set, quota): &(&ChildSet, &u32)| self.children(set).len() >= **quota as usize;
        let failed = record
            .map(|(id, _)| FailedGuard::Record(*id))
            .or(unchanged.map(|(set, _)| FailedGuard::SetUnchanged(*set)))
            .or(t.body.quotas.iter().find(full).map(|(set, _)| FailedGuard::CountBelow(*set)));
        let is_reached = |(id, limit): &(&CounterId, &u32)| {
            self.counters.get(id).map_or(0, Vec::len) >= **limit as usize
        };
        let reached = t.body.use_limits.iter().find(is_reached);
        let failed = failed.or(reached.map(|(id, _)| FailedGuard::UsesBelow(*id)));
        let known = t
            .body
            .idempotency_key
            .and_then(|idempotency_key| self.idempotency_keys.get(&idempotency_key));
        let outcome = if let Some(stored) = known {
            Outcome::AlreadyApplied {
                revision: stored.revision,
                response: stored.response.as_slice().into(),
            }
        } else if self.time.abs_diff(t.body.now_ms) > MAX_DECISION_SKEW_MS {
            Outcome::Conflict { log_index, on: None }
        } else if failed.is_some() {
            Outcome::Conflict { log_index, on: failed }
        } else {
            let at = Revision { log_index, position };
            self.write(&t.body.writes, &t.body.uses);
            for counted in t.body.use_limits.keys() {
                self.counters.retain(|id, _| id.group != counted.group || id == counted);
                self.counters.entry(*counted).or_default().push(t.body.now_ms / 300_000);
            }
            self.audited.push((t.id.session, t.id.sequence));
            if let Some(idempotency_key) = t.body.idempotency_key {
                let response = t.body.response.clone();
                self.idempotency_keys.insert(
                    idempotency_key,
                    StoredResponse { revision: at, time: self.time, response },
                );
            }
            Outcome::Committed(at)
        };
        self.outcomes.insert(t.id, outcome.clone());
        outcome
    }

    pub fn children(&self, set: &ChildSet) -> Vec<RecordId> {
        let of = |id: &RecordId, under: &RecordId| ChildSet::new(*under, id.kind()) == *set;
        self.parents.iter().filter(|(id, under)| of(id, under)).map(|(id, _)| *id).collect()
    }

    fn write(&mut self, writes: &[Write], uses: &[RecordUse]) {
        for Write { record: id, op } in writes {
            let before = self.parents.get(id).copied();
            let after = match op {
                WriteOp::Put { blob, parent } => {
                    self.records.insert(*id, blob.clone());
                    parent.or(before)
                }
                WriteOp::Delete => {
                    self.records.remove(id);
                    self.uses.remove(id);
                    None
                }
            };
            if before != after {
                self.parents.remove(id);
                self.parents.extend(after.map(|after| (*id, after)));
                for (change, parent) in [(2, before), (1, after)] {
                    let Some(parent) = parent else { continue };
                    let set = ChildSet::new(parent, id.kind());
                    self.changes.entry(set).or_default().push((change, *id));
                    if self.children(&set).is_empty() {
                        self.changes.remove(&set);
                    }
                }
            }
        }
        for RecordUse { record, operation } in uses {
            if self.records.contains_key(record) {
                let (time, operation) = (TimeMs(self.time), *operation);
                let audit_index = self.audited.len() as u64;
                self.uses.insert(*record, LastUse { time, operation, audit_index });
            }
        }
    }

    /// Reference implementation of the state digest, without caching.
    pub fn digest(&self) -> [u8; 32] {
        if self.counters.is_empty() {
            return self.digest_without_counters();
        }
        let leaves = self.counters.iter().map(|(id, steps)| {
            let newest = *steps.iter().max().unwrap();
            let count = |age| steps.iter().filter(|step| **step + age == newest).count() as u32;
            let counts: Vec<_> = (0..14).flat_map(|age| count(age).to_be_bytes()).collect();
            [&[0][..], &id.group, &id.limit.to_be_bytes(), &newest.to_be_bytes(), &counts].concat()
        });
        let counters = root_of_bytes("counters-bucket", "counters", leaves);
        sha256(&[b"conclave/store/state/v3", &self.digest_without_counters(), &counters])
    }

    fn digest_without_counters(&self) -> [u8; 32] {
        let records = self.records.iter().map(|(id, blob)| (*id, sha256(&[blob]).to_vec()));
        let records = root("bucket", "state", records);
        if self.parents.is_empty() && self.uses.is_empty() {
            return records;
        }
        let parents = self.parents.iter().map(|(id, parent)| (*id, parent.to_bytes().to_vec()));
        let chains = self.changes.iter().map(|(set, changes)| {
            let children = self.children(set).len() as u32;
            let kind = set.kind.byte();
            let digest = set_digest(changes).unwrap().0;
            (set.parent, [&[kind][..], &children.to_be_bytes(), &digest].concat())
        });
        let uses = self.uses.iter().map(|(id, last)| {
            let LastUse { time, operation, audit_index } = last;
            let (time, operation) = (time.0.to_be_bytes(), operation.to_be_bytes());
            (*id, [&time[..], &operation, &audit_index.to_be_bytes()].concat())
        });
        sha256(&[
            b"conclave/store/state/v2",
            &records,
            &root("parents-bucket", "parents", parents),
            &root("chains-bucket", "chains", chains),
            &root("uses-bucket", "uses", uses),
        ])
    }
}

/// The root of a two-level Merkle tree. The leaves must be sorted by record id.
fn root(bucket: &str, root: &str, leaves: impl Iterator<Item = (RecordId, Vec<u8>)>) -> [u8; 32] {
    root_of_bytes(bucket, root, leaves.map(|(id, leaf)| [&id.to_bytes()[..], &leaf].concat()))
}

fn root_of_bytes(bucket: &str, root: &str, leaves: impl Iterator<Item = Vec<u8>>) -> [u8; 32] {
    let tag = |name: &str| format!("conclave/store/{name}/v1").into_bytes();
    let mut buckets: BTreeMap<u32, Vec<u8>> = BTreeMap::new();
    for bytes in leaves {
        let prefix = u32::from_be_bytes([0, bytes[0], bytes[1], bytes[2]]) >> 4;
        buckets.entry(prefix).or_default().extend(bytes);
    }
    let hash = |bytes: &Vec<u8>| sha256(&[&tag(bucket), bytes]);
    let bytes = buckets.iter().flat_map(|(n, b)| [&n.to_be_bytes()[..], &hash(b)].concat());
    sha256(&[&tag(root), &bytes.collect::<Vec<_>>()])
}
