//! The state that the tasks and services of one running replica share.

use std::future::Future;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::{Duration, Instant};

use conclave_proto::peer::{
    AddLearnerRequest, AddLearnerResponse, ChangeMembersRequest, ChangeMembersResponse,
    ProposeRequest, ProposeResponse, ReadIndexRequest, ReadIndexResponse,
};
use openraft::Instant as _;
use openraft::async_runtime::WatchReceiver;
use openraft::metrics::RaftServerMetrics;
use tokio::sync::{Mutex, RwLock, watch};
use tonic::{Response, Status};

use crate::applied::Applied;
use crate::clock::ClusterClock;
use crate::config::ReplicaConfig;
use crate::counters::Counters;
use crate::disk_mac::DiskMac;
use crate::hearing::Hearing;
use crate::log::{Coder, Ending, Room};
use crate::machine::Machine;
use crate::peers::{Identity, PeerClient, Peers};
use crate::quorum::QuorumMonitor;
use crate::snapshot::SnapshotStore;
use crate::standing::Standings;
use crate::types::{PeerNode, RaftId, Types};
use crate::witness::Witness;

pub(crate) type Raft = openraft::Raft<Types, Machine>;
pub(crate) type RaftMetrics = openraft::RaftMetrics<Types>;

/// The openraft handle and the other shared parts of a replica.
pub(crate) struct Core {
    pub(crate) config: ReplicaConfig,
    pub(crate) identity: Identity,
    pub(crate) raft: Raft,
    pub(crate) applied: Arc<Applied>,
    pub(crate) snapshots: Arc<SnapshotStore>,
    /// Whether the Raft log has space to grow.
    pub(crate) room: watch::Receiver<Room>,
    pub(crate) coder: Coder,
    pub(crate) mac: Arc<DiskMac>,
    /// The end of the Raft log at the start of the process.
    pub(crate) ending: Ending,
    pub(crate) clock: Arc<ClusterClock>,
    pub(crate) hearing: Hearing,
    pub(crate) quorum: QuorumMonitor,
    /// Whether other nodes should lead, because this node is sealed or drained.
    pub(crate) reluctant: AtomicBool,
    pub(crate) peers: Arc<Peers>,
    pub(crate) counters: Arc<Counters>,
    pub(crate) witness: Arc<Witness>,
    pub(crate) standing: Arc<Standings>,
    /// Each command holds a read lock on its way through Raft. A membership change holds the write
    /// lock, because its checks must stay true until its entry is in the log.
    pub(crate) gate: Arc<RwLock<()>>,
    /// Allows one membership change at a time.
    pub(crate) members: Arc<Mutex<()>>,
    /// Allows one incoming snapshot at a time.
    pub(crate) receiving: Arc<Mutex<()>>,
}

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

macro_rules! ask_leader {
    ($($request:ty => $answer:ty, $here:ident, $there:ident;)*) => {$(
        impl AskLeader for $request {
            type Answer = $answer;

            async fn here(self, core: &Arc<Core>) -> $answer {
                core.$here(self, None).await
            }

            async fn there(self, mut client: PeerClient) -> Result<Response<$answer>, Status> {
                client.$there(self).await
            }
        }
    )*};
}

ask_leader! {
    ProposeRequest => ProposeResponse, answer_propose, propose;
    ReadIndexRequest => ReadIndexResponse, answer_read_index, read_index;
    AddLearnerRequest => AddLearnerResponse, answer_add_learner, add_learner;
    ChangeMembersRequest => ChangeMembersResponse, answer_change_members, change_members;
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
    pub(crate) fn own_id(&self) -> RaftId {
        self.config.raft_id
    }

    /// A copy of openraft's metrics; holding the watched value itself would block Raft.
    pub(crate) fn metrics(&self) -> RaftMetrics {
        self.raft.metrics().borrow_watched().clone()
    }

    /// The Raft id of the known leader, or 0.
    pub(crate) fn leader_id(&self) -> RaftId {
        self.raft.server_metrics().borrow_watched().current_leader.unwrap_or(0)
    }

    /// When a majority of the voters last acknowledged this node as the leader. `None` on a follower.
    pub(crate) fn quorum_acked(&self) -> Option<Instant> {
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow_watched();
        if !metrics.state.is_leader() {
            return None;
        }
        match metrics.membership_config.voter_ids().eq([self.own_id()]) {
            true => Some(Instant::now()),
            false => metrics.last_quorum_acked.map(|at| Instant::now() - at.elapsed()),
        }
    }

    pub(crate) fn is_stopped(&self) -> bool {
        self.raft.metrics().borrow_watched().running_state.is_err()
    }

    pub(crate) async fn until_stopped(&self) {
        // Raft closes this channel when it stops. The full metrics would wake this task several times for each log entry.
        let mut metrics = self.raft.server_metrics();
        while metrics.changed().await.is_ok() {}
    }

    /// The name and the peer address of a member.
    pub(crate) fn node(&self, id: RaftId) -> Option<PeerNode> {
        let membership = self.raft.server_metrics().borrow_watched().membership_config.clone();
        membership.membership().get_node(&id).cloned()
    }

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
