//! Implements openraft's network traits over gRPC.

use std::future::Future;
use std::sync::Arc;

use bytes::Bytes;
use conclave_proto::raft as proto;
use futures::future::{BoxFuture, FutureExt};
use futures::stream::{BoxStream, Stream, StreamExt};
use openraft::errors::{RPCError, ReplicationClosed, StreamingError, Unreachable};
use openraft::network::RPCOption;
use openraft::raft::{
    AppendEntriesRequest, SnapshotResponse, TransferLeaderError, TransferLeaderRequest,
    TransferLeaderResponse, VoteRequest, VoteResponse,
};
use openraft::type_config::TypeConfigExt;
use openraft::{RaftNetworkFactory, RaftNetworkV2, StorageError};
use tokio_stream::wrappers::ReceiverStream;
use tonic::Status;

use super::client::{PeerNetwork, VOTE_TIMEOUT, call_with_timeout};
use super::peers::Peers;
use super::replication_stream::{AppendResult, send_pipelined};
use crate::clock::ClusterClock;
use crate::codec;
use crate::readiness::ReadinessTracker;
use crate::rollback::RollbackDetector;
use crate::snapshot::{Snapshot, SnapshotData};
use crate::types::{PeerNode, RaftId, Types, Vote};

/// Chunks read ahead of the network.
const SNAPSHOT_CHUNKS_AHEAD: usize = 4;

/// Creates a [`PeerNetwork`] for each target.
pub(crate) struct NetworkFactory {
    pub(crate) peers: Arc<Peers>,
    pub(crate) clock: Arc<ClusterClock>,
    pub(crate) rollback: Arc<RollbackDetector>,
    pub(crate) readiness: Arc<ReadinessTracker>,
}

impl RaftNetworkFactory<Types> for NetworkFactory {
    type Network = PeerNetwork;

    async fn new_client(&mut self, target: RaftId, node: &PeerNode) -> PeerNetwork {
        PeerNetwork {
            peers: self.peers.clone(),
            clock: self.clock.clone(),
            rollback: self.rollback.clone(),
            readiness: self.readiness.clone(),
            round_trips: self.peers.round_trips_to(node),
            target,
            node: node.clone(),
        }
    }
}

impl RaftNetworkV2<Types> for PeerNetwork {
    type SnapshotData = SnapshotData;

    async fn append_entries(
        &mut self,
        rpc: AppendEntriesRequest<Types>,
        option: RPCOption,
    ) -> AppendResult {
        self.send_append(rpc, option).await
    }

    fn stream_append<'s, S>(
        &'s mut self,
        input: S,
        option: RPCOption,
    ) -> BoxFuture<'s, Result<BoxStream<'s, AppendResult>, RPCError<Types>>>
    where
        S: Stream<Item = AppendEntriesRequest<Types>> + Send + Unpin + 'static,
    {
        let responses = send_pipelined(self.clone(), input, option).boxed();
        std::future::ready(Ok(responses)).boxed()
    }

    async fn vote(
        &mut self,
        rpc: VoteRequest<Types>,
        option: RPCOption,
    ) -> Result<VoteResponse<Types>, RPCError<Types>> {
        self.vote_or_pre_vote(rpc, false, option).await
    }

    async fn pre_vote(
        &mut self,
        rpc: VoteRequest<Types>,
        option: RPCOption,
    ) -> Result<VoteResponse<Types>, RPCError<Types>> {
        self.vote_or_pre_vote(rpc, true, option).await
    }

    async fn full_snapshot(
        &mut self,
        vote: Vote,
        snapshot: Snapshot,
        cancel: impl Future<Output = ReplicationClosed> + Send + 'static,
        option: RPCOption,
    ) -> Result<SnapshotResponse<Types>, StreamingError<Types>> {
        // Until a majority has confirmed this node's state, a snapshot could spread an altered
        // state.
        if !self.readiness.is_ready() {
            let not_ready =
                Status::unavailable("this node sends no snapshot before its state check");
            return Err(Unreachable::new(&not_ready).into());
        }
        let mut client = self.client()?;
        let (chunks, receiver) = tokio::sync::mpsc::channel(SNAPSHOT_CHUNKS_AHEAD);
        let start = proto::SnapshotStart {
            vote: Some(codec::vote_to_proto(&vote)),
            meta: Some(codec::snapshot_meta_to_proto(&snapshot.meta)),
            bytes: snapshot.snapshot.bytes(),
            sha256: Bytes::copy_from_slice(&snapshot.snapshot.sha256()),
        };
        let call = client.install_snapshot(ReceiverStream::new(receiver));
        let response = tokio::select! {
            closed = cancel => return Err(closed.into()),
            damaged = send_chunks(start, snapshot.snapshot, chunks) => return Err(damaged.into()),
            response = call_with_timeout(option.hard_ttl(), call) => response?,
        };
        let vote = codec::require_vote(response.vote.as_ref(), "SnapshotResponse.vote")
            .map_err(|error| Unreachable::new(&error))?;
        self.check_term(&vote)?;
        Ok(SnapshotResponse::new(vote))
    }

    async fn transfer_leader(
        &mut self,
        req: TransferLeaderRequest<Types>,
        option: RPCOption,
    ) -> Result<TransferLeaderResponse<Types>, RPCError<Types>> {
        let mut client = self.client()?;
        let request = proto::TransferLeaderRequest {
            from: Some(codec::vote_to_proto(req.from_leader())),
            to: *req.to_node_id(),
            last_log_id: req.last_log_id().map(codec::log_id_to_proto),
        };
        let response =
            call_with_timeout(option.hard_ttl().max(VOTE_TIMEOUT), client.transfer_leader(request))
                .await?;
        Ok(match response.higher_vote {
            None => Ok(()),
            Some(actual) => Err(TransferLeaderError::VoteChanged {
                expected: *req.from_leader(),
                actual: codec::vote_from_proto(&actual),
            }),
        })
    }
}

/// Sends the snapshot file until the file or the call ends. Returns only if the local file is
/// damaged.
async fn send_chunks(
    start: proto::SnapshotStart,
    data: SnapshotData,
    chunks: tokio::sync::mpsc::Sender<proto::SnapshotChunk>,
) -> StorageError<Types> {
    use proto::snapshot_chunk::Part;
    let sender = chunks.clone();
    let send = move |part| sender.blocking_send(proto::SnapshotChunk { part: Some(part) }).is_ok();
    let read = tokio::task::spawn_blocking(move || {
        send(Part::Start(start));
        data.read_chunks(|chunk| send(Part::Data(chunk.into())))
    });
    if let Err(error) = read.await.unwrap_or_else(|panic| Err(panic.into())) {
        return StorageError::read_snapshot(None, Types::err_from_error(&error));
    }
    // End the stream only after the file has passed its check. Otherwise the peer could refuse the
    // short stream first, and the refusal would hide the damage of the local file.
    drop(chunks);
    std::future::pending().await
}
