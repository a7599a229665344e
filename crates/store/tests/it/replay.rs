//! A snapshot and the saved changes give the live records at every index.

use conclave_proto::audit::EncryptedEntry;
use conclave_store::{
    FEATURE_LEVEL, Kind, MemoryStore, RecordId, RecordUse, Restorer, SavedChange, Saving, State,
    TxnBody, View, Write, feature_level, public,
};
use proptest::prelude::*;
use proptest::test_runner::RngSeed;
use prost::Message;

const RECORDS: [RecordId; 7] = [
    RecordId::numbered(Kind::Key, 1),
    RecordId::numbered(Kind::Key, 2),
    RecordId::numbered(Kind::Alias, 1),
    RecordId::singleton(Kind::Domain),
    public::SHARE_PROOFS.id,
    public::JOURNAL_OBJECT.id,
    RecordId::numbered(Kind::AuditCursors, 1),
];

fn with_journal() -> MemoryStore {
    let mut store = MemoryStore::new([1; 16]);
    store.write(vec![
        feature_level::raise_to(23),
        Write::put(public::JOURNAL_SETTINGS.id, Vec::new()),
    ]);
    store.take_changes();
    store
}

fn through_snapshot(store: &MemoryStore) -> State {
    let mut restorer = Restorer::new([1; 16]);
    for item in
        store.state().snapshot_items(Vec::new(), |id| store.blob(id).map(|it| it.unwrap().to_vec()))
    {
        restorer.push(item.unwrap()).unwrap();
    }
    restorer.finish().unwrap()
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 64, rng_seed: RngSeed::Fixed(1), failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn a_replay_from_any_snapshot_follows_the_live_records(
        txns in prop::collection::vec(prop::collection::btree_map(0..RECORDS.len(), 0..6_u8, 0..4), 1..40),
        snapshot_at in 0..20_usize,
    ) {
        let mut live = with_journal();
        live.write(vec![feature_level::raise_to(FEATURE_LEVEL)]);
        live.take_changes();
        let mut replayed = through_snapshot(&live);
        for (number, txn) in txns.into_iter().enumerate() {
            if number == snapshot_at {
                replayed = through_snapshot(&live);
            }
            let mut body = TxnBody::new(0, EncryptedEntry { key: 1, commitment: vec![0; 32], ciphertext: vec![0] });
            body.uses.push(RecordUse { record: RECORDS[0], operation: 1 });
            body.writes.extend(txn.into_iter().map(|(at, op)| match op {
                0 => Write::delete(RECORDS[at]),
                1 | 2 => Write::put(RECORDS[at], vec![op]),
                _ => Write::put(RECORDS[at], vec![1]).under(RecordId::numbered(Kind::Account, op.into())),
            }));
            live.commit(body, 0);
            for change in live.take_changes() {
                replayed.replay(&SavedChange::parse(change.to_proto()).unwrap()).unwrap();
            }
            for record in RECORDS.iter().filter(|it| Saving::of(it) != Saving::Never) {
                prop_assert_eq!((replayed.digest(record), replayed.parent(record)), (live.digest(record), live.parent(record)));
            }
            prop_assert_eq!(replayed.checksum(), through_snapshot(&live).checksum());
            prop_assert_eq!(replayed.last_change(), live.state().last_change());
        }
    }
}

#[test]
fn a_skipped_change_a_lost_write_and_a_lost_parent_are_found() {
    let mut live = with_journal();
    let snapshot = live.clone();
    live.write(vec![Write::put(RECORDS[2], vec![1]).under(RECORDS[0])]);
    live.write(vec![Write::put(RECORDS[1], vec![2])]);
    let [first, second] = live.take_changes().try_into().unwrap();
    assert!(snapshot.clone().replay(&second).is_err());
    for writes in [Vec::new(), vec![Write::put(RECORDS[2], vec![1])]] {
        let mut changed = first.clone();
        changed.writes = writes;
        assert!(snapshot.clone().replay(&changed).is_err());
    }
}

/// The bytes come from a separate encoder.
#[test]
fn golden_saved_change() {
    let mut live = with_journal();
    live.write(vec![Write::put(RECORDS[2], vec![7]).under(RECORDS[0])]);
    let golden = "\
        0a2b200328033a25122000000000000000000000000000000000000000000000000000000000000000001a01\
        0012290a11410000000000000000000000000000000112010722114000000000000000000000000000000001\
        1900f4a77677f51c1121fd601c66576eab74";
    assert_eq!(hex::encode(live.take_changes()[0].to_proto().encode_to_vec()), golden);
}
