//! The attempts that are on their way to one node.
//!
//! The waiting attempts leave together once their group is full, or after [`WAIT_MAX`].

use std::error::Error as _;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use bytes::Bytes;
use conclave_proto::joined::{AWS_METHOD, CALLS_MAX};
use conclave_proto::v1::{JoinedCall, JoinedRequest, JoinedResponse, JoinedResult};
use conclave_proto::v1::{aws_server, kms_server};
use futures::future::join_all;
use http::uri::PathAndQuery;
use parking_lot::Mutex;
use prost::Message;
use tokio::sync::oneshot;
use tokio::time::{Instant, timeout};
use tonic::{Code, Request, Response, Status};

use crate::attempt::{REQUEST_ID, REVISION};
use crate::batch::status_of;
use crate::channel::{AttemptChannel, SendGate};
use crate::limits::REQUEST_BYTES_MAX;

const BATCH_PATH: &str = "/conclave.v1.Aws/CallJoined";
/// The longest wait for a group to fill. It bounds what a drop of the load adds to a call.
const WAIT_MAX: Duration = Duration::from_millis(3);
/// After a node has lacked the method or refused to join a signature, such calls travel alone for this long.
const JOINING_PAUSE: Duration = Duration::from_secs(10);
/// The node's limit for a message of the service.
const MESSAGE_BYTES_MAX: usize = 2 * REQUEST_BYTES_MAX;
/// Covers the request id, the method and the framing of a call.
const CALL_OVERHEAD_BYTES: usize = 128;

type AttemptResult = Result<Response<Bytes>, Status>;

/// One request to one node.
pub(super) struct Attempt {
    /// A method of `kms.proto`, or [`AWS_METHOD`].
    pub(super) method: &'static str,
    pub(super) is_signature: bool,
    pub(super) channel: AttemptChannel,
    pub(super) request: Request<Bytes>,
}

impl Attempt {
    pub(super) async fn send_alone(self) -> AttemptResult {
        let service = match self.method {
            AWS_METHOD => aws_server::SERVICE_NAME,
            _ => kms_server::SERVICE_NAME,
        };
        let path = PathAndQuery::try_from(format!("/{service}/{}", self.method));
        let path = path.expect("names of services and methods are plain words");
        self.channel.unary(path, self.request).await
    }

    fn gate(&self) -> &SendGate {
        &self.channel.1
    }

    fn encode(&self) -> Vec<u8> {
        let request_id = self.request.metadata().get(REQUEST_ID).and_then(|id| id.to_str().ok());
        let call = JoinedCall {
            request_id: request_id.expect("the retry loop adds the id").to_owned(),
            method: self.method.to_owned(),
            message: self.request.get_ref().to_vec(),
        };
        call.encode_to_vec()
    }
}

pub(super) struct NodeQueue {
    group: Mutex<Option<Group>>,
    /// Counts the groups that have left this queue and the queues of the other nodes.
    departures: Arc<AtomicUsize>,
    joins_from: Mutex<Instant>,
    joins_signatures_from: Mutex<Instant>,
}

struct Group {
    waiters: Vec<Waiter>,
    /// Hands the waiters to the task in [`NodeQueue::dispatch`].
    dispatcher: oneshot::Sender<Vec<Waiter>>,
}

struct Waiter {
    attempt: Box<Attempt>,
    /// The hash of the certificate that the attempt's channel presents.
    certificate: [u8; 32],
    outcome: oneshot::Sender<Outcome>,
}

enum Outcome {
    Ended(AttemptResult),
    /// No node has executed the attempt, and its caller sends it alone.
    Returned(Box<Attempt>),
}

impl NodeQueue {
    pub(super) fn new(departures: Arc<AtomicUsize>) -> Self {
        let now = || Mutex::new(Instant::now());
        Self {
            group: Mutex::default(),
            departures,
            joins_from: now(),
            joins_signatures_from: now(),
        }
    }

    /// Returns what the node would have answered to the attempt alone.
    pub(super) async fn send(
        self: Arc<Self>,
        attempt: Attempt,
        certificate: [u8; 32],
        group_len: usize,
    ) -> AttemptResult {
        let now = Instant::now();
        let is_paused = now < *self.joins_from.lock()
            || (attempt.is_signature && now < *self.joins_signatures_from.lock());
        if is_paused {
            self.departures.fetch_add(1, Ordering::Relaxed);
            return attempt.send_alone().await;
        }
        let (outcome, receiver) = oneshot::channel();
        self.enqueue(Waiter { attempt: Box::new(attempt), certificate, outcome }, group_len);
        match receiver.await {
            Ok(Outcome::Ended(result)) => result,
            Ok(Outcome::Returned(attempt)) => attempt.send_alone().await,
            Err(_) => Err(Status::cancelled("the batch was dropped")),
        }
    }

    fn enqueue(self: &Arc<Self>, waiter: Waiter, group_len: usize) {
        let mut open = self.group.lock();
        let group = open.get_or_insert_with(|| {
            let (dispatcher, closed) = oneshot::channel();
            // A task of its own, because any caller may leave before its neighbours.
            tokio::spawn(Arc::clone(self).dispatch(closed));
            Group { waiters: Vec::new(), dispatcher }
        });
        group.waiters.push(waiter);
        if group.waiters.len() >= group_len {
            self.close(&mut open);
        }
    }

    fn close(&self, open: &mut Option<Group>) {
        if let Some(Group { waiters, dispatcher }) = open.take() {
            self.departures.fetch_add(1, Ordering::Relaxed);
            // The task is gone only if the runtime stops.
            let _ = dispatcher.send(waiters);
        }
    }

    async fn dispatch(self: Arc<Self>, mut closed: oneshot::Receiver<Vec<Waiter>>) {
        let waiters = match timeout(WAIT_MAX, &mut closed).await {
            Ok(waiters) => waiters.unwrap_or_default(),
            Err(_) => {
                let mut open = self.group.lock();
                // The group may have just filled, and the open one is then the next group.
                if closed.is_empty() {
                    self.close(&mut open);
                }
                closed.try_recv().unwrap_or_default()
            }
        };
        let mut sending = Vec::new();
        for batch in pack(waiters) {
            sending.push(self.send_batch(batch));
        }
        join_all(sending).await;
    }

    async fn send_batch(&self, mut batch: Vec<Waiter>) {
        batch.retain(|waiter| !waiter.outcome.is_closed());
        if batch.len() < 2 {
            return return_attempts(batch);
        }
        let calls: Vec<_> =
            batch.iter().map(|it| (it.attempt.gate().clone(), it.attempt.encode())).collect();
        let mut request = Request::new(move || encode_batch(calls));
        // The node refuses a delayed batch by the time in the headers of its oldest attempt.
        *request.metadata_mut() = batch[0].attempt.request.metadata().clone();
        let channel = AttemptChannel(batch[0].attempt.channel.0.clone(), SendGate::default());
        let path = PathAndQuery::from_static(BATCH_PATH);
        let response = tokio::select! {
            biased;
            response = channel.unary_deferred(path, request) => response,
            () = until_abandoned(&mut batch) => return,
        };
        if response.is_ok() {
            // The results are only those of the attempts that were sent.
            batch.retain(|waiter| waiter.attempt.gate().pass());
        }
        match response.and_then(|response| decode_results(response.into_inner(), batch.len())) {
            Ok(results) => {
                for (Waiter { attempt, outcome, .. }, result) in batch.into_iter().zip(results) {
                    if attempt.is_signature && may_be_unjoinable(&result) {
                        *self.joins_signatures_from.lock() = Instant::now() + JOINING_PAUSE;
                        let _ = outcome.send(Outcome::Returned(attempt));
                    } else {
                        let _ = outcome.send(Outcome::Ended(to_attempt_result(result)));
                    }
                }
            }
            Err(status) if status.code() == Code::Unimplemented => {
                *self.joins_from.lock() = Instant::now() + JOINING_PAUSE;
                return_attempts(batch);
            }
            // The node has throttled the batch unread, and may still admit some of its calls.
            Err(status)
                if status.code() == Code::ResourceExhausted && status.source().is_none() =>
            {
                return_attempts(batch);
            }
            Err(status) => {
                for waiter in batch {
                    let _ = waiter.outcome.send(Outcome::Ended(Err(status.clone())));
                }
            }
        }
    }
}

/// Splits the waiters into batches that a node accepts, each with one certificate.
fn pack(waiters: Vec<Waiter>) -> Vec<Vec<Waiter>> {
    let mut batches = Vec::new();
    let mut batch: Vec<Waiter> = Vec::new();
    let mut batch_bytes = 0;
    for waiter in waiters {
        let bytes = waiter.attempt.request.get_ref().len() + CALL_OVERHEAD_BYTES;
        let is_full = batch.len() == CALLS_MAX || batch_bytes + bytes > MESSAGE_BYTES_MAX;
        if is_full || batch.first().is_some_and(|first| first.certificate != waiter.certificate) {
            batches.push(std::mem::take(&mut batch));
            batch_bytes = 0;
        }
        batch_bytes += bytes;
        batch.push(waiter);
    }
    batches.push(batch);
    batches
}

/// Passes the gates, and leaves out the withdrawn calls. It runs only once there is a connection,
/// because from then on, each caller must assume that its call may have been executed.
fn encode_batch(calls: Vec<(SendGate, Vec<u8>)>) -> Bytes {
    let calls = calls.into_iter().filter_map(|(gate, call)| gate.pass().then_some(call)).collect();
    JoinedRequest { calls }.encode_to_vec().into()
}

fn return_attempts(batch: Vec<Waiter>) {
    for Waiter { attempt, outcome, .. } in batch {
        let _ = outcome.send(Outcome::Returned(attempt));
    }
}

/// Waits until all callers have left, for instance after their timeouts.
async fn until_abandoned(batch: &mut [Waiter]) {
    for waiter in batch {
        waiter.outcome.closed().await;
    }
}

/// The retry loop takes the error for a broken connection, after which the outcome is unknown.
fn decode_results(message: Bytes, len: usize) -> Result<Vec<JoinedResult>, Status> {
    match JoinedResponse::decode(message) {
        Ok(JoinedResponse { results }) if results.len() == len => Ok(results),
        _ => Err(Status::internal("the response does not match the calls of the batch")),
    }
}

/// A node calls a joined signature invalid if the key is in a key store, and an older node always does.
/// Without a revision, nothing has run.
fn may_be_unjoinable(result: &JoinedResult) -> bool {
    let code = result.error.as_ref().map(|error| Code::from(error.code));
    code == Some(Code::InvalidArgument) && result.revision.is_empty()
}

fn to_attempt_result(result: JoinedResult) -> AttemptResult {
    if let Some(error) = result.error {
        return Err(status_of(error, &result.revision));
    }
    let mut response = Response::new(Bytes::from(result.message));
    if let Ok(revision) = result.revision.parse() {
        response.metadata_mut().insert(REVISION, revision);
    }
    Ok(response)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_call_is_either_in_the_batch_or_withdrawn() {
        let calls = [1, 2, 3].map(|byte| (SendGate::default(), vec![byte]));
        assert!(calls[1].0.withdraw());
        let sent = JoinedRequest::decode(encode_batch(calls.to_vec())).unwrap();
        assert_eq!(sent.calls, [[1], [3]]);
        assert_eq!(calls.map(|(gate, _)| gate.withdraw()), [false, true, false]);
    }
}
