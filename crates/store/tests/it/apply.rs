//! Applying commands. Every test is a script of commands with their complete effects.

use std::slice::from_ref;

use crate::common;
use crate::common::*;
use conclave_proto::store as proto;
use conclave_proto::store::command::Op;
use conclave_store::limits::{MAX_OUTCOMES_PER_SESSION, MAX_TXNS_PER_BATCH};
use conclave_store::{
    Fatal, Kind, MemoryStore, Outcome, RecordId, Rejection, State, View, Write, member_change,
};

/// If the guards hold, the txn gets a revision, writes, and appends a chain entry.
#[test]
fn a_txn_takes_effect_whole() {
    let mut store = store();
    let update = txn(1).reads(key(1), "one").misses(key(2)).puts(key(2), "two").deletes(key(1));
    check(
        &mut store,
        &batch(&[update]),
        &[
            "txn 1/1 committed 3.0",
            "Key 2 = two",
            "Key 1 = nothing",
            "entry 1 of 1/1 at 3.0 in segment 1",
        ],
    );
    assert_eq!(store.list(Kind::Key, None, 9), [key(2)]);
}

/// A decision based on a stale read has no effect, not even on the audit chain.
#[test]
fn a_changed_record_conflicts() {
    let mut store = store();
    check(
        &mut store,
        &batch(&[txn(1).reads(key(1), "old").puts(key(1), "x")]),
        &["txn 1/1 conflict 3 Key 1"],
    );
    check(
        &mut store,
        &batch(&[txn(2).misses(key(1)).puts(key(1), "x")]),
        &["txn 1/2 conflict 4 Key 1"],
    );
    check(
        &mut store,
        &batch(&[txn(3).reads(key(1), "one").reads(key(7), "gone")]),
        &["txn 1/3 conflict 5 Key 7"],
    );
}

/// The first of two competing txns wins, and the rest of the batch continues.
#[test]
fn txns_see_the_writes_of_earlier_ones_in_their_batch() {
    let mut store = store();
    let rivals = [
        txn(1).reads(key(1), "one").puts(key(1), "uno"),
        txn(2).reads(key(1), "one").puts(key(1), "eins"),
        txn(3).reads(key(1), "uno").puts(key(3), "drei"),
    ];
    check(
        &mut store,
        &batch(&rivals),
        &[
            "txn 1/1 committed 3.0",
            "txn 1/2 conflict 3 Key 1",
            "txn 1/3 committed 3.2",
            "Key 1 = uno",
            "Key 3 = drei",
            "entry 1 of 1/1 at 3.0 in segment 1",
            "entry 2 of 1/3 at 3.2 in segment 1",
        ],
    );
}

/// A proposer resends a txn after losing the leader. The txn must not take effect twice.
#[test]
fn a_resent_txn_gets_its_first_outcome() {
    let mut store = store();
    let once = txn(1).puts(key(2), "two");
    let lost = txn(2).misses(key(2));
    let effect = ["Key 2 = two", "entry 1 of 1/1 at 3.0 in segment 1"];
    let outcomes = ["txn 1/1 committed 3.0", "txn 1/2 conflict 3 Key 2"];
    let both = batch(&[once.clone(), lost]);
    check(&mut store, &both, &[outcomes[0], outcomes[1], effect[0], effect[1]]);
    check(&mut store, &both, &outcomes);
    // The outcome stays, even when the failed guard would hold by now.
    check(
        &mut store,
        &batch(&[txn(3).deletes(key(2))]),
        &["txn 1/3 committed 5.0", "Key 2 = nothing", "entry 2 of 1/3 at 5.0 in segment 1"],
    );
    check(&mut store, &both, &outcomes);
    check(&mut store, &batch(&[once.clone(), once]), &[outcomes[0], outcomes[0]]);
}

/// A client that retries through another node gets the original response.
#[test]
fn a_known_idempotency_key_gets_the_first_response() {
    let mut store = store();
    check(&mut store, &register(2), &["session 3 of Raft id 2"]);
    let create = txn(1).misses(key(2)).puts(key(2), "two").idempotent(9, "created");
    check(
        &mut store,
        &batch(from_ref(&create)),
        &["txn 1/1 committed 4.0", "Key 2 = two", "entry 1 of 1/1 at 4.0 in segment 1"],
    );
    // Guards and decision time are not checked for a known idempotency key.
    let again = create.clone().in_session(3).at(NOW + 60_000).idempotent(9, "second");
    check(&mut store, &batch(from_ref(&again)), &["txn 3/1 already applied 4.0 created"]);
    check(&mut store, &batch(&[again]), &["txn 3/1 already applied 4.0 created"]);
    // A conflicting txn does not store its idempotency key.
    let conflicting = txn(2).misses(key(2)).idempotent(8, "no");
    check(&mut store, &batch(&[conflicting]), &["txn 1/2 conflict 7 Key 2"]);
    check(
        &mut store,
        &batch(&[txn(3).idempotent(8, "yes"), txn(4).idempotent(8, "no")]),
        &[
            "txn 1/3 committed 8.0",
            "txn 1/4 already applied 8.0 yes",
            "entry 2 of 1/3 at 8.0 in segment 1",
        ],
    );
}

/// The tolerated clock skew is five seconds in either direction.
#[test]
fn a_decision_too_far_from_its_stamp_conflicts() {
    let mut store = store();
    let times = [NOW - 5_001, NOW - 5_000, NOW + 5_000, NOW + 5_001];
    let txns: Vec<_> = (1..).zip(times).map(|(sequence, time)| txn(sequence).at(time)).collect();
    check(
        &mut store,
        &batch(&txns),
        &[
            "txn 1/1 conflict 3 time",
            "txn 1/2 committed 3.1",
            "txn 1/3 committed 3.2",
            "txn 1/4 conflict 3 time",
            "entry 1 of 1/2 at 3.1 in segment 1",
            "entry 2 of 1/3 at 3.2 in segment 1",
        ],
    );
}

/// A leader with a slow clock cannot turn back cluster time or the times in the audit chain.
#[test]
fn cluster_time_never_decreases() {
    let mut store = store();
    let later = command(NOW + 9_000, Op::Batch(batch_of(&[txn(1).at(NOW + 9_000)])));
    store.apply(&later).unwrap();
    check(
        &mut store,
        &batch(&[txn(2), txn(3).at(NOW + 9_001)]),
        &["txn 1/2 conflict 4 time", "txn 1/3 committed 4.1", "entry 2 of 1/3 at 4.1 in segment 1"],
    );
    assert_eq!(store.chain_entries().last().unwrap().time_ms, NOW + 9_000);
    assert_eq!(store.state().time().0, NOW + 9_000);
}

/// A restarted node must not receive the outcomes of txns from before the restart.
#[test]
fn registering_drops_the_older_session_of_the_same_raft_id() {
    let mut store = store();
    check(&mut store, &register(2), &["session 3 of Raft id 2"]);
    check(&mut store, &register(1), &["session 4 of Raft id 1"]);
    check(
        &mut store,
        &batch(&[txn(100), txn(1).in_session(3), txn(1).in_session(4), txn(1).in_session(99)]),
        &[
            "txn 1/100 rejected UnknownSession",
            "txn 3/1 committed 5.1",
            "txn 4/1 committed 5.2",
            "txn 99/1 rejected UnknownSession",
            "entry 1 of 3/1 at 5.1 in segment 1",
            "entry 2 of 4/1 at 5.2 in segment 1",
        ],
    );
    assert!(!store.state().has_session(1) && store.state().has_session(4));
}

/// Every replica ignores a registration with an invalid nonce or Raft id.
#[test]
fn a_malformed_registration_has_no_effect() {
    let mut store = store();
    let nonce = vec![0; 16];
    for register in [
        proto::RegisterSession { raft_id: 5, nonce: vec![0; 15] },
        proto::RegisterSession { raft_id: 0, nonce },
    ] {
        check(&mut store, &command(NOW, Op::RegisterSession(register)), &[]);
    }
    assert!(store.state().has_session(1));
}

/// The log entry itself changes Raft's membership, so the accompanying records cannot be rejected.
#[test]
fn a_membership_change_writes_and_is_audited() {
    let mut store = store();
    let members = RecordId::singleton(Kind::Members);
    let change =
        member_change(&[Write::put(members, b"a, b".to_vec())], encrypted_entry(1)).unwrap();
    check(
        &mut store,
        &command(NOW, Op::MemberChange(change)),
        &["Members 0 = a, b", "entry 1 of 0/3 at 3.0 in segment 1"],
    );
    let unaudited = proto::MemberChange { writes: vec![], audit: None };
    let fatal = store.apply(&command(NOW, Op::MemberChange(unaudited))).unwrap_err();
    assert!(matches!(fatal, Fatal::MemberChange(_)));
}

/// Replicas compare checkpoints, so a checkpoint depends only on the records and the audit chain.
#[test]
fn a_checkpoint_reports_digest_and_head() {
    let mut store = store();
    assert!(store.apply(&checkpoint()).unwrap().is_checkpoint);
    let before = store.state().checkpoint();
    let head = store.state().head().hash;
    assert!(!store.apply(&batch(&[txn(1).puts(key(2), "two")])).unwrap().is_checkpoint);
    let changed = store.state().checkpoint().hash();
    assert_eq!(changed.state_digest, store.state().state_digest());
    let before = before.hash();
    assert_eq!((before.index.0, before.head), (3, head));
    assert!(changed.state_digest != before.state_digest && changed.head != before.head);
    store.apply(&batch(&[txn(2).deletes(key(2))])).unwrap();
    let back = store.state().checkpoint().hash();
    assert!(back.state_digest == before.state_digest && back.head != changed.head);
}

/// A compromised member can propose a txn under the next id of another node. The victim must not
/// mistake the outcome for its own.
#[test]
fn a_txn_does_not_get_the_outcome_of_another_with_its_number() {
    let mut store = store();
    let mut planted = txn(1);
    planted.body.audit = encrypted_entry(7);
    check(
        &mut store,
        &batch(&[planted.clone()]),
        &["txn 1/1 committed 3.0", "entry 1 of 1/1 at 3.0 in segment 1"],
    );
    check(&mut store, &batch(&[txn(1).puts(key(2), "two")]), &["txn 1/1 rejected UnknownSession"]);
    check(&mut store, &batch(&[planted]), &["txn 1/1 committed 3.0"]);
}

/// A malformed txn is rejected permanently, without affecting the rest of the batch.
#[test]
fn only_the_malformed_txn_is_rejected() {
    type Corrupt = fn(&mut proto::Txn);
    let corruptions: [Corrupt; 13] = [
        |t| t.guards[0] = 7,
        |t| t.audit = None,
        |t| t.audit.as_mut().unwrap().commitment.truncate(31),
        |t| t.audit.as_mut().unwrap().ciphertext.clear(),
        |t| t.audit.as_mut().unwrap().ciphertext = vec![0; (64 << 10) + 1],
        |t| t.writes[0].record.truncate(16),
        |t| t.writes[0].op = Some(proto::write::Op::Put(vec![0; (64 << 10) + 1])),
        |t| t.writes[0].op = Some(proto::write::Op::Delete(false)),
        |t| t.writes.push(t.writes[0].clone()),
        |t| t.idempotency_key = vec![0; 31],
        |t| t.response = vec![0; 257],
        |t| t.idempotency_key.clear(),
        |t| t.guards = vec![0; 65],
    ];
    for (number, corrupt) in corruptions.into_iter().enumerate() {
        let mut store = store();
        let good = txn(1).reads(key(1), "one").puts(key(2), "two").idempotent(1, "a");
        let other = txn(2).reads(key(1), "one");
        let mut batch = batch_of(&[good.clone(), other]);
        corrupt(&mut batch.txns[0]);
        let batch = command(NOW, Op::Batch(batch));
        let outcomes = ["txn 1/1 rejected Malformed", "txn 1/2 committed 3.1"];
        println!("case {number}");
        check(
            &mut store,
            &batch,
            &[outcomes[0], outcomes[1], "entry 1 of 1/2 at 3.1 in segment 1"],
        );
        check(&mut store, &batch, &outcomes);
        // Not even a corrected txn can reuse the sequence number.
        check(&mut store, &common::batch(&[good]), &["txn 1/1 rejected UnknownSession"]);
    }
}

/// The remaining txns of the batch still commit.
#[test]
fn a_malformed_guard_rejects_the_txns_that_refer_to_it() {
    for (record, digest) in
        [(vec![64; 16], vec![]), (key(1).to_bytes().to_vec(), vec![0; 15]), (vec![], vec![0; 16])]
    {
        let mut store = store();
        let mut batch = batch_of(&[txn(1).reads(key(1), "one"), txn(2)]);
        batch.guards[0] = proto::Guard { record, digest, condition: None };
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

/// An oversized batch rejects all of its new txns.
#[test]
fn an_oversized_batch_is_rejected_whole() {
    let mut store = store();
    let mut batch = batch_of(&[txn(101)]);
    let other = batch_of(&[txn(1)]).txns.remove(0);
    let many = (1..=MAX_TXNS_PER_BATCH as u64).map(|n| proto::Txn { sequence: n, ..other.clone() });
    batch.txns.extend(many);
    let applied = store.apply(&command(NOW, Op::Batch(batch))).unwrap();
    let shown = show(&Ok(applied.clone()));
    assert!(
        shown.starts_with("txn 1/101 rejected Malformed\ntxn 1/1 rejected Malformed"),
        "{shown}"
    );
    assert!(applied.chain_entries.is_empty());
}

/// A command from a newer version must not be skipped or partly applied.
#[test]
fn commands_of_a_newer_version_are_fatal() {
    let needed = conclave_store::FEATURE_LEVEL + 1;
    let newer = proto::Command { feature_level: needed, ..batch(&[txn(1)]) };
    let nothing = proto::Command { op: None, ..batch(&[txn(1)]) };
    let corrupt = |change: fn(&mut proto::Batch)| {
        // The valid txn before the fatal txn must not take effect either.
        let mut batch = batch_of(&[txn(1), txn(2).reads(key(1), "one").puts(key(2), "two")]);
        change(&mut batch);
        command(NOW, Op::Batch(batch))
    };
    let kind = corrupt(|batch| batch.txns[1].writes[0].record[0] = 250);
    let guard = corrupt(|batch| batch.guards[0].record[0] = 251);
    let write = corrupt(|batch| batch.txns[1].writes[0].op = None);
    let mut store = store();
    let before = items(&store);
    for (command, expected) in [
        (&newer, Fatal::FeatureLevel { needed }),
        (&nothing, Fatal::UnknownOperation),
        (&kind, Fatal::UnknownKind { kind: 250 }),
        (&guard, Fatal::UnknownKind { kind: 251 }),
        (&write, Fatal::UnknownWrite),
    ] {
        assert_eq!(store.apply(command), Err(expected.clone()));
        assert_eq!(check_command(command), Err(expected));
    }
    assert_eq!(items(&store), before);
    assert_eq!(check_command(&batch(&[txn(1)])), Ok(()));
}

/// A replica that skips or repeats a log entry must stop.
#[test]
fn log_entries_are_applied_in_order_and_once() {
    let mut state = State::new(DOMAIN);
    assert_eq!(state.apply_blank(0), Ok(()));
    assert_eq!(state.apply_blank(1), Ok(()));
    assert_eq!(state.apply_blank(0), Err(Fatal::OutOfOrder { index: 0, applied: 1 }));
    assert_eq!(state.apply_blank(3), Err(Fatal::OutOfOrder { index: 3, applied: 1 }));
    let repeated = state.apply(1, &checkpoint());
    assert_eq!(repeated, Err(Fatal::OutOfOrder { index: 1, applied: 1 }));
    assert!(state.apply(2, &checkpoint()).is_ok());
}

/// The first two txns of each batch have the guard too, and the second one breaks it.
#[test]
fn a_shared_guard_that_has_held_fails_after_a_change_in_the_same_batch() {
    let grants = grants_of(key(1));
    let guarded = |sequence| {
        [
            txn(sequence).reads(key(1), "one"),
            txn(sequence).reads(key(1), "one"),
            txn(sequence).lists(&store(), grants),
            txn(sequence).quota(grants, 1),
            txn(sequence).last_used(key(1), None),
        ]
    };
    let [put, delete, list, quota, last_use] = guarded(2);
    let changes = [
        put.puts(key(1), "disabled"),
        delete.deletes(key(1)),
        list.puts_under(key(1), grant(1), "grant"),
        quota.puts_under(key(1), grant(1), "grant"),
        last_use.uses(key(1), 1),
    ];
    for ((before, change), after) in guarded(1).into_iter().zip(changes).zip(guarded(3)) {
        let again = TestTxn { id: txn(4).id, ..after.clone() };
        let shown = show(&store().apply(&batch(&[before, change, after, again])));
        let outcomes: Vec<_> =
            shown.lines().take(4).filter_map(|it| it.split(' ').nth(2)).collect();
        assert_eq!(outcomes, ["committed", "committed", "conflict", "conflict"], "{shown}");
    }
}

/// Such txns share the digest of the blob, but nothing else.
#[test]
fn a_put_of_the_same_blob_keeps_its_own_parent_and_outcome() {
    let mut store = store();
    let conflicting = txn(1).misses(key(1)).puts_under(key(1), grant(1), "same");
    store.apply(&batch(&[conflicting, txn(2).puts_under(key(2), grant(1), "same")])).unwrap();
    assert_eq!(store.guard(&grant(1)), Some(guard_of("same")));
    assert_eq!(store.parent(&grant(1)), Some(key(2)));
}

/// Segments roll over by size. An entry larger than the limit gets a segment of its own.
#[test]
fn segments_roll_before_the_entry_that_would_not_fit() {
    let mut state = State::with_segment_bytes(DOMAIN, 300);
    state.apply(1, &register(1)).unwrap();
    let mut large = txn(4);
    large.body.audit.ciphertext = vec![0; 1000];
    let applied = state.apply(2, &batch(&[txn(1), txn(2), txn(3), large, txn(5)]));
    let shown = show(&applied);
    let segments: Vec<_> =
        applied.unwrap().chain_entries.iter().map(|appended| appended.segment).collect();
    assert_eq!(segments, [1, 1, 2, 3, 4], "{shown}");
    assert!(shown.ends_with("rolled"));
    let position = state.segment();
    assert_eq!((position.number, position.first), (4, 4));
    let applied = state.apply(3, &batch(&[txn(6)])).unwrap();
    assert!(!applied.rolled && applied.chain_entries[0].segment == 4);
}

/// A session retains a limited number of outcomes. An evicted txn is rejected instead of applied
/// again.
#[test]
fn evicted_sequence_numbers_are_refused() {
    let mut store = MemoryStore::new(DOMAIN);
    let mut next = 1;
    while next <= MAX_OUTCOMES_PER_SESSION as u64 + 10 {
        let txns: Vec<_> = (next..).take(512).map(|n| txn(n).misses(key(1)).at(0)).collect();
        store.apply(&batch(&txns)).unwrap();
        next += 512;
    }
    let floor = next - 1 - MAX_OUTCOMES_PER_SESSION as u64;
    let at = store.applied().0 + 1;
    let first_kept = (floor / 512) + 2;
    check(
        &mut store,
        &batch(&[txn(0), txn(floor), txn(floor + 1), txn(next)]),
        &[
            "txn 1/0 rejected SequenceTooOld",
            &format!("txn 1/{floor} rejected SequenceTooOld"),
            &format!("txn 1/{} conflict {first_kept} time", floor + 1),
            &format!("txn 1/{next} committed {at}.3"),
            &format!("entry 0 of 1/{next} at {at}.3 in segment 1"),
        ],
    );
}

/// Higher crates test against the memory store, which must therefore behave like a replica's view.
#[test]
fn the_memory_store_reads_what_was_committed() {
    let mut store = MemoryStore::new(DOMAIN);
    store.write(vec![Write::put(key(1), b"one".to_vec()), Write::put(key(2), b"two".to_vec())]);
    let update = txn(1).reads(key(1), "one").puts(key(1), "uno").deletes(key(2));
    assert!(matches!(store.commit(update.body.clone(), NOW), Outcome::Committed(_)));
    assert!(matches!(store.commit(update.body, NOW), Outcome::Conflict { .. }));
    assert_eq!(store.blob(&key(1)).unwrap().as_deref(), Some(b"uno".as_slice()));
    assert_eq!(store.blob(&key(2)).unwrap(), None);
    assert_eq!(store.guard(&key(1)), Some(guard_of("uno")));
    assert_eq!((store.list(Kind::Key, None, 9), store.applied().0), (vec![key(1)], 4));
    let mut oversized = txn(2);
    oversized.body.response = vec![0; 300];
    assert_eq!(store.commit(oversized.body, NOW), Outcome::Rejected(Rejection::Malformed));
    assert_eq!(store.chain_entries().len(), 2);
}
