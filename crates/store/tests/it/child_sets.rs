//! Child sets, quotas and last uses. Every test is a script of commands with their complete
//! effects.

use crate::common::*;
use conclave_proto::store as proto;
use conclave_proto::store::command::Op;
use conclave_proto::store::guard::Condition;
use conclave_store::limits::MAX_USES_PER_TXN;
use conclave_store::{
    BatchBuilder, BodyError, ChildSet, Fatal, Kind, LastUse, MemoryStore, Outcome, RecordId,
    RecordUse, Rejection, TimeMs, TxnBody, View, Write, member_change,
};

/// A store whose key 1 has the grants 1 and 2, at log index 3.
fn granted() -> MemoryStore {
    let mut store = store();
    let grants = txn(90).puts_under(key(1), grant(1), "g1").puts_under(key(1), grant(2), "g2");
    store.apply(&batch(&[grants])).unwrap();
    store
}

fn conflict(outcome: &str, index: u64) -> String {
    format!("txn 1/1 conflict {index} {outcome}")
}

/// A set guard fails if, and only if, a child was added or removed.
#[test]
fn a_set_guard_fails_when_the_children_changed() {
    let grants = grants_of(key(1));
    let changes: [(TestTxn, bool); 8] = [
        (txn(2).puts_under(key(1), grant(3), "g3"), true),
        (txn(2).deletes(grant(1)), true),
        (txn(2).puts_under(key(2), grant(1), "g1"), true),
        (txn(2).puts(grant(1), "renewed"), false),
        (txn(2).puts_under(key(1), grant(1), "renewed"), false),
        (txn(2).puts(grant(3), "under nothing").puts_under(key(2), grant(4), "elsewhere"), false),
        (txn(2).puts_under(key(1), RecordId::singleton(Kind::KeyPolicy), "policy"), false),
        (txn(2).deletes(key(1)).uses(grant(1), 1), false),
    ];
    for (number, (change, conflicts)) in changes.into_iter().enumerate() {
        let mut store = granted();
        let listed = txn(1).lists(&store, grants);
        store.apply(&batch(&[change])).unwrap();
        let shown = show(&store.apply(&batch(&[listed])));
        let expected = if conflicts {
            "txn 1/1 conflict 5 set Grant under Key 1"
        } else {
            "txn 1/1 committed 5.0"
        };
        assert_eq!(shown.lines().next(), Some(expected), "case {number}");
    }
}

/// A guard on an empty set fails when a child is added, and holds when the set is empty again.
#[test]
fn an_empty_set_can_be_guarded() {
    let mut store = store();
    let none = txn(1).lists(&store, grants_of(key(1)));
    assert_eq!(none.body.unchanged_sets[&grants_of(key(1))], None);
    let begun = txn(2).puts_under(key(1), grant(1), "g1");
    check(
        &mut store,
        &batch(&[begun, none]),
        &[
            "txn 1/2 committed 3.0",
            &conflict("set Grant under Key 1", 3),
            "Grant 1 = g1",
            "entry 1 of 1/2 at 3.0 in segment 1",
        ],
    );
    let again = txn(4).deletes(grant(1));
    let mut none = txn(3);
    none.body.unchanged_sets.insert(grants_of(key(1)), None);
    let shown = show(&store.apply(&batch(&[again, none])));
    assert!(shown.starts_with("txn 1/4 committed 4.0\ntxn 1/3 committed 4.1"), "{shown}");
}

/// A quota counts the writes of earlier txns in the batch, so competing txns cannot exceed the
/// quota.
#[test]
fn a_quota_holds_within_a_batch() {
    let grants = grants_of(key(1));
    let create = |n: u8| txn(n.into()).quota(grants, 3).puts_under(key(1), grant(n), "g");
    let mut store = store();
    let batch_of_five: Vec<_> = (1..=5).map(create).collect();
    let applied = store.apply(&batch(&batch_of_five));
    let shown = show(&applied);
    let outcomes: Vec<_> = shown.lines().take(5).collect();
    assert_eq!(
        outcomes,
        [
            "txn 1/1 committed 3.0",
            "txn 1/2 committed 3.1",
            "txn 1/3 committed 3.2",
            "txn 1/4 conflict 3 quota Grant under Key 1",
            "txn 1/5 conflict 3 quota Grant under Key 1",
        ]
    );
    // A deletion makes room for a later txn of the batch.
    let shown = show(&store.apply(&batch(&[create(6), txn(7).deletes(grant(1)), create(8)])));
    let outcomes: Vec<_> = shown.lines().take(3).collect();
    assert_eq!(
        outcomes,
        [
            "txn 1/6 conflict 4 quota Grant under Key 1",
            "txn 1/7 committed 4.1",
            "txn 1/8 committed 4.2"
        ]
    );
    assert_eq!(store.count(&grants), 3);
}

/// A quota ignores both the additions and the deletions of its own txn.
#[test]
fn a_quota_does_not_see_the_writes_of_its_own_txn() {
    let grants = grants_of(key(1));
    let mut store = granted();
    let swap = txn(1).quota(grants, 2).deletes(grant(1)).puts_under(key(1), grant(3), "g3");
    let shown = show(&store.apply(&batch(&[swap])));
    assert_eq!(shown, "txn 1/1 conflict 4 quota Grant under Key 1");
    let three = (3..6).fold(txn(2).quota(grants, 3), |t, n| t.puts_under(key(1), grant(n), "g"));
    assert!(show(&store.apply(&batch(&[three]))).starts_with("txn 1/2 committed"));
    assert_eq!(store.count(&grants), 5);
}

/// A put keeps the parent, because re-encryption does not know about parents.
#[test]
fn a_record_stays_where_it_is_until_it_is_moved_or_deleted() {
    let (mut store, of_one, of_two) = (granted(), grants_of(key(1)), grants_of(key(2)));
    let listed = |store: &MemoryStore| {
        [of_one, of_two].map(|set| {
            assert_eq!(store.count(&set) as usize, store.children(&set, None, 9).len());
            assert_eq!(store.set_digest(&set).is_none(), store.count(&set) == 0);
            store.children(&set, None, 9)
        })
    };
    assert_eq!(listed(&store), [vec![grant(1), grant(2)], vec![]]);
    store.write(vec![Write::put(grant(1), b"again".to_vec())]);
    assert_eq!(listed(&store), [vec![grant(1), grant(2)], vec![]]);
    store.write(vec![Write::put(grant(2), b"moved".to_vec()).under(key(2))]);
    assert_eq!(listed(&store), [vec![grant(1)], vec![grant(2)]]);
    store.write(vec![Write::delete(key(2)), Write::delete(grant(1))]);
    assert_eq!(listed(&store), [vec![], vec![grant(2)]], "a parent need not exist");
    store.write(vec![Write::put(grant(1), b"new".to_vec())]);
    assert_eq!(listed(&store), [vec![], vec![grant(2)]], "a recreated record has no parent");
    assert_eq!(store.state().parent(&grant(2)), Some(key(2)));
}

/// A use records the time and audit index, and does not conflict with readers of the record.
#[test]
fn a_record_use_changes_only_the_last_use() {
    let mut store = granted();
    let before = store.set_digest(&grants_of(key(1)));
    let uses = [
        txn(1).reads(key(1), "one").uses(key(1), 7).uses(key(9), 7),
        txn(2).misses(key(9)).reads(key(1), "one").uses(key(1), 8).uses(key(1), 9),
        txn(3).misses(key(1)).uses(key(1), 10),
    ];
    check(
        &mut store,
        &batch(&uses),
        &[
            "txn 1/1 committed 4.0",
            "txn 1/2 committed 4.1",
            "txn 1/3 conflict 4 Key 1",
            "entry 2 of 1/1 at 4.0 in segment 1",
            "entry 3 of 1/2 at 4.1 in segment 1",
        ],
    );
    let last = LastUse { time: TimeMs(NOW), operation: 9, audit_index: 3 };
    assert_eq!((store.last_use(&key(1)), store.last_use(&key(9))), (Some(last), None));
    assert_eq!(store.set_digest(&grants_of(key(1))), before);
}

/// A deletion that was decided before a use must not commit after the use.
#[test]
fn a_use_guard_fails_when_the_record_was_used() {
    let mut store = store();
    let txns = [
        txn(1).last_used(key(1), None).last_used(key(9), None).uses(key(1), 7),
        txn(2).last_used(key(1), None).deletes(key(1)),
        txn(3).last_used(key(1), Some(1)).uses(key(1), 7),
        txn(4).last_used(key(1), Some(1)).deletes(key(1)),
        txn(5).last_used(key(1), Some(2)).deletes(key(1)),
        txn(6).last_used(key(1), Some(2)),
        // On the wire, the audit index 0 differs from "never used".
        txn(7).last_used(key(1), Some(0)),
    ];
    check(
        &mut store,
        &batch(&txns),
        &[
            "txn 1/1 committed 3.0",
            "txn 1/2 conflict 3 use of Key 1",
            "txn 1/3 committed 3.2",
            "txn 1/4 conflict 3 use of Key 1",
            "txn 1/5 committed 3.4",
            "txn 1/6 conflict 3 use of Key 1",
            "txn 1/7 conflict 3 use of Key 1",
            "Key 1 = nothing",
            "entry 1 of 1/1 at 3.0 in segment 1",
            "entry 2 of 1/3 at 3.2 in segment 1",
            "entry 3 of 1/5 at 3.4 in segment 1",
        ],
    );
}

/// A use guard has fixed bytes, counts towards the limit of guards, and needs a valid record id.
#[test]
fn a_use_guard_is_encoded_and_checked_like_other_guards() {
    let good = batch_of(&[txn(1).last_used(key(1), Some(5))]);
    let golden = [&[0x2a, 21, 0x0a, 17, 64][..], &[1; 16], &[0x10, 5]].concat();
    assert_eq!(prost::Message::encode_to_vec(&good.guards[0]), golden);
    let wide = (0..65).fold(txn(1), |txn, n| txn.last_used(key(n), None));
    assert_eq!(wide.body.validate(), Err(BodyError::TooManyGuards { count: 65 }));
    for (record, effect) in [
        (vec![64; 16], "txn 1/1 rejected Malformed"),
        (vec![250; 17], "fatal UnknownKind { kind: 250 }"),
    ] {
        let mut batch = good.clone();
        let unchanged = proto::UseUnchanged { record, audit_index: None };
        batch.guards[0].condition = Some(Condition::UseUnchanged(unchanged));
        check(&mut store(), &command(NOW, Op::Batch(batch)), &[effect]);
    }
}

/// A record recreated under an old id starts without a last use.
#[test]
fn a_deletion_forgets_the_last_use() {
    let mut store = store();
    store.apply(&batch(&[txn(1).uses(key(1), 7)])).unwrap();
    store.apply(&batch(&[txn(2).puts(key(1), "uno")])).unwrap();
    assert!(store.last_use(&key(1)).is_some(), "a new blob is still the same record");
    store.apply(&batch(&[txn(3).deletes(key(1)).uses(key(1), 8)])).unwrap();
    assert_eq!(store.last_use(&key(1)), None);
    store.apply(&batch(&[txn(4).puts(key(1), "eins")])).unwrap();
    assert_eq!(store.last_use(&key(1)), None);
    let at_birth = txn(5).puts(key(2), "two").uses(key(2), 1);
    store.apply(&batch(&[at_birth])).unwrap();
    assert_eq!(store.last_use(&key(2)).map(|last| last.operation), Some(1));
}

/// Parents, set digests and last uses all affect the state digest, and leave no trace once removed.
#[test]
fn the_state_digest_covers_child_sets_and_uses() {
    let digest = |writes: &[TestTxn]| {
        let mut store = store();
        for (sequence, write) in (200..).zip(writes) {
            let mut write = write.clone();
            write.id.sequence = sequence;
            store.apply(&batch(&[write])).unwrap();
        }
        let peeked = items(&store)[0].clone();
        let Some(proto::snapshot_item::Item::Header(header)) = peeked.item else { panic!() };
        let digest = store.state().state_digest();
        assert_eq!(header.state_digest, digest);
        digest
    };
    let put = |t: TestTxn| digest(&[t]);
    let plain = put(txn(1).puts(grant(1), "g"));
    let under_one = put(txn(1).puts_under(key(1), grant(1), "g"));
    let under_two = put(txn(1).puts_under(key(2), grant(1), "g"));
    let come = |n| txn(1).puts_under(key(1), grant(n), "g");
    let (one_two, two_one) = (digest(&[come(1), come(2)]), digest(&[come(2), come(1)]));
    let used = put(txn(1).puts(grant(1), "g").uses(grant(1), 1));
    let used_otherwise = put(txn(1).puts(grant(1), "g").uses(grant(1), 2));
    let all = [plain, under_one, under_two, one_two, two_one, used, used_otherwise];
    assert_eq!(std::collections::BTreeSet::from(all).len(), all.len());
    assert_eq!(digest(&[come(1).uses(grant(1), 1), txn(1).deletes(grant(1))]), digest(&[]));
    assert_eq!(digest(&[come(1), txn(1).deletes(grant(1)), txn(1).puts(grant(1), "g")]), plain);
}

/// A malformed guard, parent or use rejects only its own txn.
#[test]
fn only_the_malformed_txn_is_rejected() {
    fn take_unchanged(batch: &mut proto::Batch) -> (&mut proto::Guard, proto::SetUnchanged) {
        let guard = &mut batch.guards[0];
        let Some(Condition::SetUnchanged(unchanged)) = guard.condition.take() else { panic!() };
        (guard, unchanged)
    }
    fn edit_unchanged(batch: &mut proto::Batch, change: fn(&mut proto::SetUnchanged)) {
        let (guard, mut on) = take_unchanged(batch);
        change(&mut on);
        guard.condition = Some(Condition::SetUnchanged(on));
    }
    fn quota_guard(batch: &mut proto::Batch) {
        let (guard, on) = take_unchanged(batch);
        guard.condition =
            Some(Condition::CountBelow(proto::CountBelow { child_set: on.child_set, limit: 0 }));
    }
    type Corrupt = fn(&mut proto::Batch);
    let corruptions: [Corrupt; 12] = [
        |b| edit_unchanged(b, |unchanged| unchanged.child_set = None),
        |b| edit_unchanged(b, |unchanged| unchanged.digest = vec![0; 15]),
        |b| {
            edit_unchanged(b, |unchanged| unchanged.child_set.as_mut().unwrap().parent.truncate(16))
        },
        quota_guard,
        |b| b.guards[0].record = key(1).to_bytes().to_vec(),
        |b| b.guards[0].digest = vec![0; 16],
        |b| b.txns[0].writes[0].parent = vec![64; 16],
        |b| b.txns[0].writes[0].parent = b.txns[0].writes[0].record.clone(),
        |b| b.txns[0].writes[0].op = Some(proto::write::Op::Delete(true)),
        |b| b.txns[0].uses[0].record.truncate(16),
        |b| b.txns[0].uses = vec![b.txns[0].uses[0].clone(); MAX_USES_PER_TXN + 1],
        |b| b.txns[0].guards = vec![0; 65],
    ];
    for (number, corrupt) in corruptions.into_iter().enumerate() {
        let mut store = store();
        let good = txn(1)
            .lists(&store, grants_of(key(1)))
            .puts_under(key(1), grant(1), "g1")
            .uses(grant(1), 7);
        let mut batch = batch_of(&[good, txn(2)]);
        corrupt(&mut batch);
        println!("case {number}");
        check(
            &mut store,
            &command(NOW, Op::Batch(batch)),
            &[
                "txn 1/1 rejected Malformed",
                "txn 1/2 committed 3.1",
                "entry 1 of 1/2 at 3.1 in segment 1",
            ],
        );
    }
}

/// An unknown kind is fatal in every position, because a newer version may understand the kind.
#[test]
fn unknown_kinds_in_sets_parents_and_uses_are_fatal() {
    type Corrupt = fn(&mut proto::Batch);
    let corruptions: [Corrupt; 5] = [
        |b| {
            let Some(Condition::CountBelow(quota_guard)) = &mut b.guards[0].condition else {
                panic!()
            };
            quota_guard.child_set.as_mut().unwrap().kind = 250;
        },
        |b| {
            let Some(Condition::CountBelow(quota_guard)) = &mut b.guards[0].condition else {
                panic!()
            };
            quota_guard.child_set.as_mut().unwrap().parent[0] = 250;
        },
        |b| b.txns[0].writes[0].parent[0] = 250,
        |b| b.txns[0].uses[0].record[0] = 250,
        // Fatal even after a malformed write.
        |b| {
            b.txns[0].writes[0].record.truncate(3);
            b.txns[0].uses[0].record[0] = 250;
        },
    ];
    let good =
        txn(1).quota(grants_of(key(1)), 1).puts_under(key(1), grant(1), "g1").uses(grant(1), 7);
    for corrupt in corruptions {
        let mut batch = batch_of(std::slice::from_ref(&good));
        corrupt(&mut batch);
        let fatal = check_command(&command(NOW, Op::Batch(batch)));
        assert_eq!(fatal, Err(Fatal::UnknownKind { kind: 250 }));
    }
}

/// The proposer detects a malformed txn before sending.
#[test]
fn a_body_is_checked_before_it_is_sent() {
    let grants = grants_of(key(1));
    let never = txn(1).quota(grants, 0).body;
    assert_eq!(never.validate(), Err(BodyError::ZeroQuota { set: grants }));
    let itself = txn(1).puts_under(key(1), key(1), "").body;
    assert_eq!(itself.validate(), Err(BodyError::OwnParent { record: key(1) }));
    let writes = [Write::put(key(1), vec![]).under(key(1))];
    assert!(member_change(&writes, encrypted_entry(1)).is_err());
    let uses = vec![RecordUse { record: key(1), operation: 1 }; MAX_USES_PER_TXN + 1];
    let often = TxnBody { uses, ..txn(1).body };
    assert_eq!(often.validate(), Err(BodyError::TooManyUses { count: 9 }));
    let sets = (0..65).map(|n| (ChildSet::new(key(n), Kind::Grant), 1));
    let wide = TxnBody { quotas: sets.collect(), ..txn(1).body };
    assert_eq!(wide.validate(), Err(BodyError::TooManyGuards { count: 65 }));
    let mut store = store();
    assert_eq!(store.commit(wide, NOW), Outcome::Rejected(Rejection::Malformed));
}

/// Guards of every type are deduplicated within a batch.
#[test]
fn equal_guards_are_sent_once() {
    let (store, grants) = (granted(), grants_of(key(1)));
    let mut builder = BatchBuilder::new();
    for sequence in 1..=9 {
        let t = txn(sequence).reads(key(1), "one").lists(&store, grants).quota(grants, 5);
        builder.push(t.id, &t.body).unwrap();
    }
    let other = txn(10).quota(grants, 6);
    builder.push(other.id, &other.body).unwrap();
    let batch = builder.finish(0, [0; 32]);
    assert_eq!(batch.guards.len(), 4);
    assert_eq!(batch.txns[0].guards, [0, 1, 2]);
    assert_eq!(batch.txns[8].guards, [0, 1, 2]);
    assert_eq!(batch.txns[9].guards, [3]);
}
