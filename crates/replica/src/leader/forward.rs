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
pub(crate) trait LeaderRequest: Send + 'static {
    type Response: Send;

    /// Handles the request on this node, which believes that it leads.
    fn handle_locally(self, core: &Arc<Core>) -> impl Future<Output = Self::Response> + Send;

    /// Sends the request to the leader on another node.
    fn forward(
        self,
        client: PeerClient,
    ) -> impl Future<Output = Result<Response<Self::Response>, Status>> + Send;
}

impl LeaderRequest for ProposeRequest {
    type Response = ProposeResponse;

    async fn handle_locally(self, core: &Arc<Core>) -> Self::Response {
        core.handle_propose(self, None).await
    }

    async fn forward(self, mut client: PeerClient) -> Result<Response<Self::Response>, Status> {
        client.propose(self).await
    }
}

impl LeaderRequest for ReadIndexRequest {
    type Response = ReadIndexResponse;

    async fn handle_locally(self, core: &Arc<Core>) -> Self::Response {
        core.handle_read_index(self, None).await
    }

    async fn forward(self, mut client: PeerClient) -> Result<Response<Self::Response>, Status> {
        client.read_index(self).await
    }
}

impl LeaderRequest for AddLearnerRequest {
    type Response = AddLearnerResponse;

    async fn handle_locally(self, core: &Arc<Core>) -> Self::Response {
        core.handle_add_learner(self, None).await
    }

    async fn forward(self, mut client: PeerClient) -> Result<Response<Self::Response>, Status> {
        client.add_learner(self).await
    }
}

impl LeaderRequest for ChangeMembersRequest {
    type Response = ChangeMembersResponse;

    async fn handle_locally(self, core: &Arc<Core>) -> Self::Response {
        core.handle_change_members(self, None).await
    }

    async fn forward(self, mut client: PeerClient) -> Result<Response<Self::Response>, Status> {
        client.change_members(self).await
    }
}

/// Why the leader did not respond. Except after `NoLeader`, the outcome of a proposal is unknown.
#[derive(Debug, thiserror::Error)]
pub(crate) enum LeaderCallError {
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
    pub(crate) async fn call_leader<R: LeaderRequest>(
        self: &Arc<Self>,
        request: R,
        timeout: Duration,
    ) -> Result<R::Response, LeaderCallError> {
        if self.is_stopped() {
            return Err(LeaderCallError::Stopped);
        }
        if !self.readiness.is_participating() {
            return Err(LeaderCallError::NoLeader);
        }
        let leader = self.leader_id();
        let response = async {
            if leader == self.own_id() {
                return Ok(request.handle_locally(self).await);
            }
            let node = self.node(leader).ok_or(LeaderCallError::NoLeader)?;
            let client = self.peers.client(leader, &node).map_err(LeaderCallError::Failed)?;
            let response = request.forward(client).await.map_err(LeaderCallError::Failed)?;
            Ok(response.into_inner())
        };
        tokio::select! {
            response = response => response,
            () = self.wait_for_leader_change(leader) => Err(LeaderCallError::LeaderChanged),
            () = tokio::time::sleep(timeout) => Err(LeaderCallError::TimedOut),
        }
    }

    /// The pause before a retry: waits for a leader change, but at most for `longest`.
    pub(crate) async fn pause_before_retry(&self, longest: Duration) {
        let leader = self.leader_id();
        // After the timeout, the same leader may be able to respond.
        let _ = tokio::time::timeout(longest, self.wait_for_leader_change(leader)).await;
    }

    /// Waits until `leader` is no longer the known leader.
    async fn wait_for_leader_change(&self, leader: RaftId) {
        let mut metrics = self.raft.server_metrics();
        let leads = |metrics: &RaftServerMetrics<Types>| metrics.current_leader.unwrap_or(0);
        while leads(&metrics.borrow_watched()) == leader {
            if metrics.changed().await.is_err() {
                return;
            }
        }
    }
}
