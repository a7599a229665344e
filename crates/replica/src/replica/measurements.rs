//! The latencies and queue lengths of a replica, for the server's metrics.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use super::Replica;
use crate::histogram::Histogram;
use crate::types::{LogId, RaftId};

/// The leader's view of another member.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FollowerProgress {
    /// The member's Raft id.
    pub raft_id: RaftId,
    /// The member's name.
    pub name: String,
    /// The age of the oldest entry that the member has not acknowledged.
    pub lag: Duration,
    /// The fastest recent heartbeat. `None` if the member does not answer.
    pub round_trip: Option<Duration>,
    /// Whether the member has recently answered any request.
    pub is_responsive: bool,
}

impl Replica {
    /// The round trip that forwarding adds to a request. `None` on the leader, and for some seconds
    /// after an election.
    pub fn round_trip_to_leader(&self) -> Option<Duration> {
        let is_follower = self.core.leader_id() != self.core.own_id();
        self.core.leader_monitor.shortest_round_trip().filter(|_| is_follower)
    }

    /// The progress of all other members. Empty unless this node leads.
    pub fn followers(&self) -> Vec<FollowerProgress> {
        let (core, metrics) = (&self.core, self.core.metrics());
        let replication =
            metrics.replication.as_ref().filter(|_| core.readiness.is_participating());
        let mut followers = Vec::new();
        for (id, matched) in replication.into_iter().flatten() {
            let node = metrics.membership_config.membership().get_node(id);
            let Some(node) = node.filter(|_| *id != core.own_id()) else { continue };
            followers.push(FollowerProgress {
                raft_id: *id,
                name: node.name.clone(),
                lag: core.log_tail.lag_behind(*matched),
                round_trip: core.peers.round_trips_to(node).shortest(Instant::now()),
                is_responsive: core.clock.has_fresh_sample(*id, Instant::now()),
            });
        }
        followers
    }

    /// The last entry in the log, which may be uncommitted.
    pub fn last_log_id(&self) -> Option<LogId> {
        self.core.log_tail.last_log_id()
    }

    /// The time from proposing a txn on this node to the outcome.
    pub fn commit_times(&self) -> &Histogram {
        &self.proposer.commit_times
    }

    /// The times for which applying entries has kept all decisions waiting.
    pub fn apply_times(&self) -> &Histogram {
        &self.core.applied.round_times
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
