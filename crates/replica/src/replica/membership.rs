//! The methods of [`Replica`] that change the members or the leader.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use conclave_proto::peer::{
    AddLearnerRequest, ChangeMembersRequest, add_learner_response, change_members_response,
};
use conclave_proto::raft::Node;
use conclave_proto::store::{Guard, MemberChange};
use conclave_store::{GuardDigest, RecordId};
use futures::FutureExt;
use futures::future::BoxFuture;
use openraft::errors::RaftError;
use tonic::Code;

use super::{RETRY_AFTER, Replica, remaining};
use crate::leader::{LeaderCallError, MembershipError};
use crate::types::{PeerNode, RaftId};

impl Replica {
    /// Forms the Raft group. Every initial member may make the call with the same `members`, and
    /// the group is formed once.
    pub fn initialize(
        &self,
        members: BTreeMap<RaftId, PeerNode>,
    ) -> BoxFuture<'_, Result<(), MembershipError>> {
        async move {
            match self.core.raft.initialize(members).await {
                Ok(()) => Ok(()),
                Err(RaftError::Fatal(_)) => Err(MembershipError::Unavailable),
                Err(error) => Err(MembershipError::Refused(error.to_string())),
            }
        }
        .boxed()
    }

    /// Adds a learner, and waits until the learner has caught up, including the audit log.
    ///
    /// If the node is no learner yet and a record differs from `guards`, the result is `Conflict`.
    /// So a delayed request cannot bring back a node that was removed meanwhile.
    pub fn add_learner(
        &self,
        raft_id: RaftId,
        node: PeerNode,
        guards: &BTreeMap<RecordId, Option<GuardDigest>>,
        deadline: Instant,
    ) -> BoxFuture<'_, Result<u64, MembershipError>> {
        let guards = guards_to_proto(guards);
        async move {
            use add_learner_response::Result;
            loop {
                let node = Node { name: node.name.clone(), peer: node.peer.clone() };
                let request =
                    AddLearnerRequest { raft_id, node: Some(node), guards: guards.clone() };
                match self.core.call_leader(request, remaining(deadline)?).await {
                    Ok(response) => match response.result {
                        Some(Result::LogIndex(index)) => return Ok(index),
                        Some(Result::Refused(_)) if response.conflict => {
                            return Err(MembershipError::Conflict);
                        }
                        Some(Result::Refused(reason)) => {
                            return Err(MembershipError::Refused(reason));
                        }
                        Some(Result::NotLeader(_)) | None => {}
                    },
                    Err(LeaderCallError::Stopped) => return Err(MembershipError::Unavailable),
                    Err(error) => tracing::debug!(%error, "no learner added yet"),
                }
                self.core.pause_before_retry(RETRY_AFTER).await;
            }
        }
        .boxed()
    }

    /// Changes the voters, and writes the records of `change` in Raft's own membership entry.
    /// Returns the index of the entry with the records.
    ///
    /// `guards` has the records on which the caller based the change, each with its expected digest
    /// (`None`: the record must not exist). If a record differs, the result is `Conflict`.
    ///
    /// The request is not repeated if the leader fails midway. [`Replica::status`] then shows
    /// whether the change took effect.
    pub fn change_members<'a>(
        &'a self,
        voters: &'a [RaftId],
        change: MemberChange,
        guards: &'a BTreeMap<RecordId, Option<GuardDigest>>,
        deadline: Instant,
    ) -> BoxFuture<'a, Result<u64, MembershipError>> {
        async move {
            use change_members_response::Result;
            let voters: BTreeSet<RaftId> = voters.iter().copied().collect();
            let guards = guards_to_proto(guards);
            loop {
                let request = ChangeMembersRequest {
                    voters: voters.iter().copied().collect(),
                    change: Some(change.clone()),
                    guards: guards.clone(),
                    sent_ms: self.now_ms().unwrap_or_else(|| self.own_clock_ms()),
                };
                match self.core.call_leader(request, remaining(deadline)?).await {
                    Ok(response) => match response.result {
                        Some(Result::LogIndex(index)) => return Ok(index),
                        Some(Result::Refused(_)) if response.conflict => {
                            return Err(MembershipError::Conflict);
                        }
                        Some(Result::Refused(reason)) => {
                            return Err(MembershipError::Refused(reason));
                        }
                        Some(Result::OutcomeUnknown(reason)) => {
                            return Err(MembershipError::OutcomeUnknown(reason));
                        }
                        Some(Result::NotLeader(_)) | None => {}
                    },
                    Err(LeaderCallError::NoLeader) => {}
                    // The leader's server refused the call before the handler ran, for example
                    // because this node's proof of the root key is not accepted yet. So a retry is
                    // safe.
                    Err(LeaderCallError::Failed(status))
                        if status.code() == Code::PermissionDenied => {}
                    Err(LeaderCallError::Stopped) => return Err(MembershipError::Unavailable),
                    Err(error) => return Err(MembershipError::OutcomeUnknown(error.to_string())),
                }
                self.core.pause_before_retry(RETRY_AFTER).await;
            }
        }
        .boxed()
    }

    /// Transfers the leadership from this node to the voter `to`, and waits until another node
    /// leads.
    pub fn transfer_leader(&self, to: RaftId) -> BoxFuture<'_, Result<(), MembershipError>> {
        async move {
            let metrics = self.core.metrics();
            if !metrics.state.is_leader() {
                return Err(MembershipError::NotLeader(metrics.current_leader));
            }
            if to == self.core.own_id() {
                return Ok(());
            }
            if !metrics.membership_config.voter_ids().any(|id| id == to) {
                return Err(MembershipError::Refused(format!("Raft id {to} is not a voter")));
            }
            let trigger = self.core.raft.trigger();
            trigger.transfer_leader(to).await.map_err(|_| MembershipError::Unavailable)?;
            let timeout = Duration::from_millis(2 * self.core.config.election_max_ms);
            let wait = self.core.raft.wait(Some(timeout));
            let own = self.core.own_id();
            let gone = |metrics: &crate::core::RaftMetrics| {
                metrics.current_leader.is_some_and(|leader| leader != own)
            };
            wait.metrics(gone, "leadership moves").await.map(drop).map_err(|_| {
                MembershipError::Refused(format!("Raft id {to} did not take over in time"))
            })
        }
        .boxed()
    }
}

fn guards_to_proto(guards: &BTreeMap<RecordId, Option<GuardDigest>>) -> Vec<Guard> {
    let guard = |(record, digest): (&RecordId, &Option<GuardDigest>)| Guard {
        record: record.to_bytes().to_vec(),
        digest: digest.map(|digest| digest.0.to_vec()).unwrap_or_default(),
        condition: None,
    };
    guards.iter().map(guard).collect()
}
