//! The counters behind limits on the use of keys.
//!
//! A counter has an opaque id, so the state machine counts without decrypting anything. The
//! counters of one key, or of one role and one holder, form a *group*.

use std::ops::Bound;

use super::merkle::{BUCKETS_PER_KIND, Leaf, MerkleMap, Prefix};
use crate::counter::{CountedUse, CounterId, UseCounter};
use crate::{RecordId, TimeMs};

/// The expiry visits one bucket in this time, and so all counters in 68 minutes.
const EXPIRY_MS_PER_BUCKET: u64 = 1_000;
/// Bounds the work of one command after a pause. An idle cluster has a command each minute.
const EXPIRY_BUCKETS_MAX: u64 = 128;

#[derive(Clone, Debug, Default)]
pub(crate) struct Counters(MerkleMap<UseCounter>);

impl Counters {
    pub(crate) fn len(&self) -> usize {
        self.0.len()
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = (&CounterId, &UseCounter)> {
        self.0.iter()
    }

    pub(crate) fn uses(&self, id: &CounterId, decided_ms: u64) -> u32 {
        self.0.get(id).map_or(0, |counter| counter.uses(decided_ms))
    }

    /// Counts a use, and drops the counters of the limits that the group no longer has.
    pub(crate) fn count(&mut self, counted: &CountedUse, decided_ms: u64) {
        let group = counted.group;
        let present = self.0.keys_from(Bound::Included(CounterId { group, limit: 0 }));
        let former = present.take_while(|id| id.group == group).filter(|id| {
            !counted.matched.contains(&id.limit) && !counted.unmatched.contains(&id.limit)
        });
        for id in Vec::from_iter(former) {
            self.0.remove(&id);
        }
        for &limit in &counted.matched {
            let id = CounterId { group, limit };
            let mut counter = self.0.get(&id).unwrap_or_default();
            counter.add(decided_ms);
            self.0.insert(id, counter);
        }
    }

    /// Drops idle counters while the cluster time advances. The time chooses the buckets, so a
    /// replica that starts from a snapshot needs no cursor.
    pub(crate) fn expire(&mut self, before: TimeMs, now: TimeMs) {
        if self.len() == 0 {
            return;
        }
        let turns = before.0 / EXPIRY_MS_PER_BUCKET..now.0 / EXPIRY_MS_PER_BUCKET;
        for turn in turns.take(EXPIRY_BUCKETS_MAX as usize) {
            let bucket = self.0.bucket_numbered((turn % BUCKETS_PER_KIND) as u32);
            let idle = bucket.filter(|(_, counter)| counter.is_idle(now)).map(|(id, _)| *id);
            for id in Vec::from_iter(idle) {
                self.0.remove(&id);
            }
        }
    }

    pub(crate) fn restore(&mut self, id: CounterId, counter: UseCounter) {
        self.0.insert(id, counter);
    }

    pub(crate) fn root(&self) -> [u8; 32] {
        self.0.root()
    }

    pub(crate) fn validate(&self) {
        self.0.validate();
    }
}

impl Leaf for UseCounter {
    type Key = CounterId;
    const BUCKET_TAG: &str = "conclave/store/counters-bucket/v1";
    const ROOT_TAG: &str = "conclave/store/counters/v1";

    /// No record has the kind 0.
    fn prefix(key: &CounterId) -> Prefix {
        let mut prefix = [0; RecordId::LEN];
        prefix[1..].copy_from_slice(&key.group);
        prefix
    }

    fn encode(&self, key: &CounterId, bytes: &mut Vec<u8>) {
        bytes.extend_from_slice(&key.limit.to_be_bytes());
        bytes.extend_from_slice(&self.newest_step.to_be_bytes());
        bytes.extend(self.counts.iter().flat_map(|count| count.to_be_bytes()));
    }
}
