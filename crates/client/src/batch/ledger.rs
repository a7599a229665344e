//! The state of each item of a batch, across all calls and attempts. No I/O.
//!
//! An item is *open* until it is *settled* with a result. As for a single call, an item that a node
//! may have executed never ends as throttled or unreachable, but with an unknown outcome.
//!
//! After an attempt without results, the client halves the message, because a node refuses a
//! request that was under way for seconds. The client does not remember that a node lacks the call:
//! a refused batch costs little beside its single calls, and an upgrade takes effect at once.

use std::time::Instant;

use bytes::Bytes;
use conclave_proto::v1::batch_item::Request as ItemRequest;
use conclave_proto::v1::batch_result::Response as ItemResponse;
use conclave_proto::v1::{BatchError, BatchItem, BatchResponse, BatchResult};
use conclave_proto::{CAUSE_HEADER, Exception, RefusalCause};
use prost::Message;
use prost::encoding::message::{encode, encoded_len};
use tonic::{Code, Status};

use crate::attempt::{AttemptError, ERROR, OUTCOME_UNKNOWN, REVISION, classify_status};
use crate::channel::SendGate;
use crate::endpoint::Endpoint;
use crate::error::{ClientError, EndpointFailure, ServiceError, THROTTLED};
use crate::limits::{BATCH_BYTES_MAX, BATCH_ITEMS_MAX, PLAINTEXT_BYTES_MAX, REQUEST_BYTES_MAX};
use crate::reply::Reply;
use crate::request_id::RequestId;

/// The number of the field `items` in a `BatchRequest`.
const ITEMS_FIELD: u32 = 1;

/// The result of an item: the response to its operation, or the error of a single call.
pub type ItemResult = Result<Reply<ItemResponse>, ClientError>;

pub(super) struct Ledger {
    batch_id: RequestId,
    began: Instant,
    items: Vec<Item>,
    /// The items of the current call, as indexes. A retry takes no further items, because the audit
    /// log would mark them as retried.
    call: Vec<usize>,
    /// The attempts of all calls.
    attempts: Vec<Attempt>,
    /// Whether the newest attempt still lacks a response.
    is_unanswered: bool,
    /// The size of the next message. A node refuses a message that was under way for seconds, so
    /// the size is halved after each attempt without a response.
    bytes_max: usize,
}

struct Item {
    request_id: RequestId,
    message: BatchItem,
    result: Option<ItemResult>,
}

struct Attempt {
    gate: SendGate,
    /// The sorted indexes of the items whose outcome in this attempt is unknown.
    unknown: Vec<usize>,
}

/// The error of a whole call, from which each open item gets an error of its own.
pub(super) struct CallFailure {
    refusal: Option<ServiceError>,
    failures: Vec<EndpointFailure>,
}

impl CallFailure {
    pub(super) fn of(error: &ClientError) -> Self {
        match error {
            ClientError::Refused(refusal) => {
                Self { refusal: Some((**refusal).clone()), failures: Vec::new() }
            }
            ClientError::OutcomeUnknown { failures, .. }
            | ClientError::Unreachable { failures, .. } => {
                Self { refusal: None, failures: failures.clone() }
            }
            // The retry loop returns no other error.
            _ => Self { refusal: None, failures: Vec::new() },
        }
    }
}

impl Ledger {
    pub(super) fn new(batch_id: &RequestId, requests: Vec<ItemRequest>) -> Self {
        let mut items = Vec::with_capacity(requests.len());
        for (index, request) in requests.into_iter().enumerate() {
            let request_id = batch_id.of_item(index);
            let message = BatchItem { request_id: request_id.to_string(), request: Some(request) };
            items.push(Item { request_id, result: check_size(&message).err().map(Err), message });
        }
        Self {
            batch_id: batch_id.clone(),
            began: Instant::now(),
            items,
            call: Vec::new(),
            attempts: Vec::new(),
            is_unanswered: false,
            bytes_max: BATCH_BYTES_MAX,
        }
    }

    /// Chooses the items of the next call. False if all items are settled.
    pub(super) fn begin_call(&mut self) -> bool {
        self.call = self.fill_message(0..self.items.len());
        !self.call.is_empty()
    }

    /// The number of a new attempt, and its encoded `BatchRequest`.
    pub(super) fn begin_attempt(&mut self, gate: SendGate) -> (usize, Vec<u8>) {
        if std::mem::replace(&mut self.is_unanswered, true) {
            self.bytes_max = (self.bytes_max / 2).max(REQUEST_BYTES_MAX);
        }
        let sent = self.fill_message(self.call.iter().copied());
        let mut message = Vec::new();
        for index in &sent {
            encode(ITEMS_FIELD, &self.items[*index].message, &mut message);
        }
        self.attempts.push(Attempt { gate, unknown: sent });
        (self.attempts.len() - 1, message)
    }

    /// Settles the items that the response decides.
    ///
    /// # Errors
    /// The status for the retry loop, if an item of the attempt stays open.
    pub(super) fn end_attempt(
        &mut self,
        attempt: usize,
        endpoint: &Endpoint,
        response: Result<Bytes, Status>,
    ) -> Result<(), Status> {
        let response = response.inspect_err(|status| {
            let may_have_run = matches!(
                classify_status(status, endpoint, &self.batch_id),
                AttemptError::Retry(failed) if failed.possibly_applied
            );
            if !may_have_run {
                self.attempts[attempt].unknown.clear();
            }
        })?;
        self.is_unanswered = false;
        let results = BatchResponse::decode(response).unwrap_or_default().results;
        if results.len() != self.attempts[attempt].unknown.len() {
            return Err(malformed());
        }
        let sent = std::mem::take(&mut self.attempts[attempt].unknown);
        let mut reason = None;
        for (index, result) in sent.into_iter().zip(results) {
            if self.items[index].result.is_some() {
                continue;
            }
            match self.read_result(index, endpoint, result) {
                Ok(result) => self.items[index].result = Some(result),
                Err((failure, may_have_run)) => {
                    self.attempts[attempt].unknown.extend(may_have_run.then_some(index));
                    reason.get_or_insert(failure);
                }
            }
        }
        let Some(failure) = reason else { return Ok(()) };
        let cause = failure.cause();
        let status = match self.attempts[attempt].unknown.is_empty() {
            true => named_status(Code::Unavailable, Exception::Unspecified.name(), failure.message),
            false => named_status(Code::DeadlineExceeded, OUTCOME_UNKNOWN, failure.message),
        };
        Err(with_cause(status, cause.map_or("", RefusalCause::as_str)))
    }

    /// The index, the request id and the request of each open item.
    pub(super) fn open_items(&self) -> Vec<(usize, RequestId, ItemRequest)> {
        let open = self.items.iter().enumerate().filter(|(_, item)| item.result.is_none());
        open.filter_map(|(index, item)| {
            Some((index, item.request_id.clone(), item.message.request.clone()?))
        })
        .collect()
    }

    /// Settles an item with the result of a single call, which knows nothing of earlier attempts.
    pub(super) fn record_single_call(&mut self, index: usize, result: ItemResult) {
        let result = result.map_err(|error| {
            let had_no_effect =
                error.is_throttled() || matches!(error, ClientError::Unreachable { .. });
            if had_no_effect { self.error_of(index, &CallFailure::of(&error)) } else { error }
        });
        self.items[index].result = Some(result);
    }

    /// Fails the open items of the present call, and leaves the others for the next call.
    pub(super) fn fail_call(&mut self, failure: &CallFailure) {
        for index in std::mem::take(&mut self.call) {
            if self.items[index].result.is_none() {
                self.items[index].result = Some(Err(self.error_of(index, failure)));
            }
        }
    }

    pub(super) fn fail_open_items(&mut self, failure: &CallFailure) {
        for index in 0..self.items.len() {
            if self.items[index].result.is_none() {
                self.items[index].result = Some(Err(self.error_of(index, failure)));
            }
        }
    }

    /// Call after [`Self::begin_call`] has returned false.
    pub(super) fn take_results(&mut self) -> Vec<ItemResult> {
        self.items.drain(..).map(|item| item.result.expect("no item is open")).collect()
    }

    /// The first open items among `indexes` that fit into a message: at least one, if any is open.
    fn fill_message(&self, indexes: impl Iterator<Item = usize>) -> Vec<usize> {
        let mut chosen = Vec::new();
        let mut bytes = 0;
        for index in indexes.filter(|index| self.items[*index].result.is_none()) {
            bytes += encoded_len(ITEMS_FIELD, &self.items[index].message);
            if chosen.len() == BATCH_ITEMS_MAX || (bytes > self.bytes_max && !chosen.is_empty()) {
                break;
            }
            chosen.push(index);
        }
        chosen
    }

    /// The result of an item. Otherwise the reason for a retry, and whether the node may have
    /// executed the item.
    fn read_result(
        &self,
        index: usize,
        endpoint: &Endpoint,
        BatchResult { response, error, revision, .. }: BatchResult,
    ) -> Result<ItemResult, (EndpointFailure, bool)> {
        let Item { request_id, message, .. } = &self.items[index];
        let status = match (response, error) {
            (Some(value), None) if is_response_to(message, &value) => {
                let (request_id, endpoint) = (request_id.clone(), endpoint.clone());
                let revision = revision.parse().ok();
                return Ok(Ok(Reply { value, revision, request_id, endpoint }));
            }
            (None, Some(error)) => status_of(error, &revision),
            _ => malformed(),
        };
        match classify_status(&status, endpoint, request_id) {
            AttemptError::Final(refusal)
                if refusal.name == THROTTLED && self.may_have_run(index) =>
            {
                Err((refusal.into(), false))
            }
            AttemptError::Final(refusal) => Ok(Err(ClientError::Refused(refusal.into()))),
            AttemptError::Retry(failed) => Err((failed.failure, failed.possibly_applied)),
        }
    }

    /// Withdraws an attempt with the item that still waits for a connection, so that "no" stays true.
    fn may_have_run(&self, index: usize) -> bool {
        self.attempts
            .iter()
            .any(|it| it.unknown.binary_search(&index).is_ok() && !it.gate.withdraw())
    }

    fn error_of(&self, index: usize, failure: &CallFailure) -> ClientError {
        let request_id = self.items[index].request_id.clone();
        let after = self.began.elapsed();
        let mut failures = failure.failures.clone();
        match (failure.refusal.clone(), self.may_have_run(index)) {
            (None, false) => ClientError::Unreachable { request_id, after, failures },
            (Some(refusal), false) => {
                ClientError::Refused(Box::new(ServiceError { request_id, ..refusal }))
            }
            (refusal, true) => {
                failures.extend(refusal.map(EndpointFailure::from));
                ClientError::OutcomeUnknown { request_id, after, failures }
            }
        }
    }
}

/// The checks that a single call makes before it is sent.
fn check_size(item: &BatchItem) -> Result<(), ClientError> {
    if let Some(ItemRequest::Encrypt(request)) = &item.request
        && request.plaintext.len() > PLAINTEXT_BYTES_MAX
    {
        return Err(ClientError::PlaintextTooLarge { bytes: request.plaintext.len() });
    }
    match item.encoded_len() {
        0..=REQUEST_BYTES_MAX => Ok(()),
        bytes => Err(ClientError::RequestTooLarge { bytes, bytes_max: REQUEST_BYTES_MAX }),
    }
}

fn is_response_to(item: &BatchItem, response: &ItemResponse) -> bool {
    use {ItemRequest as Q, ItemResponse as R};
    matches!(
        (&item.request, response),
        (Some(Q::Encrypt(_)), R::Encrypt(_))
            | (Some(Q::Decrypt(_)), R::Decrypt(_))
            | (Some(Q::ReEncrypt(_)), R::ReEncrypt(_))
            | (Some(Q::GenerateDataKey(_)), R::GenerateDataKey(_))
            | (Some(Q::GenerateDataKeyWithoutPlaintext(_)), R::GenerateDataKeyWithoutPlaintext(_))
    )
}

/// The status that a single call would have got, so that one classification serves both.
pub(crate) fn status_of(error: BatchError, revision: &str) -> Status {
    let status = named_status(Code::from(error.code), &error.name, error.message);
    let mut status = with_cause(status, &error.cause);
    if let Ok(revision) = revision.parse() {
        status.metadata_mut().insert(REVISION, revision);
    }
    status
}

fn named_status(code: Code, name: &str, message: String) -> Status {
    let mut status = Status::new(code, message);
    if let Some(name) = name.parse().ok().filter(|_| !name.is_empty()) {
        status.metadata_mut().insert(ERROR, name);
    }
    status
}

fn with_cause(mut status: Status, cause: &str) -> Status {
    if let Some(cause) = cause.parse().ok().filter(|_| !cause.is_empty()) {
        status.metadata_mut().insert(CAUSE_HEADER, cause);
    }
    status
}

/// The node may have executed the items.
fn malformed() -> Status {
    let message = "the response does not match the items of the batch".to_owned();
    named_status(Code::Internal, OUTCOME_UNKNOWN, message)
}
