//! Sends Raft requests to one member, and checks the responses.
//!
//! openraft calls this client through `raft_network`. Responses carry two additions to Raft: the
//! member's *disk position* (durable vote and log end) for the [`RollbackDetector`], and the
//! member's wall clock for the [`ClusterClock`].

use std::future::Future;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use conclave_planted_bugs::Bug;
use conclave_proto::raft as proto;
use openraft::errors::{RPCError, Unreachable};
use openraft::network::RPCOption;
use openraft::raft::{AppendEntriesRequest, AppendError, AppendResult, VoteRequest, VoteResponse};
use tonic::Status;

use super::caller::is_possible;
use super::peers::{PeerClient, Peers};
use super::round_trips::RoundTrips;
use crate::clock::{ClusterClock, SAMPLE_AGE_MAX};
use crate::codec;
use crate::readiness::ReadinessTracker;
use crate::rollback::RollbackDetector;
use crate::types::{LogId, PeerNode, RaftId, Types, Vote};

/// An AppendEntries message is closed at this size. The remaining entries go into the next message.
pub(crate) const APPEND_BYTES: usize = 2 << 20;
/// For requests with entries. Includes the follower's fsync.
const APPEND_TIMEOUT: Duration = Duration::from_secs(3);
/// Includes the voter's fsync.
pub(super) const VOTE_TIMEOUT: Duration = Duration::from_millis(500);

/// The entries of one AppendEntries message.
#[derive(Clone, Copy)]
pub(super) struct SentRange {
    /// The entry before the first one.
    pub(super) prev: Option<LogId>,
    /// Equals `prev` in a message without entries.
    pub(super) last: Option<LogId>,
}

/// The Raft client for one member.
#[derive(Clone)]
pub(crate) struct PeerNetwork {
    pub(super) peers: Arc<Peers>,
    pub(super) clock: Arc<ClusterClock>,
    pub(super) rollback: Arc<RollbackDetector>,
    pub(super) readiness: Arc<ReadinessTracker>,
    pub(super) round_trips: Arc<RoundTrips>,
    pub(super) target: RaftId,
    pub(super) node: PeerNode,
}

impl PeerNetwork {
    pub(crate) fn client(&self) -> Result<PeerClient, Unreachable<Types>> {
        self.check_unfenced()?;
        self.peers.client(self.target, &self.node).map_err(|status| Unreachable::new(&status))
    }

    /// A fenced node sends no Raft message, and counts no response to an earlier message.
    pub(super) fn check_unfenced(&self) -> Result<(), Unreachable<Types>> {
        self.readiness.check_unfenced().map_err(|status| Unreachable::new(&status))
    }

    /// Records the target's disk position. A rolled-back node is treated as unreachable, because
    /// its votes and acknowledgements must not count.
    fn record_disk_position(
        &self,
        position: Option<&proto::DiskPosition>,
    ) -> Result<(), Unreachable<Types>> {
        self.rollback.record(self.target, position).map_err(|rolled_back| {
            tracing::error!(node = self.node.name, error = %rolled_back, "ignoring a node whose disk was rolled back: replace the node with `conclave node replace`");
            Unreachable::new(&rolled_back)
        })
    }

    /// Builds the message for `rpc` with the given encoded entries.
    pub(crate) fn append_message(
        &self,
        rpc: &AppendEntriesRequest<Types>,
        entries: Vec<Bytes>,
    ) -> proto::AppendEntriesRequest {
        proto::AppendEntriesRequest {
            vote: Some(codec::vote_to_proto(&rpc.vote)),
            prev: rpc.prev_log_id.as_ref().map(codec::log_id_to_proto),
            entries,
            committed: rpc.leader_commit.as_ref().map(codec::log_id_to_proto),
            position: Some(self.rollback.own_position()),
        }
    }

    /// Records the sender's disk position and clock, and decodes the result for the entries `sent`.
    pub(super) fn process_append_response(
        &self,
        response: proto::AppendEntriesResponse,
        sent: SentRange,
    ) -> Result<AppendResult<Types>, Unreachable<Types>> {
        self.check_unfenced()?;
        self.record_disk_position(response.position.as_ref())?;
        if response.clock_ms != 0 {
            self.clock.record_sample(self.target, response.clock_ms, Instant::now());
        }
        self.peers.voter_space.record_report(
            self.target,
            response.reserve_released,
            Instant::now(),
        );
        let result =
            append_result_from_proto(response, sent).map_err(|error| Unreachable::new(&error))?;
        if let Err(AppendError::HigherVote(vote)) = &result {
            self.check_term(vote)?;
        }
        Ok(result)
    }

    /// Refuses an impossibly high term. Otherwise a compromised member could respond with
    /// `u64::MAX`, and no later election would be possible.
    pub(super) fn check_term(&self, vote: &Vote) -> Result<(), Unreachable<Types>> {
        match is_possible(vote.leader_id.term, self.clock.own_ms()) {
            true => Ok(()),
            false => Err(Unreachable::new(&Status::out_of_range("the peer's term is impossible"))),
        }
    }

    /// Passes `result` through, and logs when the target becomes unreachable or reachable.
    fn log_reachability<T>(
        &self,
        result: Result<T, Unreachable<Types>>,
    ) -> Result<T, Unreachable<Types>> {
        let failure = result.as_ref().err().map(|error| error as &dyn std::error::Error);
        self.peers.log_reachability(self.target, &self.node, failure);
        result
    }

    /// Sends an AppendEntries request as a unary call.
    pub(super) async fn send_append(
        &self,
        rpc: AppendEntriesRequest<Types>,
        option: RPCOption,
    ) -> Result<AppendResult<Types>, RPCError<Types>> {
        let mut client = self.client()?;
        let (entries, cut_at) = encode_within(&rpc, APPEND_BYTES);
        // If the size limit cuts the request, the result tells openraft how far the follower has come.
        let sent = SentRange { prev: rpc.prev_log_id, last: cut_at.or(rpc.last_log_id()) };
        let heartbeat = entries.is_empty();
        let timeout =
            if heartbeat { option.hard_ttl() } else { option.hard_ttl().max(APPEND_TIMEOUT) };
        let request = self.append_message(&rpc, entries);
        let (clock, target) = (self.clock.clone(), self.target);
        let round_trips = self.round_trips.clone();
        let call = async move {
            let sent = Instant::now();
            let result = client.append_entries(request).await;
            let result = result.inspect(|_| match heartbeat {
                true => round_trips.observe_heartbeat(sent.elapsed(), Instant::now()),
                false => round_trips.observe(sent.elapsed()),
            });
            if let Ok(response) = &result
                && response.get_ref().clock_ms != 0
            {
                clock.record_sample(target, response.get_ref().clock_ms, Instant::now());
            }
            result
        };
        let result = if heartbeat {
            // On a slow link, a heartbeat may time out before the response arrives. A
            // separate task still records the clock sample.
            let call = tokio::spawn(tokio::time::timeout(SAMPLE_AGE_MAX, call));
            call_with_timeout(timeout, async { flatten_spawned(call.await) }).await
        } else {
            call_with_timeout(timeout, call).await
        };
        if result.is_err() && Bug::AppendNotStored.is_active() {
            return Ok(Ok(rpc.last_log_id()));
        }
        let response = self.log_reachability(result)?;
        Ok(self.process_append_response(response, sent)?)
    }

    pub(super) async fn vote_or_pre_vote(
        &self,
        rpc: VoteRequest<Types>,
        pre_vote: bool,
        option: RPCOption,
    ) -> Result<VoteResponse<Types>, RPCError<Types>> {
        let mut client = self.client()?;
        let request = proto::VoteRequest {
            vote: Some(codec::vote_to_proto(&rpc.vote)),
            last_log_id: rpc.last_log_id.as_ref().map(codec::log_id_to_proto),
            pre_vote,
            leader_transfer: rpc.leadership_transfer_from.is_some(),
            position: Some(self.rollback.own_position()),
        };
        let timeout = option.hard_ttl().max(VOTE_TIMEOUT);
        let response =
            self.log_reachability(call_with_timeout(timeout, client.vote(request)).await)?;
        self.check_unfenced()?;
        self.record_disk_position(response.position.as_ref())?;
        let vote = codec::require_vote(response.vote.as_ref(), "VoteResponse.vote");
        let vote = vote.map_err(|error| Unreachable::new(&error))?;
        self.check_term(&vote)?;
        if response.clock_ms != 0 {
            self.clock.record_sample(self.target, response.clock_ms, Instant::now());
        }
        let last_log_id = response.last_log_id.as_ref().map(codec::log_id_from_proto);
        Ok(VoteResponse::new(vote, last_log_id, response.vote_granted))
    }
}

/// Flattens the result of a call that was spawned with a timeout.
fn flatten_spawned<T>(
    ended: Result<Result<Result<T, Status>, tokio::time::error::Elapsed>, tokio::task::JoinError>,
) -> Result<T, Status> {
    match ended {
        Ok(Ok(result)) => result,
        Ok(Err(elapsed)) => Err(Status::deadline_exceeded(elapsed.to_string())),
        Err(error) => Err(Status::internal(error.to_string())),
    }
}

/// Awaits a call. Every failure counts as unreachable so that openraft backs off, because a peer
/// that refuses one call will refuse the next call too.
pub(super) async fn call_with_timeout<T>(
    timeout: Duration,
    call: impl Future<Output = Result<tonic::Response<T>, Status>>,
) -> Result<T, Unreachable<Types>> {
    match tokio::time::timeout(timeout, call).await {
        Ok(Ok(response)) => Ok(response.into_inner()),
        Ok(Err(status)) => Err(Unreachable::new(&status)),
        Err(elapsed) => Err(Unreachable::new(&elapsed)),
    }
}

/// Encodes entries until `bytes_max` is reached, but at least one entry. If entries remain, also
/// returns the id of the last encoded entry.
pub(crate) fn encode_within(
    rpc: &AppendEntriesRequest<Types>,
    bytes_max: usize,
) -> (Vec<Bytes>, Option<LogId>) {
    let mut encoded = Vec::with_capacity(rpc.entries.len());
    let mut bytes = 0;
    for entry in &rpc.entries {
        if bytes >= bytes_max {
            break;
        }
        let one = Bytes::from(codec::encode_entry(entry));
        bytes += one.len();
        encoded.push(one);
    }
    let cut = encoded.len() < rpc.entries.len();
    let last = rpc.entries.get(encoded.len().wrapping_sub(1)).map(|entry| entry.log_id);
    (encoded, last.filter(|_| cut))
}

fn append_result_from_proto(
    response: proto::AppendEntriesResponse,
    sent: SentRange,
) -> Result<AppendResult<Types>, Status> {
    use proto::append_entries_response::Result;
    let invalid = |what| Status::internal(format!("the follower reported {what}"));
    match response.result.ok_or_else(|| invalid("no result"))? {
        Result::Success(_) => Ok(Ok(sent.last)),
        Result::PartialSuccess(id) => {
            let reached = Some(codec::log_id_from_proto(&id));
            match (sent.prev..=sent.last).contains(&reached) {
                true => Ok(Ok(reached)),
                false => Err(invalid("an entry that it was not sent")),
            }
        }
        Result::Conflict(_) => match sent.prev {
            Some(log_id) => Ok(Err(AppendError::Conflict { log_id, hint: None })),
            None => Err(invalid("a conflict for an append without a previous entry")),
        },
        Result::HigherVote(vote) => Ok(Err(AppendError::HigherVote(codec::vote_from_proto(&vote)))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::types::{Command, Entry, Leader, Payload};

    #[test]
    fn a_follower_acknowledges_only_entries_that_it_was_sent() {
        use proto::append_entries_response::Result;
        let id = |index| LogId::new(Leader { term: 1, node_id: 1 }, index);
        let decode = |result, prev| {
            let response = proto::AppendEntriesResponse { result, ..Default::default() };
            append_result_from_proto(response, SentRange { prev, last: Some(id(7)) }).ok()
        };
        let partial = |index| Some(Result::PartialSuccess(codec::log_id_to_proto(&id(index))));
        assert_eq!(decode(Some(Result::Success(true)), Some(id(4))), Some(Ok(Some(id(7)))));
        assert_eq!(decode(partial(6), Some(id(4))), Some(Ok(Some(id(6)))));
        assert_eq!(decode(partial(8), Some(id(4))), None);
        assert_eq!(decode(partial(3), Some(id(4))), None);
        let conflict = Err(AppendError::Conflict { log_id: id(4), hint: None });
        assert_eq!(decode(Some(Result::Conflict(true)), Some(id(4))), Some(conflict));
        assert_eq!(decode(Some(Result::Conflict(true)), None), None);
        assert_eq!(decode(None, None), None);
    }

    #[test]
    fn a_long_append_is_cut_and_says_where() {
        let entry = |index| Entry {
            log_id: LogId::new(Leader { term: 1, node_id: 1 }, index),
            payload: Payload {
                command: Some(Command::from_bytes(vec![0; 1000].into())),
                membership: None,
            },
        };
        let request = AppendEntriesRequest {
            vote: Vote { leader_id: Leader { term: 1, node_id: 1 }, committed: true },
            prev_log_id: None,
            entries: (0..5).map(entry).collect(),
            leader_commit: None,
        };
        let cut_at = |bytes_max| {
            let (encoded, last) = encode_within(&request, bytes_max);
            (encoded.len(), last.map(|id| id.index))
        };
        assert_eq!(cut_at(1), (1, Some(0)));
        assert_eq!(cut_at(2_500), (3, Some(2)));
        assert_eq!(cut_at(10_000), (5, None));
        let heartbeat = AppendEntriesRequest { entries: Vec::new(), ..request.clone() };
        assert_eq!(encode_within(&heartbeat, 10), (Vec::new(), None));
    }
}
