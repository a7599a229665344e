//! The gRPC service for incoming calls from other members. [`crate::network`] is the calling side.
//!
//! Each call must name this cluster, domain (Raft group) and Raft id. The server authenticates the
//! caller's certificate before a call gets here. The calls are:
//!
//! - Raft itself: `append_entries`, `append_stream`, `vote`, `install_snapshot`, `transfer_leader`.
//! - Requests that a follower forwards to the leader: `propose`, `read_index`, `add_learner`,
//!   `change_members`.
//! - `watch_leader`: a stream that a follower keeps open, to notice the leader's death at once.
//!   A second one carries the notices for [`crate::early_commit`].
//! - `get_peer_position`: the highest vote and log end seen from a node in its earlier runs. A
//!   starting node asks in order to detect a rollback of its disk.
//! - `get_checkpoint`: this replica's state digests at a checkpoint entry of the log, for
//!   comparison.
//! - `poll_fence`: the facts from which a fenced node concludes that nobody has promoted a standby.
//! - `fetch_chain_entries`, `get_segment_start`: parts of the audit log, for a node that receives a
//!   snapshot or lacks the older history.
//! - `check_history`: whether this node has the complete, verified audit history.

mod append;
mod chain_entries;
mod missing_entries;
mod poll_fence;
mod sender;
mod snapshot;

use std::pin::Pin;
use std::sync::Arc;
use std::time::{Duration, Instant};

use conclave_proto::peer::replication_server::{Replication, ReplicationServer};
use conclave_proto::peer::{
    AddLearnerRequest, AddLearnerResponse, ChangeMembersRequest, ChangeMembersResponse,
    CheckHistoryRequest, CheckHistoryResponse, FetchChainEntriesRequest, FetchChainEntriesResponse,
    GetCheckpointRequest, GetCheckpointResponse, GetPeerPositionRequest, GetPeerPositionResponse,
    GetSegmentStartRequest, PollFenceRequest, PollFenceResponse, ProposeRequest, ProposeResponse,
    ReadIndexRequest, ReadIndexResponse, TransferLeaderResponse, WatchLeaderRequest,
    WatchLeaderResponse,
};
use conclave_proto::raft as proto;
use futures::StreamExt;
use openraft::async_runtime::WatchReceiver;
use openraft::errors::RaftError;
use openraft::raft::{TransferLeaderError, TransferLeaderRequest, VoteRequest};
use tokio::sync::mpsc;
use tokio::time::MissedTickBehavior;
use tokio_stream::wrappers::{IntervalStream, ReceiverStream};
use tonic::{Request, Response, Status, Streaming};

use self::append::{append_from_proto, append_to_proto, serve_stream};
use self::chain_entries::{segment_start, send_chain_entries};
use self::poll_fence::answer_poll;
use self::sender::{check_sender, malformed};
use self::snapshot::receive_snapshot;
use crate::codec;
use crate::core::Core;
use crate::early_commit::stream_notices;
use crate::history::check_own_history;
use crate::network::{MESSAGE_BYTES_MAX, PeerCaller, check};
use crate::tasks::run_blocking;
use crate::types::{Types, Vote};

pub(crate) use self::append::parse_append;

/// Responses read ahead of the network.
const RESPONSES_AHEAD: usize = 2;

/// The replication service of one replica, for the server's peer listener.
pub struct ReplicationService {
    core: Arc<Core>,
}

impl ReplicationService {
    pub(crate) fn server(core: Arc<Core>) -> ReplicationServer<ReplicationService> {
        ReplicationServer::new(ReplicationService { core })
            .max_decoding_message_size(MESSAGE_BYTES_MAX)
            .max_encoding_message_size(MESSAGE_BYTES_MAX)
    }

    /// Returns the message if it is addressed to this replica and the sender is still admitted. The
    /// message may arrive long after the headers.
    fn accept<T>(&self, request: Request<T>) -> Result<T, Status> {
        self.core.identity.check(self.core.own_id(), request.metadata())?;
        check(PeerCaller::of(&request).as_ref())?;
        Ok(request.into_inner())
    }
}

#[tonic::async_trait]
impl Replication for ReplicationService {
    async fn append_entries(
        &self,
        request: Request<proto::AppendEntriesRequest>,
    ) -> Result<Response<proto::AppendEntriesResponse>, Status> {
        let caller = PeerCaller::of(&request);
        let request = append_from_proto(&self.core, self.accept(request)?, caller.as_ref())?;
        let response = self.core.raft.append_entries(request).await.map_err(stopped)?;
        Ok(Response::new(append_to_proto(&self.core, response)))
    }

    type AppendStreamStream =
        Pin<Box<dyn futures::Stream<Item = Result<proto::AppendEntriesResponse, Status>> + Send>>;

    async fn append_stream(
        &self,
        request: Request<Streaming<proto::AppendEntriesRequest>>,
    ) -> Result<Response<Self::AppendStreamStream>, Status> {
        let caller = PeerCaller::of(&request);
        let requests = self.accept(request)?;
        Ok(Response::new(serve_stream(self.core.clone(), caller, requests).boxed()))
    }

    async fn vote(
        &self,
        request: Request<proto::VoteRequest>,
    ) -> Result<Response<proto::VoteResponse>, Status> {
        let caller = PeerCaller::of(&request);
        let request = self.accept(request)?;
        self.core.readiness.check_may_vote()?;
        check_sender(
            &self.core,
            request.vote.as_ref(),
            request.position.as_ref(),
            caller.as_ref(),
        )?;
        let vote = require_vote(request.vote.as_ref(), "VoteRequest.vote")?;
        let last_log_id = request.last_log_id.as_ref().map(codec::log_id_from_proto);
        let mut rpc = VoteRequest::new(vote, last_log_id);
        let raft = &self.core.raft;
        if request.leader_transfer {
            let own_vote = raft.server_metrics().borrow_watched().vote;
            rpc.leadership_transfer_from = transferring_leader(own_vote, vote);
        }
        let response = match request.pre_vote {
            true => raft.pre_vote(rpc).await,
            false => raft.vote(rpc).await,
        };
        let response = response.map_err(stopped)?;
        // After a silence of the leader, `election` releases openraft's leader lease. openraft
        // never renews the lease, and would grant pre-votes although the leader is back. So refuse
        // a pre-vote here while the leader's heartbeats arrive.
        let keeps_leader =
            request.pre_vote && self.core.leader_monitor.has_live_leader(Instant::now());
        Ok(Response::new(proto::VoteResponse {
            vote: Some(codec::vote_to_proto(&response.vote)),
            vote_granted: response.vote_granted && !keeps_leader,
            last_log_id: response.last_log_id.as_ref().map(codec::log_id_to_proto),
            clock_ms: self.core.clock.own_ms(),
            position: Some(self.core.rollback.own_position()),
        }))
    }

    async fn install_snapshot(
        &self,
        request: Request<Streaming<proto::SnapshotChunk>>,
    ) -> Result<Response<proto::SnapshotResponse>, Status> {
        let caller = PeerCaller::of(&request);
        let chunks = self.accept(request)?;
        self.core.readiness.check_may_vote()?;
        receive_snapshot(&self.core, chunks, caller).await.map(Response::new)
    }

    async fn transfer_leader(
        &self,
        request: Request<proto::TransferLeaderRequest>,
    ) -> Result<Response<TransferLeaderResponse>, Status> {
        let caller = PeerCaller::of(&request);
        let request = self.accept(request)?;
        self.core.readiness.check_may_vote()?;
        check_sender(&self.core, request.from.as_ref(), None, caller.as_ref())?;
        let from = require_vote(request.from.as_ref(), "TransferLeaderRequest.from")?;
        let last_log_id = request.last_log_id.as_ref().map(codec::log_id_from_proto);
        let rpc = TransferLeaderRequest::new(from, request.to, last_log_id);
        let response = self.core.raft.handle_transfer_leader(rpc).await;
        let higher_vote = match response.map_err(|fatal| Status::unavailable(fatal.to_string()))? {
            Ok(()) => None,
            Err(TransferLeaderError::VoteChanged { actual, .. }) => {
                Some(codec::vote_to_proto(&actual))
            }
            Err(error) => return Err(Status::failed_precondition(error.to_string())),
        };
        Ok(Response::new(TransferLeaderResponse { higher_vote }))
    }

    type WatchLeaderStream =
        Pin<Box<dyn futures::Stream<Item = Result<WatchLeaderResponse, Status>> + Send>>;

    async fn watch_leader(
        &self,
        request: Request<WatchLeaderRequest>,
    ) -> Result<Response<Self::WatchLeaderStream>, Status> {
        let caller = PeerCaller::of(&request);
        let WatchLeaderRequest { durable_for } = self.accept(request)?;
        let core = self.core.clone();
        if core.is_stopped() {
            return Err(Status::unavailable("this node is stopping"));
        }
        let stopped = async move { core.until_stopped().await };
        let core = self.core.clone();
        if durable_for != 0 {
            return Ok(Response::new(
                stream_notices(core, durable_for, caller).take_until(stopped).boxed(),
            ));
        }
        let mut ticks = tokio::time::interval(Duration::from_millis(core.config.heartbeat_ms));
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let reports = IntervalStream::new(ticks).map(move |_| Ok(leader_report(&core)));
        Ok(Response::new(Box::pin(reports.take_until(stopped))))
    }

    async fn propose(
        &self,
        request: Request<ProposeRequest>,
    ) -> Result<Response<ProposeResponse>, Status> {
        let caller = PeerCaller::of(&request);
        let request = self.accept(request)?;
        Ok(Response::new(self.core.handle_propose(request, caller).await))
    }

    async fn read_index(
        &self,
        request: Request<ReadIndexRequest>,
    ) -> Result<Response<ReadIndexResponse>, Status> {
        let caller = PeerCaller::of(&request);
        let request = self.accept(request)?;
        Ok(Response::new(self.core.handle_read_index(request, caller).await))
    }

    async fn add_learner(
        &self,
        request: Request<AddLearnerRequest>,
    ) -> Result<Response<AddLearnerResponse>, Status> {
        let caller = PeerCaller::of(&request);
        let request = self.accept(request)?;
        Ok(Response::new(self.core.handle_add_learner(request, caller).await))
    }

    async fn change_members(
        &self,
        request: Request<ChangeMembersRequest>,
    ) -> Result<Response<ChangeMembersResponse>, Status> {
        let caller = PeerCaller::of(&request);
        let request = self.accept(request)?;
        Ok(Response::new(self.core.handle_change_members(request, caller).await))
    }

    async fn get_peer_position(
        &self,
        request: Request<GetPeerPositionRequest>,
    ) -> Result<Response<GetPeerPositionResponse>, Status> {
        let GetPeerPositionRequest { raft_id, boot_id } = self.accept(request)?;
        let position = self
            .core
            .rollback
            .highest_in_other_runs(raft_id, boot_id)
            .map(|position| position.to_proto(0));
        Ok(Response::new(GetPeerPositionResponse { position }))
    }

    async fn get_checkpoint(
        &self,
        request: Request<GetCheckpointRequest>,
    ) -> Result<Response<GetCheckpointResponse>, Status> {
        let GetCheckpointRequest { log_index } = self.accept(request)?;
        let checkpoints = self.core.applied.checkpoints.list();
        let checkpoint = checkpoints.into_iter().find(|checkpoint| checkpoint.index.0 == log_index);
        Ok(Response::new(checkpoint.map_or_else(GetCheckpointResponse::default, |checkpoint| {
            GetCheckpointResponse {
                found: true,
                state_digest: checkpoint.state_digest.to_vec(),
                audit_head: checkpoint.head.to_vec(),
            }
        })))
    }

    async fn poll_fence(
        &self,
        request: Request<PollFenceRequest>,
    ) -> Result<Response<PollFenceResponse>, Status> {
        answer_poll(&self.core, self.accept(request)?).await.map(Response::new)
    }

    type FetchChainEntriesStream =
        Pin<Box<dyn futures::Stream<Item = Result<FetchChainEntriesResponse, Status>> + Send>>;

    async fn fetch_chain_entries(
        &self,
        request: Request<FetchChainEntriesRequest>,
    ) -> Result<Response<Self::FetchChainEntriesStream>, Status> {
        let FetchChainEntriesRequest { first, end } = self.accept(request)?;
        let (responses, receiver) = mpsc::channel(RESPONSES_AHEAD);
        let core = self.core.clone();
        tokio::task::spawn_blocking(move || send_chain_entries(&core, first, end, &responses));
        Ok(Response::new(Box::pin(ReceiverStream::new(receiver))))
    }

    async fn get_segment_start(
        &self,
        request: Request<GetSegmentStartRequest>,
    ) -> Result<Response<proto::ChainPosition>, Status> {
        let GetSegmentStartRequest { segment } = self.accept(request)?;
        let core = self.core.clone();
        let start = run_blocking(move || segment_start(&core, segment)).await;
        let start = start.ok_or_else(|| Status::unavailable("this node is stopping"))??;
        Ok(Response::new(start.to_proto()))
    }

    async fn check_history(
        &self,
        request: Request<CheckHistoryRequest>,
    ) -> Result<Response<CheckHistoryResponse>, Status> {
        self.accept(request)?;
        check_own_history(&self.core).await.map(Response::new)
    }
}

fn leader_report(core: &Core) -> WatchLeaderResponse {
    let metrics = core.metrics();
    let age_ms = |at: Instant| u32::try_from(at.elapsed().as_millis()).ok();
    WatchLeaderResponse {
        is_leader: metrics.state.is_leader() && core.readiness.fence().is_none(),
        term: metrics.current_term,
        quorum_age_ms: core.quorum_acked().and_then(age_ms),
        full_voters: core.full_voters(),
        durable_elsewhere: None,
    }
}

fn require_vote(vote: Option<&proto::Vote>, what: &'static str) -> Result<Vote, Status> {
    codec::require_vote(vote, what).map_err(malformed)
}

fn stopped(error: RaftError<Types>) -> Status {
    Status::unavailable(error.to_string())
}

/// The leader whose lease a candidate of a leadership transfer may override.
///
/// The request does not name that leader, but the candidate's term follows the leader's term. So a
/// delayed request from an earlier transfer cannot depose a newer leader.
fn transferring_leader(own_vote: Vote, candidate: Vote) -> Option<Vote> {
    let next_term = own_vote.leader_id.term.checked_add(1)?;
    (candidate.leader_id.term == next_term).then_some(own_vote)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_transfer_overrides_only_the_lease_of_the_leader_before_its_term() {
        let candidate = Vote::new(5, 2);
        let leader = Vote::new_committed(4, 1);
        assert_eq!(transferring_leader(leader, candidate), Some(leader));
        for term in [3, 5, u64::MAX] {
            assert_eq!(transferring_leader(Vote::new_committed(term, 1), candidate), None);
        }
    }
}
