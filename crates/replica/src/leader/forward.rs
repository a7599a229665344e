//! Sends a request to the current leader. The request is the same peer message for a local and for
//! a remote leader.

use std::future::Future;
use std::sync::Arc;
use std::time::Duration;

use conclave_proto::peer::{
    AddLearnerRequest, AddLearnerResponse, ChangeMembersRequest, ChangeMembersResponse,
    ProposeRequest, ProposeResponse, ReadIndexRequest, ReadIndexResponse,
};
use openraft::async_runtime::WatchReceiver;
use openraft::metrics::RaftServerMetrics;
use tonic::{Response, Status};

use crate::core::Core;
use crate::network::PeerClient;
use crate::types::{RaftId, Types};

/// A request that only the leader can handle.
pub(crate) trait AskLeader: Send + 'static {
    type Answer: Send;

    /// Handles the request on this node, which believes that it leads.
    fn here(self, core: &Arc<Core>) -> impl Future<Output = Self::Answer> + Send;

    /// Sends the request to the leader on another node.
    fn there(
        self,
        client: PeerClient,
    ) -> impl Future<Output = Result<Response<Self::Answer>, Status>> + Send;
}

impl AskLeader for ProposeRequest {
    type Answer = ProposeResponse;

    async fn here(self, core: &Arc<Core>) -> Self::Answer {
        core.answer_propose(self, None).await
    }

    async fn there(self, mut client: PeerClient) -> Result<Response<Self::Answer>, Status> {
        client.propose(self).await
    }
}

impl AskLeader for ReadIndexRequest {
    type Answer = ReadIndexResponse;

    async fn here(self, core: &Arc<Core>) -> Self::Answer {
        core.answer_read_index(self, None).await
    }

    async fn there(self, mut client: PeerClient) -> Result<Response<Self::Answer>, Status> {
        client.read_index(self).await
    }
}

impl AskLeader for AddLearnerRequest {
    type Answer = AddLearnerResponse;

    async fn here(self, core: &Arc<Core>) -> Self::Answer {
        core.answer_add_learner(self, None).await
    }

    async fn there(self, mut client: PeerClient) -> Result<Response<Self::Answer>, Status> {
        client.add_learner(self).await
    }
}

impl AskLeader for ChangeMembersRequest {
    type Answer = ChangeMembersResponse;

    async fn here(self, core: &Arc<Core>) -> Self::Answer {
        core.answer_change_members(self, None).await
    }

    async fn there(self, mut client: PeerClient) -> Result<Response<Self::Answer>, Status> {
        client.change_members(self).await
    }
}

/// Why the leader did not respond. Except after `NoLeader`, the outcome of a proposal is unknown.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Unanswered {
    #[error("no leader is known")]
    NoLeader,
    #[error("the leader changed meanwhile")]
    LeaderChanged,
    #[error("the leader did not answer in time")]
    TimedOut,
    #[error("the call to the leader failed: {0}")]
    Failed(Status),
    #[error("this node's Raft has stopped")]
    Stopped,
}

impl Core {
    /// Sends a request to the leader. Waits until the response arrives, the leader changes, or
    /// `timeout` passes.
    pub(crate) async fn ask_leader<R: AskLeader>(
        self: &Arc<Self>,
        request: R,
        timeout: Duration,
    ) -> Result<R::Answer, Unanswered> {
        if self.is_stopped() {
            return Err(Unanswered::Stopped);
        }
        if !self.standing.takes_part() {
            return Err(Unanswered::NoLeader);
        }
        let leader = self.leader_id();
        let answer = async {
            if leader == self.own_id() {
                return Ok(request.here(self).await);
            }
            let node = self.node(leader).ok_or(Unanswered::NoLeader)?;
            let client = self.peers.client(leader, &node).map_err(Unanswered::Failed)?;
            let answer = request.there(client).await.map_err(Unanswered::Failed)?;
            Ok(answer.into_inner())
        };
        tokio::select! {
            answer = answer => answer,
            () = self.leader_is_not(leader) => Err(Unanswered::LeaderChanged),
            () = tokio::time::sleep(timeout) => Err(Unanswered::TimedOut),
        }
    }

    /// The pause before a retry: waits for a leader change, but at most for `longest`.
    pub(crate) async fn another_leader(&self, longest: Duration) {
        let leader = self.leader_id();
        // After the timeout, the same leader may be able to respond.
        let _ = tokio::time::timeout(longest, self.leader_is_not(leader)).await;
    }

    /// Waits until `leader` is no longer the known leader.
    async fn leader_is_not(&self, leader: RaftId) {
        let mut metrics = self.raft.server_metrics();
        let leads = |metrics: &RaftServerMetrics<Types>| metrics.current_leader.unwrap_or(0);
        while leads(&metrics.borrow_watched()) == leader {
            if metrics.changed().await.is_err() {
                return;
            }
        }
    }
}
