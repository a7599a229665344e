//! Calls that the agent has joined into one batch.
//!
//! Each call runs like an item of [`crate::batch`], but its neighbours come from other programs,
//! which have not asked to wait for it. So the node gives up a call that lags far behind, and
//! reports an unknown outcome. The agent then repeats that call alone.

use std::pin::pin;
use std::time::Duration;

use conclave_aws::REQUEST_BYTES_MAX;
use conclave_kms::params::RequestId;
use conclave_kms::{Caller, Request, Response};
use conclave_proto::joined::{AWS_METHOD, CALLS_MAX, is_joinable, joinable_operation};
use conclave_proto::v1::{AwsRequest, AwsResponse, JoinedCall, JoinedResult};
use futures::StreamExt;
use futures::stream::FuturesUnordered;
use prost::{DecodeError, Message};
use tokio::time::{Instant, timeout_at};

use super::request::check_region;
use crate::batch::time_slice::TimeSlice;
use crate::caller::CallMeta;
use crate::codec::{Codec, find_codecs};
use crate::error::{RequestError, invalid, outcome_unknown, revision_text};
use crate::service::KeyService;

/// How long the first audited result waits for the remaining calls, beyond twice its own duration. That
/// duration allows for a later Raft entry and a conflict, however slow or distant the quorum is.
const LAG_MAX: Duration = Duration::from_millis(100);

/// The sender of joined calls.
pub struct JoinedCalls<'a> {
    /// Each call replaces the request id, and may replace the user agent.
    pub caller: &'a Caller,
    /// The name whose rate limit and queues the calls use.
    pub quota_name: &'a str,
    /// The time since the first attempt.
    pub age: Duration,
}

impl JoinedCalls<'_> {
    /// Executes encoded messages `JoinedCall`, and returns their results in the same order. The
    /// listener has already counted the batch towards the rate limit, which pays for the first call.
    ///
    /// # Errors
    /// If there is no call or too many, or the principal's queue is full. Nothing has run then.
    pub async fn execute(
        &self,
        service: &impl KeyService,
        calls: Vec<Vec<u8>>,
    ) -> Result<Vec<JoinedResult>, RequestError> {
        if !(1..=CALLS_MAX).contains(&calls.len()) {
            return Err(invalid(format!("a batch takes 1 to {CALLS_MAX} calls")));
        }
        let _turn = service.take_batch_turn(self.quota_name, calls.len()).await?;
        let began = Instant::now();
        let slice = TimeSlice::new();
        let mut results: Vec<Option<JoinedResult>> = vec![None; calls.len()];
        let all_calls = async {
            let mut running = FuturesUnordered::new();
            let len = calls.len();
            for (index, call) in calls.into_iter().enumerate() {
                running.push(self.run_call(service, &slice, Position { index, len }, call));
            }
            let mut deadline: Option<Instant> = None;
            loop {
                let next = match deadline {
                    None => running.next().await,
                    Some(deadline) => timeout_at(deadline, running.next()).await.ok().flatten(),
                };
                let Some((index, result)) = next else { break };
                // A refusal without an audit entry says nothing about the time that a commit takes.
                if deadline.is_none() && !result.revision.is_empty() {
                    let now = Instant::now();
                    deadline = Some(now + 2 * (now - began) + LAG_MAX);
                }
                results[index] = Some(result);
            }
        };
        slice.renew_at_each_poll(all_calls).await;
        let lagged = || failure(outcome_unknown("the call was slower than the rest of its batch"));
        Ok(results.into_iter().map(|result| result.unwrap_or_else(lagged)).collect())
    }

    async fn run_call(
        &self,
        service: &impl KeyService,
        slice: &TimeSlice,
        position: Position,
        encoded: Vec<u8>,
    ) -> (usize, JoinedResult) {
        let result = pin!(self.execute_call(service, position, encoded));
        (position.index, slice.run(result).await.unwrap_or_else(failure))
    }

    async fn execute_call(
        &self,
        service: &impl KeyService,
        Position { index, len }: Position,
        encoded: Vec<u8>,
    ) -> Result<JoinedResult, RequestError> {
        if index > 0 {
            service.admit(self.quota_name)?;
        }
        let CheckedCall { meta, aws_region, request, encode } =
            CheckedCall::parse(&encoded, self.age)?;
        if let Some(region) = &aws_region {
            check_region(service, region)?;
        }
        let request = request?;
        let caller = Caller {
            retry_of: meta.retry_of(),
            request_id: meta.request_id,
            user_agent: meta.user_agent.or_else(|| self.caller.user_agent.clone()),
            reason: meta.reason.or_else(|| self.caller.reason.clone()),
            ..self.caller.clone()
        };
        let executed = service.execute_joined(&caller, meta.age, request, index + 1 == len).await?;
        let revision = revision_text(&executed.domain, executed.revision);
        let body = encode(executed.response)?;
        let message =
            if aws_region.is_some() { AwsResponse { body }.encode_to_vec() } else { body };
        Ok(JoinedResult { message, error: None, revision })
    }
}

/// The place of a call in its message.
#[derive(Clone, Copy)]
struct Position {
    index: usize,
    len: usize,
}

/// A parsed `JoinedCall`.
pub struct CheckedCall {
    meta: CallMeta,
    /// `None` unless the call is of the AWS API.
    aws_region: Option<String>,
    /// As for a single call, a wrong region takes precedence over an invalid request.
    request: Result<Request, RequestError>,
    encode: fn(Response) -> Result<Vec<u8>, RequestError>,
}

impl CheckedCall {
    /// Parses a call of a batch whose first attempt is `age` old.
    ///
    /// # Errors
    /// If the call is too large or malformed, or its operation cannot be joined.
    pub fn parse(encoded: &[u8], age: Duration) -> Result<Self, RequestError> {
        if encoded.len() > REQUEST_BYTES_MAX {
            return Err(invalid(format!("a joined call may have {REQUEST_BYTES_MAX} bytes")));
        }
        let malformed = |_: DecodeError| invalid("the joined call is malformed");
        let not_joinable = || invalid("this node cannot join the operation; send a single call");
        let call = JoinedCall::decode(encoded).map_err(malformed)?;
        let request_id = RequestId::parse(&call.request_id)?;
        let meta = CallMeta { request_id, age, user_agent: None, reason: None };
        if call.method != AWS_METHOD {
            let codecs = find_codecs(&call.method).filter(|_| is_joinable(&call.method));
            let Codec { decode, encode } = codecs.ok_or_else(not_joinable)?.grpc;
            let request = decode(call.message.into());
            return Ok(Self { meta, aws_region: None, request, encode });
        }
        let aws = AwsRequest::decode(call.message.as_slice()).map_err(malformed)?;
        let codec = joinable_operation(&aws).and_then(|name| find_codecs(name)?.aws);
        let Codec { decode, encode } = codec.ok_or_else(not_joinable)?;
        let meta = meta.with_sdk(&aws)?;
        Ok(Self { meta, aws_region: Some(aws.region), request: decode(aws.body.into()), encode })
    }

    /// The request, unless it is invalid.
    pub fn request(&self) -> Option<&Request> {
        self.request.as_ref().ok()
    }
}

fn failure(mut error: RequestError) -> JoinedResult {
    let revision = error.revision.take().unwrap_or_default();
    JoinedResult { message: Vec::new(), error: Some(error.into()), revision }
}
