//! Runs one attempt and classifies its failure: final or retryable, possibly applied or not.

use std::{error::Error, time::Duration};

use tonic::{Code, Status, metadata::MetadataMap};

use crate::{
    connect::ConnectError,
    endpoint::Endpoint,
    error::{Failure, Refusal},
    request_id::RequestId,
    revision::Revision,
    whole::SendGate,
};

pub(crate) const REQUEST_ID: &str = "conclave-request-id";
pub(crate) const ATTEMPT_AGE_MS: &str = "conclave-attempt-age-ms";
pub(crate) const REVISION: &str = "conclave-revision";
pub(crate) const ERROR: &str = "conclave-error";

/// The error name from a node that cannot tell whether its proposal will be committed.
const OUTCOME_UNKNOWN: &str = "OutcomeUnknownException";

#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Verdict {
    /// The service refused the request, so the call ends.
    Final(Refusal),
    /// Another attempt may succeed.
    Retry(Setback),
}

/// An attempt that ended without a decision of the service.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Setback {
    pub(crate) failure: Failure,
    /// Whether a node may have executed the request.
    pub(crate) maybe_done: bool,
    /// Whether a retry at the same endpoint is useless, because a certificate was rejected.
    pub(crate) hopeless: bool,
}

/// Waits up to `limit` for the response. A request that never passed `gate` is certainly not
/// applied.
pub(crate) async fn attempt<T>(
    answer: impl Future<Output = Result<T, Status>>,
    gate: &SendGate,
    limit: Duration,
    endpoint: &Endpoint,
    request_id: &RequestId,
) -> Result<T, Verdict> {
    let mut verdict = match tokio::time::timeout(limit, answer).await {
        Ok(Ok(response)) => return Ok(response),
        Ok(Err(status)) => judge(&status, endpoint, request_id),
        Err(_) => {
            let missing = if gate.withdraw() { "connection" } else { "response" };
            let message = format!("no {missing} within {:.1} s", limit.as_secs_f64());
            let failure = Failure { endpoint: endpoint.clone(), name: None, message };
            Verdict::Retry(Setback { failure, maybe_done: true, hopeless: false })
        }
    };
    if let Verdict::Retry(setback) = &mut verdict {
        setback.maybe_done &= !gate.withdraw();
    }
    Err(verdict)
}

pub(crate) fn judge(status: &Status, endpoint: &Endpoint, request_id: &RequestId) -> Verdict {
    let setback = |message: String, maybe_done, hopeless| {
        let name = text(status.metadata(), ERROR);
        let failure = Failure { endpoint: endpoint.clone(), name, message };
        Verdict::Retry(Setback { failure, maybe_done, hopeless })
    };
    if let Some(error) = not_connected(status) {
        let hopeless = matches!(error, ConnectError::Tls(_) | ConnectError::Refused(_));
        return setback(error.to_string(), false, hopeless);
    }
    match text(status.metadata(), ERROR) {
        // A retry with the same request id is applied at most once, and reveals the outcome.
        Some(name) if name == OUTCOME_UNKNOWN => setback(message_of(status), true, false),
        Some(_) if status.code() == Code::Unavailable => setback(message_of(status), false, false),
        Some(name) => Verdict::Final(refusal(status, name, endpoint, request_id)),
        None if status.source().is_some() || broken(status.code()) => {
            setback(format!("the connection failed: {}", innermost(status)), true, false)
        }
        None => {
            let name = format!("{:?}", status.code());
            Verdict::Final(refusal(status, name, endpoint, request_id))
        }
    }
}

pub(crate) fn revision(metadata: &MetadataMap) -> Option<Revision> {
    text(metadata, REVISION)?.parse().ok()
}

/// Whether a status without an error name comes from the transport. Conclave nodes name every
/// error.
fn broken(code: Code) -> bool {
    matches!(
        code,
        Code::Unavailable
            | Code::Unknown
            | Code::Internal
            | Code::Cancelled
            | Code::DeadlineExceeded
    )
}

fn refusal(status: &Status, name: String, endpoint: &Endpoint, request_id: &RequestId) -> Refusal {
    Refusal {
        name,
        code: status.code(),
        message: message_of(status),
        revision: revision(status.metadata()),
        request_id: request_id.clone(),
        endpoint: endpoint.clone(),
    }
}

/// The status message without control characters, so that an impostor cannot control a terminal.
fn message_of(status: &Status) -> String {
    status.message().replace(char::is_control, "\u{fffd}")
}

fn text(metadata: &MetadataMap, name: &str) -> Option<String> {
    metadata.get(name)?.to_str().ok().map(str::to_owned)
}

/// The message of the innermost error. The outer errors add no information.
fn innermost(status: &Status) -> String {
    let mut next = status.source();
    let mut message = message_of(status);
    while let Some(error) = next {
        message = error.to_string();
        next = error.source();
    }
    message
}

fn not_connected(status: &Status) -> Option<&ConnectError> {
    let mut next = status.source();
    while let Some(error) = next {
        if let Some(error) = error.downcast_ref::<ConnectError>() {
            return Some(error);
        }
        next = error.source();
    }
    None
}
