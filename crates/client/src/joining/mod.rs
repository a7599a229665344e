//! A client that joins concurrent uses of keys into batches, for `conclave agent`.
//!
//! Each call goes through the ordinary retry loop, with its own request id, timeout and error. Only
//! its first attempt may share a message with other calls to the same node. A retry travels alone,
//! so a call that a node has given up delays no neighbour again.
//!
//! The calls form *groups*, whose size follows the load (`demand.rs`). A group fills the queue of one
//! node (`queue.rs`). Small groups go to the leader, and large ones to the near nodes in turn.

mod demand;
mod queue;

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use bytes::Bytes;
use conclave_proto::joined::{AWS_METHOD, is_joinable, joinable_operation};
use conclave_proto::v1::{AwsRequest, AwsResponse};
use futures::FutureExt;
use futures::future::BoxFuture;
use memchr::memmem;
use parking_lot::Mutex;
use prost::Message;
use tokio::time::Instant;
use tonic::Request;

use self::demand::{Demand, Dispatch};
use self::queue::{Attempt, NodeQueue};
use crate::attempt::ATTEMPT_AGE_MS;
use crate::call::Client;
use crate::channel::AttemptChannel;
use crate::endpoint::Endpoint;
use crate::error::ClientError;
use crate::limits::PLAINTEXT_BYTES_MAX;
use crate::methods::decode_reply;
use crate::reply::Reply;
use crate::request_id::RequestId;
use crate::retry::CallKind;
use crate::routing::balance::FirstChoice;

const SIGN: &str = "Sign";
/// A larger request of the AWS API travels alone. The largest plaintext and context still fit.
const AWS_BYTES_MAX: usize = 16 * 1024;
/// A request with one of these texts may be slow, and travels alone so that the node does not give
/// it up. A plaintext with these bytes only loses the batch.
///
/// The first two texts begin the alias of a managed key, whose first use creates the key and waits for
/// the key journal; JSON may escape a slash. The others are in the names of slow algorithms.
const SLOW_MARKS: [&[u8]; 7] = [
    b"alias/aws/",
    br"alias\/aws\/",
    b"RSAES_",
    b"RSASSA_",
    b"ML_DSA_",
    b"ECDSA_SHA_384",
    b"ECDSA_SHA_512",
];

/// The client of one domain. Clones share their batches. Not part of the stable interface.
#[doc(hidden)]
#[derive(Clone)]
pub struct JoiningClient {
    client: Client,
    groups: Arc<Groups>,
}

struct Groups {
    /// In the order of the endpoints.
    queues: Vec<Arc<NodeQueue>>,
    /// The number of groups that have left, which selects the node for the next group.
    departures: Arc<AtomicUsize>,
    demand: Mutex<Demand>,
}

/// Counts towards the demand until it is dropped.
struct RunningCall<'a> {
    demand: &'a Mutex<Demand>,
    dispatch: Dispatch,
    began: Instant,
}

impl<'a> RunningCall<'a> {
    fn begin(demand: &'a Mutex<Demand>) -> Self {
        let began = Instant::now();
        let dispatch = demand.lock().begin_call(began.into_std());
        Self { demand, dispatch, began }
    }
}

impl Drop for RunningCall<'_> {
    fn drop(&mut self) {
        self.demand.lock().end_call(self.began.elapsed());
    }
}

impl JoiningClient {
    /// Joins the calls that go through the new value.
    pub fn new(client: Client) -> Self {
        let departures = Arc::new(AtomicUsize::new(0));
        let new_queue = |_| Arc::new(NodeQueue::new(Arc::clone(&departures)));
        let queues = client.endpoints().map(new_queue).collect();
        let demand = Mutex::new(Demand::new(Instant::now().into_std()));
        Self { client, groups: Arc::new(Groups { queues, departures, demand }) }
    }

    /// The client for single calls.
    pub fn client(&self) -> &Client {
        &self.client
    }

    /// See [`Client::on_unsaved_change`]. No change is ever joined.
    pub fn on_unsaved_change(&self, observer: impl Fn() + Send + Sync + 'static) -> Self {
        Self { client: self.client.on_unsaved_change(observer), groups: Arc::clone(&self.groups) }
    }

    /// Like [`Client::call_aws`], under `request_id`.
    ///
    /// # Errors
    /// See [`ClientError`].
    pub async fn call_aws(
        &self,
        request_id: RequestId,
        request: AwsRequest,
    ) -> Result<Reply<AwsResponse>, ClientError> {
        let client = self.client.with_request_id(request_id);
        let is_signature = match joinable_operation(&request) {
            Some(operation) if request.encoded_len() <= AWS_BYTES_MAX => operation == SIGN,
            _ => return client.call_aws(request).await,
        };
        let started = Instant::now();
        let message = request.encode_to_vec().into();
        let reply = self.call(client, AWS_METHOD, is_signature, message).await?;
        decode_reply(CallKind::Write, started, reply)
    }

    /// Calls a method of `kms.proto` with an encoded request, and returns the encoded response.
    ///
    /// # Errors
    /// Returns `request` if it needs the method of [`Client`]: because the operation cannot be
    /// joined, or because the request is large enough for that method to refuse it.
    pub fn try_call(
        &self,
        method: &'static str,
        request: Vec<u8>,
    ) -> Result<BoxFuture<'_, EncodedReply>, Vec<u8>> {
        if !is_joinable(method) || request.len() > PLAINTEXT_BYTES_MAX {
            return Err(request);
        }
        Ok(self.call(self.client.clone(), method, method == SIGN, request.into()))
    }

    fn call(
        &self,
        mut client: Client,
        method: &'static str,
        is_signature: bool,
        message: Bytes,
    ) -> BoxFuture<'_, EncodedReply> {
        async move {
            let is_slow = SLOW_MARKS.iter().any(|mark| memmem::find(&message, mark).is_some());
            // Only the holder of a certificate may send a batch.
            let first_certificate = client.certificate_hash().filter(|_| !is_slow);
            let running = first_certificate.map(|_| RunningCall::begin(&self.groups.demand));
            let Dispatch { group_len, prefers_leader } =
                running.as_ref().map_or(Dispatch::ALONE, |running| running.dispatch);
            client.first_choice = prefers_leader.then_some(FirstChoice::Leader);
            client.turn = (group_len > 1).then(|| self.groups.departures.load(Ordering::Relaxed));
            let send = |endpoint: &Endpoint, channel: AttemptChannel, request: Request<Bytes>| {
                // After a replacement, the certificate of `channel` is uncertain.
                let certificate = first_certificate.filter(|first| {
                    group_len > 1
                        && !request.metadata().contains_key(ATTEMPT_AGE_MS)
                        && client.certificate_hash() == Some(*first)
                });
                let node = client.endpoints().position(|known| known == endpoint);
                let queue = node.map(|node| Arc::clone(&self.groups.queues[node]));
                let attempt = Attempt { method, is_signature, channel, request };
                async move {
                    match queue.zip(certificate) {
                        Some((queue, certificate)) => {
                            queue.send(attempt, certificate, group_len).await
                        }
                        None => attempt.send_alone().await,
                    }
                }
            };
            match client.call(CallKind::Write, message.clone(), &send).await {
                // Each node has its own rate limit, and a throttled call has had no effect.
                Err(error) if prefers_leader && error.is_throttled() => {
                    self.groups.demand.lock().note_throttling();
                    let mut elsewhere = client.clone();
                    elsewhere.first_choice = Some(FirstChoice::Follower);
                    match elsewhere.has_first_choice() {
                        true => elsewhere.call(CallKind::Write, message, &send).await,
                        false => Err(error),
                    }
                }
                result => result,
            }
        }
        .boxed()
    }
}

type EncodedReply = Result<Reply<Bytes>, ClientError>;
