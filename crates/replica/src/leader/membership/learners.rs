//! Adds and removes learners.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

use conclave_proto::peer::{
    AddLearnerRequest, AddLearnerResponse, NotLeader, add_learner_response,
};
use openraft::ChangeMembers;
use openraft::raft::ChangeMembershipRequest;

use super::checks::{
    MembershipChangeError, POLL, caller_removed, from_raft_error, parse_guards, refused,
};
use crate::codec::{NODE_TEXT_BYTES_MAX, NODES_MAX};
use crate::core::Core;
use crate::leader::error::MembershipError;
use crate::network::{PeerCaller, check};
use crate::types::{Membership, PeerNode, RaftId};

/// How long one request waits for a learner to catch up. The requester may then try again.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(20);

impl Core {
    pub(crate) async fn handle_add_learner(
        self: &Arc<Self>,
        request: AddLearnerRequest,
        caller: Option<PeerCaller>,
    ) -> AddLearnerResponse {
        use add_learner_response::Result;
        let added = self.add_learner(request, caller).await;
        let conflict = matches!(added, Err(MembershipChangeError::Conflict));
        let result = match added {
            Ok(log_index) => Result::LogIndex(log_index),
            Err(MembershipChangeError::NotLeader(leader)) => {
                Result::NotLeader(NotLeader { leader })
            }
            Err(
                MembershipChangeError::Refused(reason) | MembershipChangeError::Interrupted(reason),
            ) => Result::Refused(reason),
            Err(MembershipChangeError::Conflict) => {
                Result::Refused(MembershipError::Conflict.to_string())
            }
        };
        AddLearnerResponse { result: Some(result), conflict }
    }

    async fn add_learner(
        self: &Arc<Self>,
        request: AddLearnerRequest,
        caller: Option<PeerCaller>,
    ) -> Result<u64, MembershipChangeError> {
        let (id, guards) = (request.raft_id, parse_guards(&request.guards)?);
        let Some(node) = request.node else { return refused("the learner's address is missing") };
        if id == 0 || node.name.len().max(node.peer.len()) > NODE_TEXT_BYTES_MAX {
            return refused("the learner's Raft id is 0, or its name or address is too long");
        }
        let node = PeerNode { name: node.name, peer: node.peer };
        let one_at_a_time = self.membership_lock.lock().await;
        check(caller.as_ref()).map_err(caller_removed)?;
        let known = self.leader_metrics()?.membership_config;
        let former = earlier_raft_ids(known.membership(), id, &node.name);
        match known.membership().get_node(&id) {
            Some(existing) if *existing == node => {}
            Some(existing) => {
                return refused(format!("Raft id {id} already belongs to {existing}"));
            }
            None if known.membership().nodes().any(|(it, at)| *it > id && at.name == node.name) => {
                return refused(format!("{} has joined again with a newer Raft id", node.name));
            }
            None if known.membership().nodes().count() - former.len() >= NODES_MAX => {
                return refused(format!("a domain has at most {NODES_MAX} members"));
            }
            None if !self.guards_hold(&guards) => return Err(MembershipChangeError::Conflict),
            None => {
                if !former.is_empty() {
                    tracing::info!(raft_ids = ?former, node = node.name, "removing an earlier membership before the node joins again");
                    self.change_learners(ChangeMembers::RemoveNodes(former)).await?;
                }
                self.change_learners(ChangeMembers::AddNodes(BTreeMap::from([(id, node)]))).await?;
            }
        }
        drop(one_at_a_time);
        let deadline = Instant::now() + CATCH_UP_TIMEOUT;
        while self.find_straggler(&[id]).await?.is_some() {
            if Instant::now() >= deadline {
                // `NotLeader` makes the requester retry until its own deadline.
                return Err(MembershipChangeError::NotLeader(self.own_id()));
            }
        }
        Ok(self.leader_metrics()?.membership_config.log_id().map_or(0, |id| id.index))
    }

    /// Removes all learners. A removed member may have added learners without approval, which would
    /// block new nodes. A node that is joining at the same time must be added again.
    pub(super) async fn drop_learners(&self) {
        let dropped = async {
            let (metrics, _) = self.wait_until_stable(|_| true).await?;
            let learners: BTreeSet<_> =
                metrics.membership_config.membership().non_write_voter_ids().collect();
            if learners.is_empty() {
                return Ok(());
            }
            let _one_at_a_time = self.membership_lock.lock().await;
            self.change_learners(ChangeMembers::RemoveNodes(learners)).await
        };
        if let Err(error) = dropped.await {
            tracing::warn!(?error, "cannot remove the learners after the removal of a member");
        }
    }

    /// Adds or removes learners. Refuses during a joint configuration, because openraft would then
    /// also complete the change of voters, without the records of that change.
    async fn change_learners(
        &self,
        change: ChangeMembers<RaftId, PeerNode>,
    ) -> Result<(), MembershipChangeError> {
        // `NotLeader` makes the requester retry. Waiting here for the end of the joint
        // configuration would hold `membership_lock`, which `finish_joint` needs to end it.
        let retry = || MembershipChangeError::NotLeader(self.own_id());
        while self.metrics().membership_config.get_joint_config().len() == 1 {
            let (_, preconditions) = self.wait_until_stable(|_| true).await.map_err(|_| retry())?;
            let request = ChangeMembershipRequest::new(change.clone(), true)
                .with_preconditions(preconditions.both());
            match self.raft.change_membership_with_payload(request).await.map_err(from_raft_error) {
                // The metrics lag behind the previous change.
                Err(MembershipChangeError::Conflict) => tokio::time::sleep(POLL).await,
                outcome => return outcome.map(drop),
            }
        }
        Err(retry())
    }
}

/// The earlier Raft ids under which the node `name` joined without becoming a voter. Raft ids only
/// grow. The node has emptied its data directory since, so the leader would replicate to the old
/// ids forever without a response.
fn earlier_raft_ids(known: &Membership, id: RaftId, name: &str) -> BTreeSet<RaftId> {
    let voters: BTreeSet<RaftId> = known.voter_ids().collect();
    let others = known.nodes().filter(|(other, node)| **other < id && node.name == name);
    others.map(|(other, _)| *other).filter(|other| !voters.contains(other)).collect()
}
