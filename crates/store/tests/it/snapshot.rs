//! A snapshot contains the whole state, and a damaged snapshot is refused.

use crate::common::*;
use conclave_proto::store as proto;
use conclave_proto::store::SnapshotItem;
use conclave_proto::store::snapshot_item::Item;
use conclave_store::limits::OUTCOMES_PER_ITEM;
use conclave_store::{MemoryStore, RecordId, RestoreError, Restorer, SnapshotError, State, View};
use proptest::prelude::*;
use prost::Message;

/// A store with two records, an idempotency key, and two sessions with outcomes of every type.
fn varied() -> MemoryStore {
    let mut store = store();
    store.apply(&register(2)).unwrap();
    let txns = [
        txn(1).misses(key(2)).puts(key(2), "two").idempotent(9, "created"),
        txn(2).misses(key(1)),
        txn(3).at(0),
        txn(4).idempotent(9, "other"),
        txn(1).in_session(3).reads(key(1), "one"),
    ];
    let mut batch = batch_of(&txns);
    batch.txns.push(proto::Txn { session: 3, sequence: 2, ..Default::default() });
    store.apply(&command(NOW, proto::command::Op::Batch(batch))).unwrap();
    store
}

fn restore(items: impl IntoIterator<Item = SnapshotItem>) -> Result<State, RestoreError> {
    let mut restorer = Restorer::new(DOMAIN);
    for item in items {
        restorer.push(item)?;
    }
    assert_eq!(restorer.raft(), Some(b"raft".as_slice()));
    restorer.finish()
}

#[test]
fn a_restored_state_is_the_state() {
    let store = varied();
    let state = restore(items(&store)).unwrap();
    state.validate();
    assert_eq!(items_of(&state, &store), items(&store));
    let empty = MemoryStore::new(DOMAIN);
    assert_eq!(items_of(&restore(items(&empty)).unwrap(), &empty), items(&empty));
}

/// A session with many outcomes must not produce an item too large for a frame.
#[test]
fn a_large_session_spans_items() {
    let mut store = MemoryStore::new(DOMAIN);
    let txns = OUTCOMES_PER_ITEM as u64 * 2 + 1;
    for first in (1..=txns).step_by(512) {
        let batch_txns: Vec<_> =
            (first..(first + 512).min(txns + 1)).map(|n| txn(n).at(0)).collect();
        store.apply(&batch(&batch_txns)).unwrap();
    }
    let items = items(&store);
    let outcomes = items.iter().filter_map(|item| match &item.item {
        Some(Item::Session(session)) => Some(session.outcomes.len()),
        _ => None,
    });
    let expected = [OUTCOMES_PER_ITEM, OUTCOMES_PER_ITEM, 1];
    assert_eq!(outcomes.collect::<Vec<_>>(), expected);
    assert_eq!(items_of(&restore(items.clone()).unwrap(), &store), items);
}

/// Disk corruption must not spread through snapshots.
#[test]
fn a_blob_that_is_not_the_one_applied_makes_no_snapshot() {
    let store = varied();
    let record = conclave_store::feature_level::RECORD;
    let corrupted = |_: &RecordId| Ok::<_, ()>(b"rot".to_vec());
    let error = store.state().snapshot_items(vec![], corrupted).find_map(Result::err);
    assert_eq!(error, Some(SnapshotError::Damaged { record }));
    let unreadable = |_: &RecordId| Err::<Vec<u8>, _>("disk");
    let error = store.state().snapshot_items(vec![], unreadable).find_map(Result::err);
    assert_eq!(error, Some(SnapshotError::Blob { record, source: "disk" }));
}

/// A limit, a count or the state digest detects every alteration below.
#[test]
fn altered_items_are_refused() {
    fn header(item: &mut Item) -> &mut proto::SnapshotHeader {
        let Item::Header(header) = item else { panic!("the first item is the header") };
        header
    }
    fn record(item: &mut Item) -> &mut proto::SnapshotRecord {
        let Item::Record(record) = item else { panic!("no record") };
        record
    }
    fn session(item: &mut Item) -> &mut proto::SnapshotSession {
        let Item::Session(session) = item else { panic!("not a session") };
        session
    }
    fn idempotency_key(item: &mut Item) -> &mut proto::SnapshotIdempotencyKey {
        let Item::IdempotencyKey(idempotency_key) = item else { panic!("not an idempotency key") };
        idempotency_key
    }
    type Alter = fn(&mut Item);
    // Items: 0 header, 1 level, 2 and 3 records, 4 and 5 sessions, 6 idempotency key, 7 trailer.
    let altered: [(usize, Alter, &str); 35] = [
        (0, |i| header(i).format = 2, "Format"),
        (0, |i| header(i).feature_level = conclave_store::FEATURE_LEVEL + 1, "FeatureLevel"),
        (0, |i| header(i).feature_level = 0, "Header"),
        (0, |i| header(i).domain_id[0] ^= 1, "OtherDomain"),
        (0, |i| header(i).state_digest[0] ^= 1, "StateDigest"),
        (0, |i| header(i).state_digest.truncate(31), "Header"),
        (0, |i| header(i).records += 1, "Count"),
        (0, |i| header(i).sessions -= 1, "Count"),
        (0, |i| header(i).idempotency_keys = 0, "Count"),
        (0, |i| header(i).idempotency_keys = u64::MAX, "Header"),
        (0, |i| header(i).audit_size += 1, "Head"),
        (0, |i| header(i).audit_hash.truncate(31), "Head"),
        (0, |i| header(i).segment = 0, "Header"),
        (0, |i| header(i).segment_first = 99, "Header"),
        (0, |i| header(i).segment_bytes = 0, "Header"),
        (0, |i| header(i).segment_bytes = u64::MAX, "Header"),
        (0, |i| header(i).idempotency_horizon_ms = Some(0), "Header"),
        (0, |i| header(i).raft = vec![0; (64 << 10) + 1], "Header"),
        (0, |i| header(i).applied_index = 3, "Header"),
        (0, |i| (header(i).applied_index, header(i).last_change_index) = (3, 3), "Session"),
        (2, |i| record(i).id[0] = 99, "Record"),
        (2, |i| record(i).id[1] = 99, "Order"),
        (2, |i| record(i).blob.push(0), "StateDigest"),
        (2, |i| record(i).blob = vec![0; (64 << 10) + 1], "BlobTooLarge"),
        (4, |i| session(i).nonce.truncate(15), "Session"),
        (4, |i| session(i).raft_id = 0, "Session"),
        (4, |i| session(i).floor = 1, "Session"),
        (4, |i| session(i).outcomes.swap(0, 1), "Session"),
        (4, |i| session(i).outcomes[0].result = None, "Session"),
        (5, |i| session(i).raft_id = 1, "Session"),
        (5, |i| session(i).session = 99, "Session"),
        (6, |i| idempotency_key(i).idempotency_key.truncate(31), "IdempotencyKey"),
        (6, |i| idempotency_key(i).response = vec![0; 257], "IdempotencyKey"),
        (6, |i| idempotency_key(i).revision = None, "IdempotencyKey"),
        (6, |i| idempotency_key(i).time_ms += 1, "IdempotencyKey"),
    ];
    let whole = items(&varied());
    for (number, (at, alter, expected)) in altered.into_iter().enumerate() {
        let mut items = whole.clone();
        alter(items[at].item.as_mut().unwrap());
        let error = format!("{:?}", restore(items).unwrap_err());
        assert!(error.starts_with(expected), "case {number}: {error}, not {expected}");
    }
}

/// A store with grants under two keys, a last use, and conflicts on a set guard and a quota.
fn with_child_sets() -> MemoryStore {
    let mut store = store();
    let grants = grants_of(key(1));
    let txns = [
        txn(1).puts_under(key(1), grant(1), "g1").puts_under(key(2), grant(2), "g2"),
        txn(2).puts_under(key(1), grant(3), "g3").deletes(grant(1)).uses(key(1), 7),
        txn(3).quota(grants, 1),
        txn(4).lists(&store, grants),
    ];
    store.apply(&batch(&txns)).unwrap();
    store
}

/// Parents, set digests, last uses and failed guards survive a snapshot.
#[test]
fn child_sets_and_uses_are_restored() {
    let store = with_child_sets();
    let state = restore(items(&store)).unwrap();
    state.validate();
    assert_eq!(items_of(&state, &store), items(&store));
    assert_eq!(state.set_digest(&grants_of(key(1))), store.set_digest(&grants_of(key(1))));
    assert_eq!(state.children(&grants_of(key(1)), None, 9), [grant(3)]);
    assert!(state.last_use(&key(1)).is_some());
    assert_eq!(state.state_digest(), store.state().state_digest());
}

/// A snapshot with an altered parent, set digest or last use is refused.
#[test]
fn altered_child_sets_are_refused() {
    fn record(item: &mut Item) -> &mut proto::SnapshotRecord {
        let Item::Record(record) = item else { panic!("no record") };
        record
    }
    fn child_set(item: &mut Item) -> &mut proto::SnapshotChildSet {
        let Item::ChildSet(set) = item else { panic!("not a child set") };
        set
    }
    fn last_use(item: &mut Item) -> &mut proto::LastUse {
        record(item).last_use.as_mut().unwrap()
    }
    type Alter = fn(&mut Item);
    // Items: 0 header, 1 level, 2 key 1, 3 and 4 grants, 5 and 6 child sets, 7 session, 8 trailer.
    let altered: [(usize, Alter, &str); 16] = [
        (
            0,
            |i| {
                if let Item::Header(h) = i {
                    h.child_sets = 1
                }
            },
            "Count",
        ),
        (2, |i| last_use(i).time_ms += 1, "LastUse"),
        (2, |i| last_use(i).audit_index = 3, "LastUse"),
        (2, |i| last_use(i).audit_index = 1, "StateDigest"),
        (2, |i| last_use(i).operation = 8, "StateDigest"),
        (2, |i| record(i).last_use = None, "StateDigest"),
        (3, |i| record(i).parent.clear(), "ChildSet"),
        (3, |i| record(i).parent.truncate(16), "Record"),
        (3, |i| record(i).parent[0] = 99, "Record"),
        (3, |i| record(i).parent = record(i).id.clone(), "OwnParent"),
        (3, |i| record(i).parent = key(1).to_bytes().to_vec(), "ChildSet"),
        (5, |i| child_set(i).child_set = None, "ChildSet"),
        (5, |i| child_set(i).child_set.as_mut().unwrap().kind = 65, "ChildSet"),
        (5, |i| child_set(i).chain.truncate(15), "ChildSet"),
        (5, |i| child_set(i).chain[0] ^= 1, "StateDigest"),
        (
            6,
            |i| child_set(i).child_set.as_mut().unwrap().parent = key(1).to_bytes().to_vec(),
            "Order",
        ),
    ];
    let whole = items(&with_child_sets());
    assert_eq!(whole.len(), 9);
    for (number, (at, alter, expected)) in altered.into_iter().enumerate() {
        let mut items = whole.clone();
        alter(items[at].item.as_mut().unwrap());
        let error = format!("{:?}", restore(items).unwrap_err());
        assert!(error.starts_with(expected), "case {number}: {error}, not {expected}");
    }
    for at in 5..7 {
        let mut missing = whole.clone();
        missing.remove(at);
        let Some(Item::Trailer(trailer)) = &mut missing[7].item else { panic!() };
        trailer.items -= 1;
        assert!(matches!(restore(missing), Err(RestoreError::Count { field: "child sets", .. })));
    }
}

/// A missing, duplicated or swapped item is detected at every position.
#[test]
fn order_and_completeness_are_enforced() {
    let whole = items(&varied());
    assert_eq!(whole.len(), 8);
    for at in 0..whole.len() {
        let mut missing = whole.clone();
        missing.remove(at);
        let mut doubled = whole.clone();
        doubled.insert(at, whole[at].clone());
        for wrong in [missing, doubled, whole[..at].to_vec()] {
            let mut restorer = Restorer::new(DOMAIN);
            let pushed = wrong.into_iter().try_for_each(|item| restorer.push(item).map(|_| ()));
            assert!(pushed.and_then(|()| restorer.finish().map(|_| ())).is_err(), "at {at}");
        }
        for other in 0..at {
            let mut swapped = whole.clone();
            swapped.swap(at, other);
            let mut restorer = Restorer::new(DOMAIN);
            assert!(swapped.into_iter().any(|item| restorer.push(item).is_err()), "{other} {at}");
        }
    }
    let mut restorer = Restorer::new(DOMAIN);
    assert_eq!(restorer.push(SnapshotItem { item: None }), Err(RestoreError::UnknownItem));
}

proptest! {
    #![proptest_config(ProptestConfig { failure_persistence: None, ..ProptestConfig::default() })]

    /// Corrupted bytes from a peer or a backup give an error or a valid state, never a panic.
    #[test]
    fn garbage_never_panics(
        flips in prop::collection::vec((0usize..8, any::<prop::sample::Index>(), any::<u8>()), 1..4),
    ) {
        let mut encoded = encode(&items(&varied()));
        for (item, index, byte) in flips {
            let at = index.index(encoded[item].len());
            encoded[item][at] = byte;
        }
        let mut restorer = Restorer::new(DOMAIN);
        let pushed = encoded.iter().all(|bytes| {
            SnapshotItem::decode(bytes.as_slice()).is_ok_and(|item| restorer.push(item).is_ok())
        });
        if pushed && let Ok(state) = restorer.finish() {
            state.validate();
        }
    }
}
