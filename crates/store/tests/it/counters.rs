//! The counters of limits on uses, over hours of cluster time. `model.rs` has them beside all other
//! parts of a txn.

use conclave_proto::store::SnapshotItem;
use conclave_proto::store::command::Op;
use conclave_proto::store::snapshot_item::Item;
use conclave_store::limits::MAX_DECISION_SKEW_MS;
use conclave_store::{
    BodyError, CountedUse, CounterId, MemoryStore, Outcome, RestoreError, Restorer, State, View,
};
use proptest::collection::vec;
use proptest::prelude::*;

use crate::common::*;

const MINUTE_MS: u64 = 60_000;
const HOUR_MS: u64 = 60 * MINUTE_MS;

fn counter(group: u8, limit: u64) -> CounterId {
    CounterId { group: [group; 16], limit }
}

/// Applies one batch, and returns how many of its txns have committed.
fn commit(store: &mut MemoryStore, time_ms: u64, txns: &[TestTxn]) -> usize {
    let effects = store.apply(&command(time_ms, Op::Batch(batch_of(txns)))).unwrap();
    let outcomes = effects.outcomes.iter().map(|it| Outcome::from_proto(it).unwrap().1);
    outcomes.filter(|outcome| matches!(outcome, Outcome::Committed(_))).count()
}

fn restore(items: Vec<SnapshotItem>) -> Result<State, RestoreError> {
    let mut restorer = Restorer::new(DOMAIN);
    items.into_iter().try_for_each(|item| restorer.push(item).map(drop))?;
    restorer.finish()
}

#[test]
fn a_batch_commits_only_the_uses_that_its_limit_allows() {
    let mut store = store();
    let uses: Vec<_> = (1..=50).map(|sequence| txn(sequence).counts(counter(1, 1), 7)).collect();
    assert_eq!(commit(&mut store, NOW, &uses), 7);
    assert_eq!(commit(&mut store, NOW, &uses), 7, "a resent txn gets its first outcome");
    assert_eq!(store.counted_uses(&counter(1, 1), NOW), 7);
    assert_eq!(commit(&mut store, NOW, &[txn(101).counts(counter(1, 1), 8)]), 1);
}

#[test]
fn a_group_keeps_only_the_counters_of_its_present_limits() {
    let mut store = store();
    commit(&mut store, NOW, &[txn(1).counts(counter(2, 1), 9)]);
    for limit in 1..50 {
        let mut next = txn(limit + 1).counts(counter(1, limit), 9);
        next.body.counted[0].unmatched.push(limit - 1);
        commit(&mut store, NOW, &[next]);
    }
    let uses = [counter(1, 47), counter(1, 48), counter(1, 49), counter(2, 1)];
    assert_eq!(uses.map(|id| store.counted_uses(&id, NOW)), [0, 1, 1, 1]);
    assert_eq!(store.state().counters(), 3);
}

#[test]
fn idle_counters_expire_gradually_and_leave_no_trace_in_the_digest() {
    let mut store = store();
    let (digest, checksum) = (store.state().state_digest(), store.state().checksum());
    let uses: Vec<_> =
        (0..=255).map(|n| txn(u64::from(n) + 101).counts(counter(n, 1), 9)).collect();
    commit(&mut store, NOW, &uses);
    assert_ne!(store.state().state_digest(), digest);
    assert_eq!(store.state().checksum(), checksum);

    let mut sizes = Vec::new();
    for minute in 1..=135 {
        commit(&mut store, NOW + minute * MINUTE_MS, &[]);
        sizes.push(store.state().counters());
    }
    assert_eq!((sizes[59], sizes[134]), (256, 0));
    assert!(sizes.array_windows().all(|[before, after]| before - after <= 4), "{sizes:?}");
    assert_eq!(store.state().state_digest(), digest);
}

#[test]
fn a_snapshot_with_a_changed_counter_is_refused() {
    let mut store = store();
    commit(&mut store, NOW, &[txn(1).counts(counter(1, 1), 9), txn(2).counts(counter(2, 1), 9)]);
    let is_counter = |it: &SnapshotItem| matches!(it.item, Some(Item::Counter(_)));
    let at = items(&store).iter().position(is_counter).unwrap();
    let changed = |change: fn(&mut conclave_proto::store::SnapshotCounter)| {
        let mut items = items(&store);
        let Some(Item::Counter(counter)) = &mut items[at].item else { unreachable!() };
        change(counter);
        restore(items).err()
    };
    assert_eq!(changed(|_| {}), None);
    assert_eq!(changed(|it| it.counts[0] = 0), Some(RestoreError::StateDigest));
    assert_eq!(changed(|it| it.counts.push(0)), Some(RestoreError::Counter));
    assert_eq!(changed(|it| it.newest_step = u64::MAX), Some(RestoreError::Counter));
    let mut swapped = items(&store);
    swapped.swap(at, at + 1);
    assert_eq!(restore(swapped).err(), Some(RestoreError::Order { item: "counter" }));
}

#[test]
fn a_txn_counts_each_limit_once() {
    let counted = |group, matched: &[u64], unmatched: &[u64]| CountedUse {
        group: [group; 16],
        matched: matched.to_vec(),
        unmatched: unmatched.to_vec(),
    };
    for malformed in [
        vec![counted(1, &[1, 1], &[])],
        vec![counted(1, &[1], &[1])],
        vec![counted(1, &[], &[1])],
        vec![counted(1, &[1], &[2, 3, 4, 5])],
        vec![counted(1, &[1], &[]), counted(1, &[1], &[])],
    ] {
        let mut body = txn(1).body;
        body.counted = malformed;
        assert_eq!(body.validate(), Err(BodyError::CountedUses));
    }
}

proptest! {
    #![proptest_config(ProptestConfig { failure_persistence: None, ..ProptestConfig::default() })]

    /// A use commits exactly if fewer than the limit have a time in the last 13 steps, or a later
    /// one. The pauses often end near the edge of a step.
    #[test]
    fn a_limit_holds_in_every_hour_and_across_snapshots(
        limit in 1_u32..6,
        uses in vec((0_u64..8, 0_u64..12_000, 0..=2 * MAX_DECISION_SKEW_MS, any::<bool>()), 1..60),
    ) {
        const STEP_MS: u64 = 5 * MINUTE_MS;
        let (mut store, mut time_ms, mut committed) = (store(), NOW + HOUR_MS, Vec::new());
        let mut restored = store.state().clone();
        for (sequence, (steps, offset_ms, skew_ms, is_restored)) in (1..).zip(uses) {
            time_ms = time_ms.max((time_ms / STEP_MS + steps) * STEP_MS + offset_ms - 6_000);
            let decided_ms = time_ms + skew_ms - MAX_DECISION_SKEW_MS;
            let counts = |ms: &&u64| **ms / STEP_MS + 12 >= decided_ms / STEP_MS;
            let earlier = committed.iter().filter(counts).count() as u32;
            prop_assert_eq!(store.counted_uses(&counter(0, 1), decided_ms), earlier);

            let txns = [txn(sequence).at(decided_ms).counts(counter(0, 1), limit)];
            prop_assert_eq!(commit(&mut store, time_ms, &txns) == 1, earlier < limit);
            committed.extend((earlier < limit).then_some(decided_ms));
            restored.apply(store.applied().0, &command(time_ms, Op::Batch(batch_of(&txns)))).unwrap();
            prop_assert_eq!(restored.state_digest(), store.state().state_digest());
            if is_restored {
                restored = restore(items(&store)).unwrap();
            }
        }
        for start_ms in &committed {
            let in_hour = committed.iter().filter(|ms| (*start_ms..=start_ms + HOUR_MS).contains(ms));
            prop_assert!(in_hour.count() as u32 <= limit);
        }
    }
}
