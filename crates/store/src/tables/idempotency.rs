//! The idempotency keys of recent mutations, with the responses for retries.
//!
//! A client that gets no response sends the request again, possibly to another node. Both attempts
//! have the same *idempotency key*, derived from the caller and the request id. `State::apply`
//! stores the key with the first commit, and answers later attempts with the stored response.
//!
//! The table has a fixed capacity, so the time span covered depends on the load. The *horizon* is
//! the commit time of the newest evicted key: all keys committed strictly later are still in the
//! table. If a request's first attempt is not later than the horizon, a missing key does not prove
//! that the request is new.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use crate::limits::MAX_IDEMPOTENCY_KEYS;
use crate::{Revision, TimeMs};

pub(crate) type IdempotencyKey = [u8; 32];

#[derive(Clone, Debug, PartialEq)]
pub(crate) struct IdempotencyTable {
    by_key: BTreeMap<IdempotencyKey, StoredResponse>,
    /// The keys in commit order, which is also the order of eviction.
    order: VecDeque<IdempotencyKey>,
    capacity: usize,
    /// The commit time of the newest evicted key. `None` before the first eviction.
    horizon: Option<TimeMs>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct StoredResponse {
    pub(crate) revision: Revision,
    /// Cluster time of the commit. Never decreases from key to key.
    pub(crate) time: TimeMs,
    pub(crate) response: Arc<[u8]>,
}

impl Default for IdempotencyTable {
    fn default() -> Self {
        IdempotencyTable::with_capacity(MAX_IDEMPOTENCY_KEYS)
    }
}

impl IdempotencyTable {
    pub(crate) fn with_capacity(capacity: usize) -> IdempotencyTable {
        IdempotencyTable {
            by_key: BTreeMap::new(),
            order: VecDeque::new(),
            capacity,
            horizon: None,
        }
    }

    pub(crate) fn get(&self, key: &IdempotencyKey) -> Option<&StoredResponse> {
        self.by_key.get(key)
    }

    pub(crate) fn len(&self) -> usize {
        self.order.len()
    }

    pub(crate) fn capacity(&self) -> usize {
        self.capacity
    }

    pub(crate) fn horizon(&self) -> Option<TimeMs> {
        self.horizon
    }

    /// Sets the horizon from a snapshot. Call before inserting the first key.
    pub(crate) fn restore_horizon(&mut self, horizon: Option<TimeMs>) {
        self.horizon = horizon;
    }

    pub(crate) fn newest(&self) -> Option<&StoredResponse> {
        self.order.back().and_then(|key| self.by_key.get(key))
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = (&IdempotencyKey, &StoredResponse)> {
        self.order.iter().filter_map(|key| self.by_key.get_key_value(key))
    }

    /// Inserts a key, which must be new. Evicts the oldest key if the table is full.
    pub(crate) fn insert(&mut self, key: IdempotencyKey, stored: StoredResponse) {
        debug_assert!(!self.by_key.contains_key(&key), "duplicate idempotency key");
        self.by_key.insert(key, stored);
        self.order.push_back(key);
        while self.order.len() > self.capacity {
            let Some(oldest) = self.order.pop_front() else { break };
            if let Some(evicted) = self.by_key.remove(&oldest) {
                self.horizon = Some(evicted.time);
            }
        }
    }

    pub(crate) fn validate(&self) {
        assert_eq!(self.by_key.len(), self.order.len());
        assert!(self.order.len() <= self.capacity);
        assert!(self.horizon.is_none() || self.order.len() == self.capacity);
        assert!(self.iter().is_sorted_by(|(_, a), (_, b)| a.revision < b.revision));
        let times = self.horizon.into_iter().chain(self.iter().map(|(_, stored)| stored.time));
        assert!(times.is_sorted());
    }
}

#[cfg(test)]
mod tests {
    use conclave_proto::audit::EncryptedEntry;
    use conclave_proto::store::command::Op;
    use conclave_proto::store::snapshot_item::Item;
    use conclave_proto::store::{Batch, Command, RegisterSession, SnapshotItem};
    use proptest::collection::vec;
    use proptest::prelude::*;

    use super::*;
    use crate::{BatchBuilder, LogIndex, RestoreError, Restorer, State, TxnBody, TxnId};

    const DOMAIN: [u8; 16] = [0xd0; 16];
    const CAPACITY: usize = 3;

    /// A full table evicts in commit order and advances the horizon.
    #[test]
    fn the_oldest_keys_are_evicted() {
        let mut keys = IdempotencyTable::with_capacity(2);
        let mut horizons = Vec::new();
        for (index, (key, time)) in (1..).zip([(9, 10), (1, 10), (5, 20), (7, 20), (6, 30)]) {
            let revision = Revision { log_index: LogIndex(index), position: 0 };
            keys.insert(
                [key; 32],
                StoredResponse { revision, time: TimeMs(time), response: [].into() },
            );
            keys.validate();
            horizons.push(keys.horizon().map(|time| time.0));
        }
        // The horizon reaches 10 while a key of time 10 remains: the guarantee covers only later
        // keys.
        assert_eq!(horizons, [None, None, Some(10), Some(10), Some(20)]);
        assert_eq!(keys.get(&[9; 32]), None);
        assert_eq!(keys.iter().map(|(key, _)| key[0]).collect::<Vec<_>>(), [7, 6]);
    }

    /// A state with a session and a tiny idempotency table.
    fn state() -> State {
        let mut state = State {
            idempotency_keys: IdempotencyTable::with_capacity(CAPACITY),
            ..State::new(DOMAIN)
        };
        let register = RegisterSession { raft_id: 1, nonce: vec![0; 16] };
        state.apply(1, &command(0, Op::RegisterSession(register))).unwrap();
        state
    }

    fn command(time_ms: u64, op: Op) -> Command {
        Command { feature_level: 1, time_ms, op: Some(op) }
    }

    /// A batch with a txn per idempotency key, all with a current decision time.
    fn batch(state: &State, time_ms: u64, keys: &[u8]) -> Batch {
        let mut batch = BatchBuilder::new();
        for (position, key) in (0..).zip(keys) {
            let audit = EncryptedEntry { key: 1, commitment: vec![1; 32], ciphertext: vec![1] };
            let now_ms = state.time().0.max(time_ms);
            let body = TxnBody {
                idempotency_key: Some([*key; 32]),
                response: vec![*key],
                ..TxnBody::new(now_ms, audit)
            };
            let sequence = state.applied().0 * 100 + position;
            batch.push(TxnId { session: 1, sequence }, &body).unwrap();
        }
        batch.finish(0, [0; 32])
    }

    fn apply(state: &mut State, time_ms: u64, keys: &[u8]) {
        let op = Op::Batch(batch(state, time_ms, keys));
        state.apply(state.applied().0 + 1, &command(time_ms, op)).unwrap();
    }

    fn items(state: &State) -> Vec<SnapshotItem> {
        let no_blob = |_: &_| Err::<Vec<u8>, _>("there are no records");
        state.snapshot_items(vec![], no_blob).collect::<Result<_, _>>().unwrap()
    }

    fn restore(items: Vec<SnapshotItem>) -> Result<State, RestoreError> {
        let mut restorer = Restorer::with_idempotency_capacity(DOMAIN, CAPACITY);
        items.into_iter().try_for_each(|item| restorer.push(item).map(drop))?;
        restorer.finish()
    }

    /// The horizon survives a snapshot. A horizon that contradicts the keys is refused.
    #[test]
    fn a_snapshot_holds_the_horizon() {
        let mut state = state();
        apply(&mut state, 10, &[1]);
        apply(&mut state, 20, &[2, 3]);
        apply(&mut state, 30, &[4]);
        assert_eq!(state.idempotency_horizon_ms(), Some(10));
        let whole = items(&state);
        let restored = restore(whole.clone()).unwrap();
        restored.validate();
        assert_eq!(restored.idempotency_horizon_ms(), Some(10));
        assert_eq!(restored.idempotency_keys, state.idempotency_keys);

        let with = |horizon: Option<u64>, times: [u64; CAPACITY]| {
            let mut items = whole.clone();
            let mut times = times.into_iter();
            for item in &mut items {
                match item.item.as_mut().unwrap() {
                    Item::Header(header) => header.idempotency_horizon_ms = horizon,
                    Item::IdempotencyKey(key) => key.time_ms = times.next().unwrap(),
                    _ => {}
                }
            }
            restore(items).map(|state| state.validate())
        };
        let wrong = Err(RestoreError::IdempotencyKey { field: "time" });
        assert_eq!(with(None, [20, 20, 30]), Ok(()));
        assert_eq!(with(Some(20), [20, 20, 30]), Ok(()));
        assert_eq!(with(Some(21), [20, 20, 30]), wrong, "later than the first key");
        assert_eq!(with(Some(10), [20, 19, 30]), wrong, "decreasing");
        assert_eq!(with(Some(10), [20, 20, 31]), wrong, "later than the state's own time");
    }

    proptest! {
        #![proptest_config(ProptestConfig { failure_persistence: None, ..ProptestConfig::default() })]

        /// The horizon is exactly the time of the newest evicted key, and a state restored midway
        /// continues like the original.
        #[test]
        fn the_horizon_is_exact(
            batches in vec((0u64..20, vec(0u8..12, 0..4)), 1..20),
            cut in 0usize..20,
        ) {
            let mut state = state();
            let mut replay = state.clone();
            let mut stored: Vec<(IdempotencyKey, TimeMs)> = Vec::new();
            for (position, (time, keys)) in batches.into_iter().enumerate() {
                if position == cut {
                    replay = restore(items(&state)).unwrap();
                }
                apply(&mut state, time, &keys);
                apply(&mut replay, time, &keys);
                for key in keys.into_iter().map(|key| [key; 32]) {
                    let known = &stored[stored.len().saturating_sub(CAPACITY)..];
                    if known.iter().all(|(known, _)| *known != key) {
                        stored.push((key, state.time()));
                    }
                }
                let (evicted, known) = stored.split_at(stored.len().saturating_sub(CAPACITY));
                let horizon = evicted.iter().map(|(_, time)| *time).max();
                prop_assert_eq!(state.idempotency_keys.horizon(), horizon);
                for (key, time) in known {
                    prop_assert_eq!(state.idempotency_keys.get(key).map(|stored| stored.time), Some(*time));
                }
                prop_assert_eq!(&replay.idempotency_keys, &state.idempotency_keys);
                prop_assert_eq!(items(&replay), items(&state));
            }
        }
    }
}
