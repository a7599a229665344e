//! A monotonic measure of the progress of a node's disk.
//!
//! The vote and the log are one stream on the disk. A vote is durable before the entries of its
//! leader, and under one leader the log only grows. So the pair (vote, last entry of the vote's
//! leader) never decreases, even if openraft truncates the log. A lower position proves a rollback:
//! an older image, a lost tail, or a device that lied about its writes.

use conclave_proto::raft as proto;
use parking_lot::Mutex;

use crate::types::{LogId, Vote};

/// The durable vote and log end of one node, in a total order.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct DiskPosition {
    term: u64,
    leader: u64,
    /// Whether a quorum has granted the vote, so that `leader` has won the term.
    is_committed: bool,
    /// The index of the last log entry, if the vote's leader created the entry. Otherwise 0,
    /// because the leader may still truncate the entries of earlier leaders.
    index: u64,
}

impl DiskPosition {
    /// The position of a durable vote and log end.
    pub fn of(vote: Option<Vote>, last: Option<LogId>) -> Self {
        let Some(vote) = vote else { return Self::default() };
        let last = last.filter(|last| last.leader_id == vote.leader_id);
        Self {
            term: vote.leader_id.term,
            leader: vote.leader_id.node_id,
            is_committed: vote.committed,
            index: last.map_or(0, |last| last.index),
        }
    }

    /// The wire form, together with the run id of the disk's node.
    pub(crate) fn to_proto(self, boot_id: u64) -> proto::DiskPosition {
        let Self { term, leader, is_committed, index } = self;
        proto::DiskPosition { term, leader, committed: is_committed, index, boot_id }
    }

    /// All values are valid.
    pub(crate) fn from_proto(position: &proto::DiskPosition) -> Self {
        Self {
            term: position.term,
            leader: position.leader,
            is_committed: position.committed,
            index: position.index,
        }
    }
}

impl std::fmt::Display for DiskPosition {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "term {} of leader {}, entry {}", self.term, self.leader, self.index)
    }
}

/// The current position of this node's disk. The log writer updates the position, and Raft messages
/// carry it to the peers.
#[derive(Debug, Default)]
pub struct DurablePosition(Mutex<DiskPosition>);

impl DurablePosition {
    /// The position after the last fsync.
    pub fn get(&self) -> DiskPosition {
        *self.0.lock()
    }

    /// Records a vote and a log end after their fsync.
    pub(crate) fn set(&self, vote: Option<Vote>, last: Option<LogId>) {
        *self.0.lock() = DiskPosition::of(vote, last);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::types::Leader;

    fn position(vote: (u64, u64, bool), last: Option<(u64, u64, u64)>) -> DiskPosition {
        let vote = Vote { leader_id: Leader { term: vote.0, node_id: vote.1 }, committed: vote.2 };
        let last = last.map(|(term, node_id, index)| LogId::new(Leader { term, node_id }, index));
        DiskPosition::of(Some(vote), last)
    }

    #[test]
    fn the_position_never_decreases() {
        let history = [
            DiskPosition::of(None, None),
            position((1, 2, false), None),
            position((1, 2, true), None),
            position((1, 2, true), Some((1, 2, 1))),
            position((1, 2, true), Some((1, 2, 100))),
            // Another node wins an election, truncates the log, and appends a new entry.
            position((2, 1, false), Some((1, 2, 100))),
            position((2, 1, true), Some((1, 2, 100))),
            position((2, 1, true), Some((1, 2, 85))),
            position((2, 1, true), Some((2, 1, 86))),
        ];
        assert!(history.windows(2).all(|two| two[0] <= two[1]));
        assert!(history[4] < history[8] && history[3] < history[4]);
        // A truncation alone does not change the position.
        assert_eq!(history[6], history[7]);
    }
}
