//! Property tests: the state machine against a naive model, and under replay, resending, restoring
//! and garbage input.

use std::collections::BTreeMap;

use crate::common::*;
use crate::reference::{Event, Model, set_digest};
use conclave_proto::store as proto;
use conclave_proto::store::command::Op;
use conclave_proto::store::snapshot_item::Item;
use conclave_store::limits::MAX_BATCH_BYTES;
use conclave_store::{
    BatchBuilder, ChildSet, CounterId, GuardDigest, Kind, MemoryStore, Outcome, RecordId,
    Rejection, Restorer, State, TxnId, View, Write, member_change,
};
use proptest::collection::vec;
use proptest::option;
use proptest::prelude::*;
use prost::Message;

const BLOBS: [&str; 3] = ["a", "b", "c"];

/// The number of distinct record ids.
const RECORDS: u8 = 5;

/// Record ids of two kinds. The first two share a Merkle bucket.
fn record(n: u8) -> RecordId {
    match n {
        0 => key(1),
        1 => RecordId::new(Kind::Key, [1, 1, 9, 9, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0]),
        _ => RecordId::new(Kind::Alias, [n; 16]),
    }
}

/// Two parents: a record that may exist, and a record that never exists.
fn parent(n: u8) -> RecordId {
    [key(1), RecordId::singleton(Kind::Domain)][usize::from(n % 2)]
}

fn child_set(n: u8) -> ChildSet {
    ChildSet::new(parent(n), [Kind::Alias, Kind::Key][usize::from(n / 2 % 2)])
}

/// The digest of a short history, which is likely to match a real set.
fn arb_set_digest() -> impl Strategy<Value = Option<GuardDigest>> {
    vec((1u8..3, 0..RECORDS), 0..3).prop_map(|changes| {
        let changes = changes.into_iter().map(|(change, child)| (change, record(child)));
        set_digest(&changes.collect::<Vec<_>>())
    })
}

/// A put's blob and parent; `None` deletes.
type ArbWrite = Option<(usize, Option<u8>)>;

fn arb_write() -> impl Strategy<Value = ArbWrite> {
    prop_oneof![1 => Just(None), 3 => (0usize..3, option::of(0u8..2)).prop_map(Some)]
}

fn arb_txn() -> impl Strategy<Value = TestTxn> {
    let guards = vec((0..RECORDS, option::of(0usize..3)), 0..2);
    let sets = (
        prop_oneof![3 => Just(vec![]), 1 => vec((0u8..4, arb_set_digest()), 1..2)],
        vec((0u8..4, 1u32..4), 0..2),
    );
    let writes = vec((0..RECORDS, arb_write()), 0..4);
    let uses =
        (vec((0..RECORDS, 0u32..9), 0..3), option::weighted(0.3, (0u8..2, 0u64..2, 1u32..4)));
    let skew = prop_oneof![8 => Just(0), 1 => -7_000i64..7_000];
    let name = (0u64..4, 1u64..30, skew, option::of(0u8..4));
    (name, guards, sets, writes, uses).prop_map(
        |(
            (session, sequence, skew, idempotency_key),
            guards,
            (unchanged_sets, count_below),
            writes,
            (uses, counted),
        )| {
            let mut t = txn(sequence).in_session(session).at(NOW.saturating_add_signed(skew));
            for (id, blob) in guards {
                t.body.guards.insert(record(id), blob.map(|blob| guard_of(BLOBS[blob])));
            }
            t.body
                .unchanged_sets
                .extend(unchanged_sets.into_iter().map(|(n, chain)| (child_set(n), chain)));
            t.body.quotas.extend(count_below.into_iter().map(|(n, quota)| (child_set(n), quota)));
            let writes: BTreeMap<_, _> = writes.into_iter().collect();
            for (id, write) in writes {
                let id = record(id);
                t = match write {
                    None => t.deletes(id),
                    // A record cannot be its own parent; the batch builder would refuse the txn.
                    Some((blob, Some(under))) if parent(under) != id => {
                        t.puts_under(parent(under), id, BLOBS[blob])
                    }
                    Some((blob, _)) => t.puts(id, BLOBS[blob]),
                };
            }
            for (id, operation) in uses {
                t = t.uses(record(id), operation);
            }
            if let Some((group, limit, uses_max)) = counted {
                t = t.counts(CounterId { group: [group; 16], limit }, uses_max);
            }
            match idempotency_key {
                Some(idempotency_key) => {
                    t.idempotent(idempotency_key, &format!("{session}/{sequence}"))
                }
                None => t,
            }
        },
    )
}

fn arb_event() -> impl Strategy<Value = Event> {
    let time = NOW - 3_000..NOW + 3_000;
    prop_oneof![
        8 => (time, vec(arb_txn(), 0..6)).prop_map(|(time, txns)| Event::Batch(time, txns)),
        1 => (1u64..3).prop_map(Event::Register),
        1 => arb_txn().prop_map(|t| Event::Members(Box::new(t))),
        1 => Just(Event::Checkpoint),
    ]
}

fn command_of(event: &Event) -> proto::Command {
    match event {
        Event::Batch(time, txns) => command(*time, Op::Batch(batch_of(txns))),
        Event::Register(raft_id) => register(*raft_id),
        Event::Members(t) => {
            let change = member_change(&t.body.writes, t.body.audit.clone()).unwrap();
            command(NOW, Op::MemberChange(change))
        }
        Event::Checkpoint => checkpoint(),
    }
}

fn restored(store: &MemoryStore) -> (State, BTreeMap<RecordId, Vec<u8>>) {
    let mut restorer = Restorer::new(DOMAIN);
    let pushed = items(store).into_iter().filter_map(|item| restorer.push(item).unwrap());
    let blobs = pushed.collect();
    (restorer.finish().unwrap(), blobs)
}

proptest! {
    #![proptest_config(ProptestConfig { failure_persistence: None, ..ProptestConfig::default() })]

    /// Outcomes, records, chain entries and digest match the model. Replaying the log gives an
    /// equal state, also across a snapshot.
    #[test]
    fn agrees_with_the_model_and_with_itself(events in vec(arb_event(), 1..40), cut in 0usize..40) {
        let sessions = BTreeMap::from([(1, 1)]);
        let mut model = Model { index: 1, sessions, ..Model::default() };
        let mut store = MemoryStore::new(DOMAIN);
        let mut replay = State::new(DOMAIN);
        replay.apply(1, &proto::Command {
            time_ms: 0,
            op: Some(Op::RegisterSession(proto::RegisterSession { raft_id: 1, nonce: vec![0; 16] })),
            ..register(1)
        }).unwrap();
        for (position, event) in events.iter().enumerate() {
            let command = command_of(event);
            let applied = store.apply(&command).unwrap();
            let outcomes = applied.outcomes.iter().map(|o| Outcome::from_proto(o).unwrap().1);
            prop_assert_eq!(outcomes.collect::<Vec<_>>(), model.apply(event));
            if position == cut {
                replay = restored(&store).0;
            } else {
                prop_assert_eq!(replay.apply(store.applied().0, &command).unwrap(), applied);
            }
        }
        prop_assert_eq!(store.state().state_digest(), model.digest());
        let audited = store.chain_entries().iter().map(|chain_entry| (chain_entry.session, chain_entry.sequence));
        prop_assert_eq!(&audited.collect::<Vec<_>>(), &model.audited);
        let times: BTreeMap<_, _> = items(&store).into_iter().filter_map(|item| match item.item {
            Some(Item::IdempotencyKey(idempotency_key)) => Some((idempotency_key.idempotency_key, idempotency_key.time_ms)),
            _ => None,
        }).collect();
        let expected = model.idempotency_keys.iter().map(|(idempotency_key, stored)| (idempotency_key.to_vec(), stored.time));
        prop_assert_eq!(times, expected.collect());
        prop_assert_eq!(store.state().idempotency_horizon_ms(), None);
        for n in 0..RECORDS {
            let blob = store.blob(&record(n)).unwrap();
            prop_assert_eq!(blob.as_deref(), model.records.get(&record(n)).map(Vec::as_slice));
            prop_assert_eq!(store.last_use(&record(n)), model.uses.get(&record(n)).copied());
            let under = model.parents.get(&record(n)).copied();
            prop_assert_eq!(store.state().parent(&record(n)), under);
        }
        for set in (0..4).map(child_set) {
            let children = model.children(&set);
            prop_assert_eq!(store.count(&set) as usize, children.len());
            let after = children.first().and_then(|first| children.get(1..).map(|rest| (first, rest)));
            if let Some((first, rest)) = after {
                prop_assert_eq!(store.children(&set, Some(first), 9), rest);
            }
            prop_assert_eq!(store.children(&set, None, 9), children);
            let changes = model.changes.get(&set);
            prop_assert_eq!(store.set_digest(&set), changes.and_then(|it| set_digest(it)));
        }
        // A snapshot holds all of the state, so equal items are equal states.
        prop_assert_eq!(items_of(&replay, &store), items(&store));
        prop_assert_eq!(restored(&store).1, model.records);
    }

    /// Resending a batch in its session changes only the log index.
    #[test]
    fn resending_changes_nothing(txns in vec(arb_txn(), 1..20)) {
        let mut store = MemoryStore::new(DOMAIN);
        let first = store.apply(&batch(&txns)).unwrap();
        let (head, digest) = (store.state().head().clone(), store.state().state_digest());
        let again = store.apply(&batch(&txns)).unwrap();
        for (first, again) in first.outcomes.iter().zip(&again.outcomes) {
            prop_assert_eq!(first, again);
        }
        prop_assert!(again.chain_entries.is_empty() && again.writes.is_empty());
        prop_assert_eq!(store.state().head(), &head);
        prop_assert_eq!(store.state().state_digest(), digest);
    }

    /// An idempotency key commits at most once, across all sessions.
    #[test]
    fn an_idempotency_key_commits_once(txns in vec(arb_txn(), 1..20)) {
        let mut store = MemoryStore::new(DOMAIN);
        store.apply(&register(2)).unwrap();
        let mut committed = BTreeMap::new();
        for (sequence, mut t) in (1..).zip(txns) {
            t.id = TxnId { session: 1 + sequence % 2, sequence };
            let idempotency_key = t.body.idempotency_key;
            let applied = store.apply(&batch(&[t])).unwrap();
            let outcome = Outcome::from_proto(&applied.outcomes[0]).unwrap().1;
            match (idempotency_key, outcome) {
                (Some(idempotency_key), Outcome::Committed(at)) => {
                    prop_assert_eq!(committed.insert(idempotency_key, at), None);
                }
                (Some(idempotency_key), Outcome::AlreadyApplied { revision, .. }) => {
                    prop_assert_eq!(committed.get(&idempotency_key), Some(&revision));
                    prop_assert!(applied.chain_entries.is_empty() && applied.writes.is_empty());
                }
                _ => {}
            }
        }
    }

    /// Corrupted or random commands never cause a panic, and a fatal command leaves the state
    /// unchanged.
    #[test]
    fn garbage_never_panics(
        events in vec(arb_event(), 1..6),
        flips in vec((any::<prop::sample::Index>(), any::<u8>()), 0..4),
        noise in vec(any::<u8>(), 0..64),
    ) {
        let mut store = store();
        let mut inputs: Vec<_> = events.iter().map(|e| command_of(e).encode_to_vec()).collect();
        for (index, byte) in flips {
            for input in &mut inputs {
                let at = index.index(input.len());
                input[at] = byte;
            }
        }
        inputs.push(noise);
        for input in inputs {
            let Ok(command) = proto::Command::decode(input.as_slice()) else { continue };
            let before = items(&store);
            match store.apply(&command) {
                Ok(_) => store.state().validate(),
                Err(_) => prop_assert_eq!(items(&store), before),
            }
        }
        restored(&store);
    }

    /// The builder's size estimate is an upper bound, so replicas accept every built batch.
    #[test]
    fn a_built_batch_is_within_its_bounds(
        sizes in vec((0usize..20_000, 0usize..20, 0usize..20_000, 0u8..200), 1..200),
        wide in any::<bool>(),
    ) {
        let mut builder = BatchBuilder::new();
        for (sequence, (blob, guards, encrypted, id)) in (1..).zip(sizes) {
            let mut t = txn(sequence).puts(key(id), "").idempotent(id, "");
            t.body.writes[0] = Write::put(key(id), vec![7; blob]).under(grant(id));
            if wide {
                // The estimate is tightest for many small items with the longest encoding.
                let more = (0u8..60).map(|n| Write::put(grant(n), vec![]).under(key(n)));
                t.body.writes.extend(more);
                t = (0..8).fold(t, |t, n| t.uses(grant(n), u32::MAX));
                let sets = (0..20).map(|n| ChildSet::new(key(n), Kind::Principal));
                t.body.quotas.extend(sets.clone().map(|it| (it, u32::MAX - u32::from(id))));
                t.body.unchanged_sets.extend(sets.map(|it| (it, Some(guard_of("")))));
            }
            t.body.audit.ciphertext = vec![7; encrypted.max(1)];
            t.body.response = vec![7; blob % 257];
            let numbers = (0..guards as u64).map(|n| n * u64::from(id));
            t.body.guards = numbers
                .map(|n| (RecordId::numbered(Kind::Key, n), Some(guard_of(&n.to_string()))))
                .collect();
            if builder.push(t.id, &t.body).is_err() {
                break;
            }
        }
        let txns = builder.len();
        let batch = builder.finish(u64::MAX, [9; 32]);
        prop_assert!(txns > 0 && batch.encoded_len() <= MAX_BATCH_BYTES);
        let guards: std::collections::BTreeSet<_> =
            batch.guards.iter().map(Message::encode_to_vec).collect();
        prop_assert_eq!(guards.len(), batch.guards.len());
        let applied = MemoryStore::new(DOMAIN).apply(&command(NOW, Op::Batch(batch))).unwrap();
        for outcome in &applied.outcomes {
            let malformed = Outcome::Rejected(Rejection::Malformed);
            prop_assert_ne!(Outcome::from_proto(outcome).unwrap().1, malformed);
        }
    }
}
