//! The latencies and queue lengths of a replica, for the server's metrics.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::Replica;
use crate::histogram::Histogram;

impl Replica {
    /// The time from proposing a txn on this node to the outcome.
    pub fn commit_times(&self) -> &Histogram {
        &self.proposer.commit_times
    }

    /// The durations of the durable writes to the Raft log.
    pub fn fsync_times(&self) -> &Histogram {
        &self.core.log_backlog.write_times
    }

    /// The round trips of AppendEntries to each peer, while this node was the leader. A request with
    /// entries includes the peer's fsync.
    pub fn round_trip_times(&self) -> BTreeMap<String, Arc<Histogram>> {
        self.core.peers.round_trips()
    }

    /// The number of this node's txns without an outcome, at most [`QUEUE_MAX`](crate::QUEUE_MAX).
    pub fn proposal_queue_len(&self) -> usize {
        self.proposer.queue_len()
    }

    /// The size of the log entries that wait for the disk.
    pub fn log_queue_bytes(&self) -> usize {
        self.core.log_backlog.bytes()
    }
}
