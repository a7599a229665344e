//! Serializes the state as a stream of items. All replicas produce identical bytes. The replica
//! frames and stores the items, and [`crate::restore`] reads them back.
//!
//! The order is:
//!
//! 1. The header.
//! 2. The records by id, each with its *blob* (content), parent and last use.
//! 3. The digests of the *child sets* (all records of a kind under a parent).
//! 4. The counters of limits on uses, by id.
//! 5. The client sessions by id, with the outcomes of their recent transactions. A session with
//!    many outcomes spans consecutive items, which repeat the session id, Raft id, nonce and
//!    *floor* (the highest sequence number whose outcome was evicted).
//! 6. The idempotency keys in commit order.
//! 7. The trailer, which counts the preceding items.

use conclave_proto::store as proto;
use conclave_proto::store::SnapshotItem;
use conclave_proto::store::snapshot_item::Item;

use crate::limits::OUTCOMES_PER_ITEM;
use crate::tables::idempotency::{IdempotencyKey, StoredResponse};
use crate::tables::sessions::Session;
use crate::{BlobDigest, LastUse, RecordId, State, TxnId};

/// The version of the snapshot format.
pub const FORMAT: u32 = 1;

impl State {
    /// Returns the items of a snapshot. `raft` is copied into the header. `blobs` must return a
    /// record's blob as of this state; the result is checked against the record's digest.
    pub fn snapshot_items<'a, E: 'a>(
        &'a self,
        raft: Vec<u8>,
        mut blobs: impl FnMut(&RecordId) -> Result<Vec<u8>, E> + 'a,
    ) -> impl Iterator<Item = Result<SnapshotItem, SnapshotError<E>>> + 'a {
        let header = std::iter::once_with(move || Item::Header(self.snapshot_header(raft)));
        let records = self.records.iter().map(move |(id, digest)| {
            let blob = blobs(id).map_err(|source| SnapshotError::Blob { record: *id, source })?;
            if BlobDigest::of(&blob) != *digest {
                return Err(SnapshotError::Damaged { record: *id });
            }
            let parent = self.parent(id).map(|parent| parent.to_bytes().to_vec());
            Ok(Item::Record(proto::SnapshotRecord {
                id: id.to_bytes().to_vec(),
                blob,
                parent: parent.unwrap_or_default(),
                last_use: self.last_use(id).map(last_use_to_proto),
            }))
        });
        let sets = self.records.child_sets().summaries().map(|(set, summary)| {
            let (set, chain) = (Some(set.to_proto()), summary.digest.0.to_vec());
            Item::ChildSet(proto::SnapshotChildSet { child_set: set, chain })
        });
        let sessions = self.sessions.iter().flat_map(|(id, session)| session_items(id, session));
        let keys = self.idempotency_keys.iter().map(|(key, stored)| idempotency_item(key, stored));
        let counters = self.records.counters.iter().map(|(id, it)| Item::Counter(it.to_proto(id)));
        let rest = sets.chain(counters).chain(sessions).chain(keys);
        let items = header.map(Ok).chain(records).chain(rest.map(Ok));
        // The final `None` becomes the trailer, which needs the count of the preceding items.
        let mut count = 0;
        items.map(Some).chain(std::iter::once(None)).map(move |item| {
            let item = match item {
                Some(item) => item?,
                None => Item::Trailer(proto::SnapshotTrailer { items: count }),
            };
            count += 1;
            Ok(SnapshotItem { item: Some(item) })
        })
    }

    fn snapshot_header(&self, raft: Vec<u8>) -> proto::SnapshotHeader {
        proto::SnapshotHeader {
            format: FORMAT,
            domain_id: self.domain_id.to_vec(),
            applied_index: self.applied.0,
            last_change_index: self.last_change.0,
            feature_level: self.feature_level,
            time_ms: self.time.0,
            audit_size: self.head.size,
            audit_hash: self.head.hash.to_vec(),
            audit_frontier: self.head.frontier().iter().map(|node| node.to_vec()).collect(),
            state_digest: self.records.digest().to_vec(),
            records: self.records.len() as u64,
            sessions: self.sessions.len() as u64,
            idempotency_keys: self.idempotency_keys.len() as u64,
            raft,
            segment: self.segment.number,
            segment_first: self.segment.first,
            segment_bytes: self.segment.bytes,
            idempotency_horizon_ms: self.idempotency_horizon_ms(),
            child_sets: self.records.child_sets().len() as u64,
        }
    }
}

fn last_use_to_proto(last: LastUse) -> proto::LastUse {
    let LastUse { time, operation, audit_index } = last;
    proto::LastUse { time_ms: time.0, operation, audit_index }
}

fn session_items(id: u64, session: &Session) -> impl Iterator<Item = Item> + '_ {
    let items = session.recent.len().div_ceil(OUTCOMES_PER_ITEM).max(1);
    let mut remaining = session.recent.iter();
    (0..items).map(move |_| {
        let (mut fingerprints, mut outcomes) = (Vec::new(), Vec::new());
        for (sequence, (fingerprint, outcome)) in remaining.by_ref().take(OUTCOMES_PER_ITEM) {
            fingerprints.extend_from_slice(fingerprint);
            outcomes.push(outcome.to_proto(TxnId { session: id, sequence }));
        }
        Item::Session(proto::SnapshotSession {
            session: id,
            raft_id: session.raft_id,
            nonce: session.nonce.to_vec(),
            outcomes,
            floor: session.recent.floor(),
            fingerprints,
        })
    })
}

fn idempotency_item(key: &IdempotencyKey, stored: &StoredResponse) -> Item {
    Item::IdempotencyKey(proto::SnapshotIdempotencyKey {
        idempotency_key: key.to_vec(),
        revision: Some(stored.revision.into()),
        response: stored.response.to_vec(),
        time_ms: stored.time.0,
    })
}

/// An error from creating a snapshot. The local disk is at fault.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[expect(missing_docs, reason = "the messages explain the variants and fields")]
pub enum SnapshotError<E> {
    #[error("the blob of record {record} could not be read for a snapshot")]
    Blob { record: RecordId, source: E },
    /// The blob does not match the record's digest.
    #[error(
        "the blob of record {record} is damaged on this node's disk; restart the node, which rebuilds its cache"
    )]
    Damaged { record: RecordId },
}
