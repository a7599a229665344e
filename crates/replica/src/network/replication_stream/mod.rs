//! The sending side of a replication stream: pipelined AppendEntries requests to one follower.
//!
//! openraft sends each new commit index in a separate request without entries, a *commit notice*.
//! If every request waited for the previous response, a commit would take twice as long on a slow
//! link.
//!
//! A *session* is one call of openraft's `stream_append`, and lasts until the requests end or an
//! append fails. The first request is a unary call, which is enough for a heartbeat or a probe. A
//! second request opens a gRPC stream for the rest, and the responses arrive in the order of the
//! requests. A reconnect also ends a session, without an error, so openraft sends the rest in a new
//! session on the new connection, and does not back off.

#[cfg(test)]
mod session_tests;

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use conclave_proto::raft as proto;
use futures::stream::{BoxStream, StreamExt, iter, unfold};
use futures::{Stream, TryStreamExt};
use openraft::errors::{RPCError, Unreachable};
use openraft::network::RPCOption;
use openraft::raft::AppendEntriesRequest;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc, watch};
use tokio::time::{Instant, sleep_until, timeout_at};
use tonic::{Status, Streaming};

use super::client::{APPEND_BYTES, PeerNetwork, SentRange, encode_within};
use super::pace::{Hold, Pace};
use crate::types::{RaftId, Types};

/// The number of requests in flight. A larger window would only split the entries into smaller
/// requests.
const WINDOW: usize = 4;
/// After this wait, a request leaves although the window is full. [`RESPONSE_TIMEOUT`] bounds the
/// number of such requests.
const WINDOW_WAIT_MAX: Duration = Duration::from_millis(10);
/// The wait for a distant follower, whose window is not full because of load.
const DISTANT_WINDOW_WAIT_MAX: Duration = Duration::from_millis(1);
/// How long a commit notice waits for the next entries, which carry the same commit index. Sent at
/// once, the notice wakes both followers before the client gets its response. With more than 2 ms,
/// followers lag so much that their requests read outdated records.
const COMMIT_NOTICE_DELAY: Duration = Duration::from_millis(2);
/// Includes the follower's fsync.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(3);

type Request = AppendEntriesRequest<Types>;
pub(crate) type AppendResult = Result<openraft::raft::AppendResult<Types>, RPCError<Types>>;

/// Runs one replication session: sends the requests of `input` until the input ends or an append
/// fails.
pub(crate) fn send_pipelined<S>(
    network: PeerNetwork,
    input: S,
    option: RPCOption,
) -> impl Stream<Item = AppendResult> + Send
where
    S: Stream<Item = Request> + Send + Unpin + 'static,
{
    unfold(SessionState::FirstCall(input), move |state| {
        let (network, option) = (network.clone(), option.clone());
        async move { state.step(network, option).await }
    })
}

enum SessionState<S> {
    FirstCall(S),
    NeedsStream(S),
    Open(Box<ReplicationStream>),
    Ended,
}

impl<S> SessionState<S>
where
    S: Stream<Item = Request> + Send + Unpin + 'static,
{
    async fn step(self, network: PeerNetwork, option: RPCOption) -> Option<(AppendResult, Self)> {
        let mut open = match self {
            SessionState::FirstCall(mut input) => {
                let request = input.next().await?;
                let last = request.last_log_id();
                let appended = network.send_append(request, option).await;
                // If only some of the entries were sent, openraft sends the rest in a new session.
                let should_continue = matches!(&appended, Ok(Ok(reached)) if *reached == last);
                return Some((
                    appended,
                    if should_continue {
                        SessionState::NeedsStream(input)
                    } else {
                        SessionState::Ended
                    },
                ));
            }
            SessionState::NeedsStream(mut input) => {
                let next = input.next().await?;
                let input = pace_requests(
                    iter([next]).chain(input),
                    network.peers.pace.clone(),
                    network.target,
                );
                match ReplicationStream::open(network, input.boxed()).await {
                    Ok(open) => Box::new(open),
                    Err(error) => return Some((Err(error.into()), SessionState::Ended)),
                }
            }
            SessionState::Open(open) => open,
            SessionState::Ended => return None,
        };
        let appended = open.next().await?;
        let should_continue = matches!(appended, Ok(Ok(_)));
        Some((
            appended,
            if should_continue { SessionState::Open(open) } else { SessionState::Ended },
        ))
    }
}

/// An open stream to one follower, with the requests in flight.
struct ReplicationStream {
    network: PeerNetwork,
    responses: Streaming<proto::AppendEntriesResponse>,
    in_flight: mpsc::UnboundedReceiver<PendingRequest>,
}

/// A request that waits for its response.
struct PendingRequest {
    range: SentRange,
    sent_at: Instant,
    /// The request's place in the window.
    _permit: Option<OwnedSemaphorePermit>,
}

impl ReplicationStream {
    async fn open(
        network: PeerNetwork,
        input: BoxStream<'static, Request>,
    ) -> Result<Self, Unreachable<Types>> {
        let reconnects = network.peers.watch_reconnects();
        let mut client = network.client()?;
        let (sent, in_flight) = mpsc::unbounded_channel();
        let sender = RequestSender {
            network: network.clone(),
            input,
            rest: None,
            window: Arc::new(Semaphore::new(WINDOW)),
            sent,
            reconnects,
        };
        let requests = unfold(sender, |mut sender| async move {
            let request = sender.next().await?;
            Some((request, sender))
        });
        let opening = client.append_stream(requests);
        let responses = match tokio::time::timeout(RESPONSE_TIMEOUT, opening).await {
            Ok(opened) => opened.map_err(|status| Unreachable::new(&status))?.into_inner(),
            Err(elapsed) => return Err(Unreachable::new(&elapsed)),
        };
        Ok(Self { network, responses, in_flight })
    }

    /// The result of the oldest request in flight. `None` at the normal end of the session.
    async fn next(&mut self) -> Option<AppendResult> {
        let Some(sent) = self.in_flight.recv().await else {
            // Either openraft has nothing more to send, or the connection has failed. openraft
            // polls a closed session to its end, so a silent follower must not keep it open.
            let end = tokio::time::timeout(RESPONSE_TIMEOUT, self.responses.try_next());
            let end = end.await.ok()?.err()?;
            return Some(Err(Unreachable::new(&end).into()));
        };
        let deadline = sent.sent_at + RESPONSE_TIMEOUT;
        let response = match timeout_at(deadline, self.responses.message()).await {
            Ok(Ok(Some(response))) => response,
            Ok(Ok(None)) => {
                let closed = Status::unavailable("the peer closed the stream");
                return Some(Err(Unreachable::new(&closed).into()));
            }
            Ok(Err(status)) => return Some(Err(Unreachable::new(&status).into())),
            Err(elapsed) => return Some(Err(Unreachable::new(&elapsed).into())),
        };
        let round_trip = sent.sent_at.elapsed();
        self.network.round_trips.observe(round_trip);
        if sent.range.prev != sent.range.last {
            self.network.round_trips.appends.observe(round_trip);
        }
        Some(self.network.process_append_response(response, sent.range).map_err(RPCError::from))
    }
}

/// Produces the messages of the stream.
struct RequestSender {
    network: PeerNetwork,
    input: BoxStream<'static, Request>,
    /// The entries that did not fit into the previous message.
    rest: Option<Request>,
    window: Arc<Semaphore>,
    sent: mpsc::UnboundedSender<PendingRequest>,
    reconnects: watch::Receiver<()>,
}

impl RequestSender {
    async fn next(&mut self) -> Option<proto::AppendEntriesRequest> {
        let wait_max = match self.network.round_trips.is_distant(Instant::now().into_std()) {
            true => DISTANT_WINDOW_WAIT_MAX,
            false => WINDOW_WAIT_MAX,
        };
        // End the request body together with the session. The transport keeps an unfinished body
        // alive, and `input` with its handle of the log.
        let (permit, request) = tokio::select! {
            () = self.sent.closed() => return None,
            _ = self.reconnects.changed() => return None,
            next = Self::next_in_window(&self.window, wait_max, &mut self.rest, &mut self.input) => next?,
        };
        self.network.check_unfenced().ok()?;
        let (request, entries, rest) = split_request(request, APPEND_BYTES);
        let range = SentRange { prev: request.prev_log_id, last: request.last_log_id() };
        let message = self.network.append_message(&request, entries);
        self.rest = rest;
        let sent_at = Instant::now();
        self.sent.send(PendingRequest { range, sent_at, _permit: permit }).ok()?;
        Some(message)
    }

    /// Waits for a place in the window, then for the next request.
    async fn next_in_window(
        window: &Arc<Semaphore>,
        wait_max: Duration,
        rest: &mut Option<Request>,
        input: &mut BoxStream<'static, Request>,
    ) -> Option<(Option<OwnedSemaphorePermit>, Request)> {
        let permit = tokio::time::timeout(wait_max, Arc::clone(window).acquire_owned());
        let permit = permit.await.ok().and_then(Result::ok);
        let request = match rest.take() {
            Some(rest) => rest,
            None => input.next().await?,
        };
        Some((permit, request))
    }
}

/// Applies the follower's hold. openraft collects the entries while nobody takes its next request.
///
/// Also drops a request without entries if another follows in time. The later one begins after the
/// same entry and has the same or a higher commit index, so openraft accepts its response for both.
fn pace_requests(
    input: impl Stream<Item = Request> + Send + Unpin + 'static,
    pace: Arc<Pace>,
    follower: RaftId,
) -> impl Stream<Item = Request> + Send {
    unfold((input.fuse(), pace), move |(mut input, pace)| async move {
        pace.wait(follower, Hold::Entries, Instant::now()).await;
        let mut request = input.next().await?;
        if request.entries.is_empty() {
            let since = Instant::now();
            let delay = async {
                pace.wait(follower, Hold::CommitNotices, since).await;
                sleep_until(since + COMMIT_NOTICE_DELAY).await;
            };
            let mut in_time = pin!(input.by_ref().take_until(delay));
            while request.entries.is_empty()
                && let Some(next) = in_time.next().await
            {
                request = next;
            }
        }
        Some((request, (input, pace)))
    })
}

/// Splits a request at `bytes_max`. Returns the first part, the encoded entries of the first part,
/// and the remainder.
fn split_request(mut request: Request, bytes_max: usize) -> (Request, Vec<Bytes>, Option<Request>) {
    let (encoded, cut) = encode_within(&request, bytes_max);
    let rest = cut.map(|last| AppendEntriesRequest {
        entries: request.entries.split_off(encoded.len()),
        prev_log_id: Some(last),
        vote: request.vote,
        leader_commit: request.leader_commit,
    });
    (request, encoded, rest)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::types::{Command, Entry, Leader, LogId, Payload, Vote};

    const LEADER: Leader = Leader { term: 1, node_id: 1 };

    /// Appends the entries `from..end`, and says that the log is committed up to `commit`.
    fn request(from: u64, end: u64, commit: u64) -> Request {
        let entry = |index| Entry {
            log_id: LogId::new(LEADER, index),
            payload: Payload {
                command: Some(Command::from_bytes(vec![0; 1000].into())),
                membership: None,
            },
        };
        AppendEntriesRequest {
            vote: Vote { leader_id: LEADER, committed: true },
            prev_log_id: Some(LogId::new(LEADER, from - 1)),
            entries: (from..end).map(entry).collect(),
            leader_commit: Some(LogId::new(LEADER, commit)),
        }
    }

    #[tokio::test]
    async fn a_commit_notice_travels_with_the_next_entries_and_alone_if_there_are_none() {
        let given = [
            request(5, 7, 4),
            request(7, 7, 5),
            request(7, 7, 6),
            request(7, 9, 6),
            request(9, 9, 8),
        ];
        let sent =
            pace_requests(iter(given).chain(futures::stream::pending()).boxed(), Arc::default(), 2)
                .take(3);
        let commit = |request: &Request| request.leader_commit.map(|id| id.index);
        let sent: Vec<_> = sent.map(|it| (it.entries.len(), commit(&it))).collect().await;
        assert_eq!(sent, [(2, Some(4)), (2, Some(6)), (0, Some(8))]);
    }

    #[test]
    fn a_split_request_sends_all_entries_in_order() {
        let mut left = Some(request(7, 12, 6));
        let mut sent = Vec::new();
        while let Some(request) = left {
            let (cut, encoded, rest) = split_request(request, 1_500);
            assert_eq!(cut.entries.len(), encoded.len());
            let prev = cut.prev_log_id.map(|id| id.index);
            sent.push((prev, cut.last_log_id().map(|id| id.index)));
            left = rest;
        }
        assert_eq!(sent, [(Some(6), Some(8)), (Some(8), Some(10)), (Some(10), Some(11))]);
    }
}
