//! Handles AppendEntries requests, as unary calls and in a replication stream.
//!
//! This is the follower's side. A node refuses requests until it has the root key and has checked
//! its disk for a rollback. Each response also carries this node's wall clock, from which the
//! leader computes the cluster time, and this node's disk position (durable vote and log end), with
//! which the leader detects a rollback.

use std::sync::{Arc, Once};
use std::time::Instant;

use conclave_proto::raft as proto;
use futures::Stream;
use futures::stream::{StreamExt, unfold};
use openraft::raft::{AppendEntriesRequest, AppendError, AppendResult};
use tokio::sync::oneshot;
use tonic::{Status, Streaming};

use super::sender::{check_sender, malformed};
use crate::codec::{self, CodecError};
use crate::core::Core;
use crate::network::{PeerCaller, check};
use crate::types::{CommandError, Entry, Types};

/// The limit for entries in one AppendEntries request. A leader sends far fewer.
const ENTRIES_MAX: usize = 4096;

/// Checks and decodes an AppendEntries request, and records the request as a heartbeat.
pub(crate) fn append_from_proto(
    core: &Core,
    request: proto::AppendEntriesRequest,
    caller: Option<&PeerCaller>,
) -> Result<AppendEntriesRequest<Types>, Status> {
    core.readiness.check_may_vote()?;
    check_sender(core, request.vote.as_ref(), request.position.as_ref(), caller)?;
    let request = parse_append(request).map_err(malformed)?;
    check_commands(&request.entries)?;
    let leader = request.vote.leader_id;
    core.leader_monitor.on_heartbeat(leader.term, leader.node_id, Instant::now());
    Ok(request)
}

/// Refuses entries that no replica can apply. In the log, such an entry would stop this node at
/// each start.
fn check_commands(entries: &[Entry]) -> Result<(), Status> {
    for command in entries.iter().filter_map(|entry| entry.payload.command.as_ref()) {
        match command.check() {
            Ok(()) => {}
            Err(CommandError::Undecodable(error)) => {
                return Err(Status::invalid_argument(error.to_string()));
            }
            Err(CommandError::Fatal(fatal)) => {
                // The leader sends the entry again and again.
                static LOGGED: Once = Once::new();
                LOGGED.call_once(|| tracing::error!(%fatal, "this node cannot follow the leader"));
                return Err(Status::failed_precondition(fatal.to_string()));
            }
        }
    }
    Ok(())
}

pub(crate) fn parse_append(
    request: proto::AppendEntriesRequest,
) -> Result<AppendEntriesRequest<Types>, CodecError> {
    let count = request.entries.len();
    if count > ENTRIES_MAX {
        return Err(CodecError::TooMany {
            what: "entries in one message",
            count,
            max: ENTRIES_MAX,
        });
    }
    Ok(AppendEntriesRequest {
        vote: codec::require_vote(request.vote.as_ref(), "AppendEntriesRequest.vote")?,
        prev_log_id: request.prev.as_ref().map(codec::log_id_from_proto),
        entries: request.entries.into_iter().map(codec::decode_entry).collect::<Result<_, _>>()?,
        leader_commit: request.committed.as_ref().map(codec::log_id_from_proto),
    })
}

pub(crate) fn append_to_proto(
    core: &Core,
    result: AppendResult<Types>,
) -> proto::AppendEntriesResponse {
    proto::AppendEntriesResponse {
        result: Some(append_result_to_proto(result)),
        clock_ms: core.clock.own_ms(),
        position: Some(core.rollback.own_position()),
        reserve_released: core.reserve.is_released(),
    }
}

fn append_result_to_proto(result: AppendResult<Types>) -> proto::append_entries_response::Result {
    use proto::append_entries_response::Result;
    match result {
        Ok(_) => Result::Success(true),
        // Without the hint, the leader finds the end of the common log by a binary search.
        Err(AppendError::Conflict { log_id: _, hint: _ }) => Result::Conflict(true),
        Err(AppendError::HigherVote(vote)) => Result::HigherVote(codec::vote_to_proto(&vote)),
    }
}

/// Serves a replication stream in order, until the stream ends or a request is refused.
pub(crate) fn serve_stream(
    core: Arc<Core>,
    caller: Option<PeerCaller>,
    requests: Streaming<proto::AppendEntriesRequest>,
) -> impl Stream<Item = Result<proto::AppendEntriesResponse, Status>> + Send {
    let (refuse, refused) = oneshot::channel();
    let receiver = RequestReceiver { core: core.clone(), caller, requests };
    let input = unfold((receiver, Some(refuse)), |(mut receiver, mut refuse)| async move {
        match receiver.next().await {
            Ok(request) => request.map(|request| (request, (receiver, refuse))),
            Err(status) => {
                // The error is sent after the responses to the earlier requests.
                let _ = refuse.take().map(|refuse| refuse.send(status));
                None
            }
        }
    });
    let results = core.raft.stream_append(input).boxed();
    unfold(Some((results, refused, core)), |state| async move {
        let (mut results, refused, core) = state?;
        let result = match results.next().await {
            Some(Ok(result)) => result,
            Some(Err(fatal)) => return Some((Err(Status::unavailable(fatal.to_string())), None)),
            None => return refused.await.ok().map(|status| (Err(status), None)),
        };
        let should_continue = result.is_ok();
        let message = append_to_proto(&core, result);
        Some((Ok(message), should_continue.then_some((results, refused, core))))
    })
}

/// Reads and checks the requests of a replication stream.
struct RequestReceiver {
    core: Arc<Core>,
    caller: Option<PeerCaller>,
    requests: Streaming<proto::AppendEntriesRequest>,
}

impl RequestReceiver {
    async fn next(&mut self) -> Result<Option<AppendEntriesRequest<Types>>, Status> {
        let Some(request) = self.requests.message().await? else { return Ok(None) };
        check(self.caller.as_ref())?;
        append_from_proto(&self.core, request, self.caller.as_ref()).map(Some)
    }
}
