//! Helpers for both ways to start an election: after the election timeout (`timer`), and after the
//! death of the leader's process (`watch_leader`).

use std::sync::atomic::Ordering;
use std::time::Duration;

use conclave_crypto::{Entropy, SystemEntropy};
use openraft::async_runtime::WatchReceiver;
use openraft::raft::TransferLeaderRequest;

use crate::core::Core;
use crate::types::{Membership, RaftId, Vote};

/// The current vote, and this node's role.
pub(super) struct ElectionState {
    pub(super) vote: Vote,
    pub(super) is_leader: bool,
    pub(super) candidacy: Candidacy,
}

/// Whether and when a node may start an election.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Candidacy {
    Never,
    AfterTimeout,
    /// No other node can lead.
    AtOnce,
}

impl Candidacy {
    /// Both configurations count. A node with its own uncommitted removal may have the longest log,
    /// while the others need its vote. And the last voter must let the old leader commit the change.
    fn of(id: RaftId, newest: &Membership, committed: &Membership) -> Self {
        let voters = || newest.voter_ids().chain(committed.voter_ids());
        if !voters().any(|voter| voter == id) {
            Self::Never
        } else if voters().all(|voter| voter == id) {
            Self::AtOnce
        } else {
            Self::AfterTimeout
        }
    }
}

impl Core {
    pub(super) fn election_state(&self) -> ElectionState {
        let metrics = self.raft.server_metrics();
        let metrics = metrics.borrow_watched();
        let newest = metrics.membership_config.membership();
        let committed = metrics.committed_membership_config.membership();
        ElectionState {
            vote: metrics.vote,
            is_leader: metrics.state.is_leader(),
            candidacy: Candidacy::of(self.own_id(), newest, committed),
        }
    }

    /// An additional delay before an election, so that a better candidate goes first. Applies if
    /// the server wants other nodes to lead, or if this node has not passed its startup checks.
    ///
    /// There is no delay before the first heartbeat, because nodes that start together are all in
    /// the same state. There is also no delay without a quorum, because this node may be the only
    /// node that reaches a majority.
    pub(super) fn yield_delay(&self) -> Duration {
        let should_yield =
            self.yield_leadership.load(Ordering::Relaxed) || !self.readiness.is_ready();
        match should_yield && self.leader_monitor.has_seen_leader() && self.quorum.has_quorum() {
            true => Duration::from_millis(2 * self.config.election_max_ms),
            false => Duration::ZERO,
        }
    }
}

/// Ends the lease of the leader of `vote`. While the lease lasts, openraft on this node refuses to
/// vote for other candidates. openraft ends the lease on a leadership transfer, so this function
/// passes a transfer request from the leader to the same leader.
pub(super) async fn release_leader_lease(core: &Core, vote: Vote) -> Result<(), ()> {
    let released = TransferLeaderRequest::new(vote, vote.leader_id.node_id, None);
    core.raft.handle_transfer_leader(released).await.map(drop).map_err(drop)
}

/// A random number from 0 to 1.
pub(super) fn jitter() -> f64 {
    let mut bytes = [0; 4];
    SystemEntropy.fill(&mut bytes);
    f64::from(u32::from_le_bytes(bytes)) / f64::from(u32::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn membership(configs: &[&[RaftId]]) -> Membership {
        let configs = configs.iter().map(|voters| voters.iter().copied().collect()).collect();
        Membership::new_with_defaults(configs, [])
    }

    #[test]
    fn a_removal_changes_the_candidates_only_once_it_is_committed() {
        let (joint, last) = (membership(&[&[1, 2], &[2]]), membership(&[&[2]]));
        assert_eq!(Candidacy::of(1, &last, &joint), Candidacy::AfterTimeout);
        assert_eq!(Candidacy::of(2, &last, &joint), Candidacy::AfterTimeout);
        assert_eq!(Candidacy::of(1, &last, &last), Candidacy::Never);
        assert_eq!(Candidacy::of(2, &last, &last), Candidacy::AtOnce);
    }
}
