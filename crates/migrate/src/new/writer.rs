//! Commits the txns of the new domain in memory, and writes the result as a snapshot with an audit
//! log.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::Write as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use conclave_audit::annotation::Annotations;
use conclave_audit::new_entry;
use conclave_audit::segment::{Header, encode_frame, encode_header};
use conclave_crypto::{SystemEntropy, sha256};
use conclave_kms::Caller;
use conclave_proto::audit::{Entry, Outcome, Pair};
use conclave_proto::raft;
use conclave_proto::store::command::Op;
use conclave_proto::store::{self, Command, RegisterSession, SnapshotItem};
use conclave_seal::Keyring;
use conclave_store::{
    BatchBuilder, FEATURE_LEVEL, LastUse, RecordId, State, TimeMs, TxnBody, TxnId, Write,
};
use prost::Message;

use crate::error::MigrateError;

/// The Raft id of the only member. The recovery gives the node a new id.
pub(super) const RAFT_ID: u64 = 1;
/// The log index of the entry that registers the session.
const SESSION: u64 = 1;

/// The input of a recovery.
#[derive(Debug)]
pub struct SnapshotFiles {
    /// The snapshot.
    pub file: PathBuf,
    /// The folder with the segments of the audit log.
    pub audit: PathBuf,
}

/// The content of a txn's audit entry.
pub(super) struct Event {
    pub(super) action: &'static str,
    pub(super) resources: Vec<String>,
    pub(super) parameters: Vec<(String, String)>,
    pub(super) annotations: Annotations,
}

impl Event {
    pub(super) fn new(action: &'static str, resource: String) -> Self {
        let (parameters, annotations) = Default::default();
        Self { action, resources: vec![resource], parameters, annotations }
    }

    pub(super) fn with(mut self, name: &str, value: impl ToString) -> Self {
        self.parameters.push((name.to_owned(), value.to_string()));
        self
    }
}

pub(super) struct DomainWriter {
    pub(super) keyring: Keyring,
    pub(super) state: State,
    blobs: BTreeMap<RecordId, Arc<[u8]>>,
    /// The files of the audit log, by number.
    segments: BTreeMap<u64, Vec<u8>>,
    /// The fields that all audit entries share.
    template: Entry,
}

impl DomainWriter {
    pub(super) fn new(
        keyring: Keyring,
        (node, region): (&str, &str),
        now_ms: u64,
    ) -> Result<Self, MigrateError> {
        let mut writer = Self {
            state: State::new(keyring.domain().0),
            keyring,
            blobs: BTreeMap::new(),
            segments: BTreeMap::new(),
            template: Caller::node(node).new_audit_entry("", (node, region), now_ms),
        };
        writer
            .apply(Op::RegisterSession(RegisterSession { raft_id: RAFT_ID, nonce: vec![0; 16] }))?;
        Ok(writer)
    }

    /// A write that encrypts `plaintext`.
    pub(super) fn put(&self, id: RecordId, plaintext: &[u8]) -> Write {
        Write::put(id, self.keyring.encrypt_record(&id, plaintext, &mut SystemEntropy))
    }

    pub(super) fn commit(&mut self, event: Event, writes: Vec<Write>) -> Result<(), MigrateError> {
        let pairs = event.parameters.into_iter().map(|(name, value)| Pair { name, value });
        let entry = new_entry(Entry {
            action: event.action.to_owned(),
            resources: event.resources,
            parameters: pairs.collect(),
            outcome: Outcome::Success.into(),
            ..self.template.clone()
        });
        let mut entry = entry.map_err(MigrateError::new_domain)?;
        event.annotations.attach(&mut entry);
        let audit = self.keyring.encrypt_entry(&entry, &mut SystemEntropy);
        let (mut batch, size) = (BatchBuilder::new(), self.state.head().size);
        let body = TxnBody { writes, ..TxnBody::new(entry.time_ms, audit) };
        let id = TxnId { session: SESSION, sequence: size + 1 };
        batch.push(id, &body).map_err(MigrateError::new_domain)?;
        self.apply(Op::Batch(batch.finish(self.state.applied().0, self.state.head().hash)))?;
        match self.state.head().size > size {
            true => Ok(()),
            false => Err(MigrateError::new_domain(format!("{} took no effect", event.action))),
        }
    }

    /// Keeps the time and the operation of a record's last use. The audit index of the use becomes
    /// the newest entry.
    pub(super) fn set_last_use(&mut self, id: RecordId, used: &store::LastUse) {
        let (time, audit_index) = (TimeMs(used.time_ms), self.state.head().size - 1);
        self.state.import_last_use(id, LastUse { time, operation: used.operation, audit_index });
    }

    pub(super) fn write_files(&self, dir: &Path) -> Result<SnapshotFiles, MigrateError> {
        let id = raft::LogId { term: 1, leader: RAFT_ID, index: self.state.applied().0 };
        let node = raft::Node { name: self.template.node.clone(), peer: String::new() };
        let membership = Some(raft::Membership {
            configs: vec![raft::Voters { raft_ids: vec![RAFT_ID] }],
            nodes: vec![raft::NodeEntry { raft_id: RAFT_ID, node: Some(node) }],
        });
        let meta = raft::SnapshotMeta {
            last_log_id: Some(id),
            membership: Some(raft::StoredMembership { log_id: Some(id), membership }),
            ..Default::default()
        };
        let blob = |id: &RecordId| self.blobs.get(id).map(|blob| blob.to_vec()).ok_or(());
        let items = self.state.snapshot_items(meta.encode_to_vec(), blob);
        let items: Vec<_> = items.collect::<Result<_, _>>().map_err(MigrateError::new_domain)?;
        let files = SnapshotFiles { file: dir.join("snapshot"), audit: dir.to_owned() };
        create(&files.file, &encode_snapshot(&items))?;
        for (number, segment) in &self.segments {
            create(&dir.join(format!("{number:016x}.seg")), segment)?;
        }
        Ok(files)
    }

    fn apply(&mut self, op: Op) -> Result<(), MigrateError> {
        let time_ms = self.template.time_ms;
        let command = Command { feature_level: FEATURE_LEVEL, time_ms, op: Some(op) };
        let effects = self.state.apply(self.state.applied().0 + 1, &command);
        let effects = effects.map_err(MigrateError::new_domain)?;
        self.blobs.extend(effects.writes.into_iter().filter_map(|(id, blob)| Some((id, blob?))));
        for appended in effects.chain_entries {
            let number = appended.segment;
            let domain = self.keyring.domain().0;
            let header = Header { number, first_index: appended.entry.index, domain };
            let segment = self.segments.entry(number).or_insert(encode_header(&header).to_vec());
            segment.extend(encode_frame(&appended.entry));
        }
        Ok(())
    }
}

/// The file with these items. Both formats have the same frames.
pub(crate) fn encode_snapshot(items: &[SnapshotItem]) -> Vec<u8> {
    let mut file = Vec::new();
    for item in items {
        let payload = item.encode_to_vec();
        file.extend((payload.len() as u32).to_be_bytes());
        file.extend(crc32c::crc32c(&payload).to_be_bytes());
        file.extend(payload);
    }
    file.extend(sha256(&[&file]));
    file
}

fn create(path: &Path, bytes: &[u8]) -> Result<(), MigrateError> {
    let written = File::create_new(path).and_then(|mut file| file.write_all(bytes));
    written.map_err(MigrateError::io("write", path))
}
