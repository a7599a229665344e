//! The decisions of the early commit, without I/O. The replica and its model both call them.

use conclave_planted_bugs::Bug;

use crate::types::{Leader, LogId, RaftId};

/// What a leader knows at a single moment.
#[derive(Debug)]
pub struct LeaderView<'a> {
    /// The leader and its present term.
    pub leader: Leader,
    /// Each voter, with the last entry that it has synced in this term.
    pub synced: &'a [(RaftId, Option<LogId>)],
    /// Whether no change of the voters is under way.
    pub is_membership_stable: bool,
    /// The last entry that the leader has committed.
    pub committed: Option<LogId>,
}

/// A leader's statement that an entry lacks only the recipient's disk for a majority.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Notice {
    /// The term in which the leader has counted the copies. A leader of version 0.5 sends 0.
    pub term: u64,
    /// The last such entry.
    pub durable_elsewhere: LogId,
}

/// The notice for `follower`, if the follower can complete a majority for an uncommitted entry.
///
/// The entry must be of the leader's present term. A later leader may replace an older entry,
/// although a majority has it (Raft paper, figure 8).
#[inline] // so that the model optimizes it
pub fn durable_elsewhere(view: &LeaderView<'_>, follower: RaftId) -> Option<Notice> {
    let others = view.synced.iter().filter(|(id, _)| *id != follower).map(|(_, last)| *last);
    let is_voter = others.clone().count() < view.synced.len();
    if !view.is_membership_stable || !is_voter {
        return None;
    }
    let copies_of = |entry: &Option<LogId>| others.clone().filter(|last| last >= entry).count();
    let last = others.clone().filter(|last| copies_of(last) >= view.synced.len() / 2).max()??;
    let is_of_this_term = last.leader_id == view.leader || Bug::EarlierTermNamed.is_active();
    let notice = Notice { term: last.leader_id.term, durable_elsewhere: last };
    (is_of_this_term && Some(last) > view.committed).then_some(notice)
}

impl Notice {
    /// Whether a follower of `leader` may act on the notice. The same node may lead a later term by
    /// now, and count the copies that it has made in that term.
    pub fn is_from(&self, leader: Leader) -> bool {
        self.term == leader.term || Bug::NoticeTermIgnored.is_active()
    }

    /// Whether a follower of `leader` may commit `entry`, once it has synced the entry and committed
    /// all earlier ones. `has_only_uses` says that the entry changes neither a record nor the members.
    pub fn may_commit(&self, leader: Leader, entry: LogId, has_only_uses: bool) -> bool {
        let is_of_this_term = entry.leader_id == leader || Bug::EarlierTermCounted.is_active();
        self.is_from(leader)
            && is_of_this_term
            && entry.leader_id == self.durable_elsewhere.leader_id
            && entry.index <= self.durable_elsewhere.index
            && (has_only_uses || Bug::WriteCommittedEarly.is_active())
    }
}
