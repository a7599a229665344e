//! The state of the model: Raft's logs, votes and leaders.

use conclave_replica::DiskPosition;
use conclave_replica::types::{Leader, LogId, Vote};

use super::Bounds;

pub(super) const NODES: usize = 5;
pub(super) const TERMS_MAX: usize = 3;

#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Kind {
    /// The first entry of a leader.
    Blank,
    Use,
    Write,
    /// A majority needs both the first voters and the next ones.
    Joint,
    /// Ends the joint configuration with the next voters.
    Final,
    /// Ends it with the first voters.
    Revert,
}

#[derive(Clone, Copy)]
pub(super) struct Entry {
    pub(super) term: u8,
    pub(super) kind: Kind,
}

/// Up to eight entries, each a byte with its term and its kind. The lowest byte has the index 1.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) struct Log(u64);

impl Log {
    pub(super) fn len(&self) -> u8 {
        8 - (self.0.leading_zeros() / 8) as u8
    }

    pub(super) fn get(&self, index: u8) -> Option<Entry> {
        use Kind::{Blank, Final, Joint, Revert, Use, Write};
        let byte = *self.0.to_le_bytes().get(usize::from(index.checked_sub(1)?))?;
        let kind = [Blank, Use, Write, Joint, Final, Revert][usize::from(byte & 15)];
        (byte != 0).then_some(Entry { term: byte >> 4, kind })
    }

    pub(super) fn push(&mut self, Entry { term, kind }: Entry) {
        self.0 |= u64::from(term << 4 | kind as u8) << (8 * self.len());
    }

    pub(super) fn up_to(self, index: u8) -> Self {
        Self(self.0 & !u64::MAX.unbounded_shl(8 * u32::from(index)))
    }

    /// The number of entries that both logs begin with.
    pub(super) fn common_len(&self, other: &Self) -> u8 {
        self.len().min(((self.0 ^ other.0).trailing_zeros() / 8) as u8)
    }

    pub(super) fn is_as_recent_as(&self, other: &Self) -> bool {
        let end = |log: &Self| (log.get(log.len()).map(|entry| entry.term), log.len());
        end(self) >= end(other)
    }

    /// The index and the kind of the last entry that changes the members.
    pub(super) fn last_change(&self) -> Option<(u8, Kind)> {
        let mut kinds = (1..=self.len()).filter_map(|index| Some((index, self.get(index)?.kind)));
        kinds.rfind(|(_, kind)| matches!(kind, Kind::Joint | Kind::Final | Kind::Revert))
    }

    /// The two sets of voters of which a quorum needs a majority. They differ only in a change.
    pub(super) fn voters(&self, bounds: &Bounds) -> [u8; 2] {
        let next = bounds.next_voters.unwrap_or(bounds.voters);
        match self.last_change() {
            Some((_, Kind::Joint)) => [bounds.voters, next],
            Some((_, Kind::Final)) => [next; 2],
            _ => [bounds.voters; 2],
        }
    }

    pub(super) fn is_quorum(&self, nodes: u8, bounds: &Bounds) -> bool {
        let is_majority = |voters: &u8| 2 * (nodes & voters).count_ones() > voters.count_ones();
        self.voters(bounds).iter().all(is_majority)
    }
}

#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) struct Node {
    /// The term of its durable vote.
    pub(super) vote: u8,
    pub(super) log: Log,
    /// The number of entries at the end of the log that are not durable.
    pub(super) unsynced: u8,
    /// For each term: the last index that the leader knows this node to have synced.
    pub(super) matched: [u8; TERMS_MAX + 1],
    /// For each term: the index in the leader's last notice, which may arrive at any time.
    pub(super) notices: [u8; TERMS_MAX + 1],
    /// The terms that it has won, as bits.
    pub(super) won: u8,
    /// The highest term and index that it has reported, for the detection of a rollback.
    pub(super) reported: (u8, u8),
    /// The last index up to which it has committed uses early, and nothing else.
    pub(super) answered_uses: u8,
    /// Whether it has found its disk rolled back.
    pub(super) is_stopped: bool,
}

impl Node {
    pub(super) fn durable_log(&self) -> Log {
        self.log.up_to(self.log.len() - self.unsynced)
    }
}

/// The leader of one term. Its messages outlast its leadership.
#[derive(Clone, Copy, Default, PartialEq, Hash)]
pub(super) struct Term {
    pub(super) is_leading: bool,
    pub(super) log: Log,
    pub(super) committed: u8,
}

#[derive(Clone, Copy, Default, PartialEq, Hash)]
pub(super) struct State {
    pub(super) nodes: [Node; NODES],
    /// By number; 0 is unused.
    pub(super) terms: [Term; TERMS_MAX + 1],
    pub(super) last_term: u8,
    pub(super) requests: u8,
    pub(super) has_rolled_back: bool,
    /// The longest log that a leader has committed.
    pub(super) committed: Log,
    /// The longest log that a follower has committed early.
    pub(super) committed_early: Log,
    /// Whether two nodes have committed different entries at the same index.
    pub(super) has_diverged: bool,
}

impl State {
    /// The nodes that meet `condition`, as bits.
    pub(super) fn those(&self, condition: impl Fn(&Node) -> bool) -> u8 {
        (0..NODES).filter(|node| condition(&self.nodes[*node])).map(|node| 1 << node).sum()
    }

    pub(super) fn leader_of(&self, term: u8) -> usize {
        self.those(|node| node.won & 1 << term != 0).trailing_zeros() as usize
    }

    pub(super) fn leader_id(&self, term: u8) -> Leader {
        Leader { term: term.into(), node_id: self.leader_of(term) as u64 }
    }

    pub(super) fn log_id(&self, log: &Log, index: u8) -> Option<LogId> {
        Some(LogId::new(self.leader_id(log.get(index)?.term), index.into()))
    }

    /// The position of a disk that has voted in `term`, and has `log` up to `index`.
    pub(super) fn position(&self, term: u8, log: &Log, index: u8) -> DiskPosition {
        let vote = Vote { leader_id: self.leader_id(term), committed: true };
        DiskPosition::of(Some(vote), self.log_id(log, index))
    }
}

pub(super) fn members(set: u8) -> impl Iterator<Item = usize> {
    (0..NODES).filter(move |node| set & 1 << node != 0)
}
