//! Tests of the blob index and the frozen state.

use std::sync::Arc;

use conclave_proto::audit::EncryptedEntry;
use conclave_proto::store::command::Op;
use conclave_proto::store::{self as proto, outcome};
use conclave_store::{BatchBuilder, Fatal, Kind, ReadError, RecordId, TxnBody, TxnId, View, Write};
use prost::Message;
use tokio::sync::mpsc;

use super::apply::{AppliedState, ProposerEvent};
use super::content::RestoredState;
use super::error::ApplyError;
use super::index::BlobIndex;
use crate::clock::{ClusterClock, SystemClock};
use crate::config::ReplicaConfig;
use crate::types::{ApplyReply, Command, Entry, Leader, LogId, Payload};

pub(crate) struct Fixture {
    pub(crate) config: ReplicaConfig,
    pub(crate) applied: Arc<AppliedState>,
    next: u64,
    _dir: tempfile::TempDir,
    _events: mpsc::UnboundedReceiver<ProposerEvent>,
}

const SESSION: u64 = 1;

impl Fixture {
    pub(crate) fn new() -> Fixture {
        let dir = tempfile::tempdir().unwrap();
        let config = ReplicaConfig::new(dir.path(), "test", [1; 16], 1, "n");
        let (events, _events) = mpsc::unbounded_channel();
        let clock = Arc::new(ClusterClock::new(Arc::new(SystemClock)));
        let nothing = RestoredState::initial(&config);
        let index = BlobIndex::create(&config.index_dir).unwrap();
        let applied =
            AppliedState::open(&config, nothing, index, events, clock, Arc::default()).unwrap();
        let mut fixture =
            Fixture { config, applied: Arc::new(applied), next: 1, _dir: dir, _events };
        let register = proto::RegisterSession { raft_id: 1, nonce: vec![0; 16] };
        fixture.apply(Op::RegisterSession(register));
        fixture
    }

    fn apply(&mut self, op: Op) -> ApplyReply {
        self.apply_command(Command::from_bytes(message(op).encode_to_vec().into()))
    }

    fn apply_command(&mut self, command: Command) -> ApplyReply {
        let log_id = LogId::new(Leader { term: 1, node_id: 1 }, self.next);
        self.next += 1;
        let entry = Entry { log_id, payload: Payload { command: Some(command), membership: None } };
        let reply = self.applied.apply(&[entry]).unwrap().remove(0);
        let head = self.applied.view().state().head().clone();
        assert_eq!(self.applied.audit_log().head(), &head);
        reply
    }

    pub(crate) fn write(&mut self, writes: &[(u64, Option<&str>)]) {
        let writes = writes.iter().map(|(id, blob)| match blob {
            Some(blob) => Write::put(record(*id), blob.as_bytes().to_vec()),
            None => Write::delete(record(*id)),
        });
        let audit = EncryptedEntry { key: 1, commitment: vec![0; 32], ciphertext: vec![1] };
        let body = TxnBody { writes: writes.collect(), ..TxnBody::new(10, audit) };
        let mut batch = BatchBuilder::new();
        batch.push(TxnId { session: SESSION, sequence: self.next }, &body).unwrap();
        let reply = self.apply(Op::Batch(batch.finish(0, [0; 32])));
        assert!(matches!(reply.outcomes[0].result, Some(outcome::Result::Committed(_))));
    }

    fn blob(&self, id: u64) -> Result<Option<String>, ReadError> {
        let blob = self.applied.view().blob(&record(id))?;
        Ok(blob.map(|blob| String::from_utf8(blob.to_vec()).unwrap()))
    }
}

fn message(op: Op) -> proto::Command {
    proto::Command { feature_level: 1, time_ms: 10, op: Some(op) }
}

/// A batch with a txn for each write.
fn batch(writes: Vec<Write>) -> Op {
    let mut batch = BatchBuilder::new();
    for (number, write) in (100_u8..).zip(writes) {
        let audit = EncryptedEntry { key: 1, commitment: vec![0; 32], ciphertext: vec![number] };
        let body = TxnBody { writes: vec![write], ..TxnBody::new(10, audit) };
        batch.push(TxnId { session: SESSION, sequence: number.into() }, &body).unwrap();
    }
    Op::Batch(batch.finish(0, [0; 32]))
}

fn record(id: u64) -> RecordId {
    RecordId::numbered(Kind::Key, id)
}

#[test]
fn a_frozen_state_keeps_its_blobs_while_apply_goes_on() {
    let mut fixture = Fixture::new();
    fixture.write(&[(1, Some("a")), (2, Some("b")), (3, Some("c"))]);
    let applied = fixture.applied.clone();
    let frozen = applied.freeze();
    fixture.write(&[(1, Some("a2")), (2, None), (4, Some("d"))]);
    fixture.write(&[(1, Some("a3")), (2, Some("b3"))]);
    let items = frozen.state.snapshot_items(Vec::new(), |id| frozen.blob(id));
    let items = items.collect::<Result<Vec<_>, _>>().unwrap();
    let blobs: Vec<_> = items
        .into_iter()
        .filter_map(|item| match item.item {
            Some(proto::snapshot_item::Item::Record(record)) => Some(record.blob),
            _ => None,
        })
        .collect();
    assert_eq!(blobs, [b"a", b"b", b"c"]);
    drop(frozen);
    assert!(applied.read(|content| content.pre_images.is_none()));
    assert_eq!(fixture.blob(1).unwrap().as_deref(), Some("a3"));
    assert_eq!(fixture.blob(2).unwrap().as_deref(), Some("b3"));
    assert_eq!(fixture.blob(4).unwrap().as_deref(), Some("d"));
}

#[test]
fn the_last_write_of_a_batch_counts_and_a_frozen_state_keeps_the_blob_before_the_first() {
    let mut fixture = Fixture::new();
    fixture.write(&[(1, Some("a")), (2, Some("b")), (3, Some("c"))]);
    let applied = fixture.applied.clone();
    let frozen = applied.freeze();
    let put = |id, blob: &str| Write::put(record(id), blob.into());
    let delete = |id| Write::delete(record(id));
    fixture.apply(batch(vec![
        put(1, "x"),
        put(1, "y"),
        put(1, "y"),
        put(2, "y"),
        delete(2),
        delete(3),
        put(3, "z"),
    ]));
    let blobs = [1, 2, 3].map(|id| fixture.blob(id).unwrap());
    assert_eq!(blobs, [Some("y".to_owned()), None, Some("z".to_owned())]);
    assert!(applied.read(|content| content.index.unchecked_blob(&record(2)).unwrap().is_none()));
    assert_eq!([1, 2, 3].map(|id| frozen.blob(&record(id)).unwrap()), [b"a", b"b", b"c"]);
}

/// The reads verify the digests of the blobs and the hashes of the chain.
#[test]
fn a_command_has_the_same_effect_on_the_leader_on_a_follower_and_from_the_disk() {
    let writes = vec![Write::put(record(1), b"a".to_vec()), Write::put(record(2), b"b".to_vec())];
    let on_leader = Command::encode(message(batch(writes))).unwrap();
    let from_disk = Command::from_bytes(on_leader.bytes().clone());
    let on_follower = Command::from_bytes(on_leader.bytes().clone());
    on_follower.check().unwrap();
    let taken_before = Command::encode(on_leader.decode().unwrap()).unwrap();
    assert!(taken_before.take_checked().is_ok());
    let effects = [on_leader, from_disk, on_follower, taken_before].map(|command| {
        let mut fixture = Fixture::new();
        let reply = fixture.apply_command(command);
        assert_eq!(fixture.blob(1).unwrap().as_deref(), Some("a"));
        assert_eq!(fixture.blob(2).unwrap().as_deref(), Some("b"));
        (reply, fixture.applied.state_digest(), fixture.applied.chain_entries(0, 2).unwrap())
    });
    assert!(effects.iter().all(|effect| *effect == effects[0]));
}

#[tokio::test]
async fn a_checkpoint_is_hashed_after_later_writes_unless_a_much_newer_one_waits() {
    let mut fixture = Fixture::new();
    let checkpoint = || Op::Checkpoint(proto::Checkpoint { raft_id: 1 });
    let mut expected = Vec::new();
    for blob in ["a", "b", "c"] {
        fixture.write(&[(1, Some(blob))]);
        expected.push((fixture.next, fixture.applied.state_digest()));
        fixture.apply(checkpoint());
    }
    for expected in &expected[..2] {
        let hashed = fixture.applied.checkpoints.take_unhashed().await.hash();
        assert_eq!((hashed.index.0, hashed.state_digest), *expected);
    }
    let later = proto::Command { time_ms: 60_000, ..message(checkpoint()) };
    fixture.apply_command(Command::encode(later).unwrap());
    assert_eq!(fixture.applied.checkpoints.take_unhashed().await.time().0, 60_000);
}

#[test]
fn a_blob_that_changed_on_disk_is_not_served() {
    let mut fixture = Fixture::new();
    fixture.write(&[(1, Some("a")), (2, Some("b"))]);
    fixture.applied.read(|content| {
        content.index.set(&record(1), Some(b"x"), 2).unwrap();
        content.index.set(&record(2), None, 2).unwrap();
    });
    assert!(matches!(fixture.blob(1), Err(ReadError::Damaged { .. })));
    assert!(matches!(fixture.blob(2), Err(ReadError::Missing { .. })));
    assert_eq!(fixture.blob(3).unwrap(), None);

    let reported = |fixture: &Fixture| -> Vec<RecordId> {
        fixture.applied.view().lasting_read_errors().iter().map(ReadError::record).collect()
    };
    assert_eq!(reported(&fixture), [record(1), record(2)]);
    fixture.write(&[(1, Some("c"))]);
    assert_eq!(reported(&fixture), [record(2)]);
}

#[test]
fn an_entry_that_is_no_command_or_out_of_order_is_fatal() {
    let fixture = Fixture::new();
    let entry = |index, bytes: &'static [u8]| Entry {
        log_id: LogId::new(Leader { term: 1, node_id: 1 }, index),
        payload: Payload { command: Some(Command::from_bytes(bytes.into())), membership: None },
    };
    assert!(matches!(fixture.applied.apply(&[entry(2, b"\xff")]), Err(ApplyError::Command { .. })));
    assert!(matches!(fixture.applied.apply(&[entry(2, b"")]), Err(ApplyError::Fatal(_))));
    let blank = Entry { payload: Payload::default(), ..entry(7, b"") };
    let result = fixture.applied.apply(&[blank]);
    assert!(matches!(result, Err(ApplyError::Fatal(Fatal::OutOfOrder { .. }))));
}
