//! Runs one attempt (one request to one node) for the retry loop, and classifies a failure.
//!
//! A refusal by the service is *final*. Other failures are retryable. For a retryable failure, the
//! retry loop must also know whether the request was *possibly applied*: a failed connect certainly
//! had no effect, but a request with a lost response may have been executed.

use std::{error::Error, time::Duration};

use conclave_proto::{APPROVAL_HEADER, CAUSE_HEADER, Exception, RefusalCause};
use tonic::{Code, Status, metadata::MetadataMap};

use crate::{
    channel::SendGate,
    connect::ConnectError,
    endpoint::Endpoint,
    error::{CONNECTION_FAILED, EndpointFailure, ServiceError, printable_message, root_cause},
    request_id::RequestId,
    revision::Revision,
};

pub(crate) const REQUEST_ID: &str = "conclave-request-id";
pub(crate) const ATTEMPT_AGE_MS: &str = "conclave-attempt-age-ms";
pub(crate) const REVISION: &str = "conclave-revision";
pub(crate) const UNSAVED: &str = "conclave-unsaved";
/// The response header with the name of an error, such as `NotFoundException`.
pub(crate) const ERROR: &str = "conclave-error";

/// The error name from a node that cannot tell whether its proposal will be committed.
pub(crate) const OUTCOME_UNKNOWN: &str = Exception::OutcomeUnknown.name();

#[derive(Debug, PartialEq, Eq)]
pub(crate) enum AttemptError {
    /// The service refused the request, so the call ends.
    Final(ServiceError),
    /// Another attempt may succeed.
    Retry(FailedAttempt),
}

/// An attempt that ended without a decision of the service.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct FailedAttempt {
    pub(crate) failure: EndpointFailure,
    /// Whether a node may have executed the request.
    pub(crate) possibly_applied: bool,
    /// Whether a retry at the same endpoint is useless, because a certificate was rejected.
    pub(crate) permanent: bool,
    /// The time that the attempt had, if it ran out.
    pub(crate) timed_out_after: Option<Duration>,
}

/// Waits up to `limit` for the response. `gate` records whether the request has left the client.
/// After a failure, an unsent request is withdrawn, and so is certainly not applied.
#[expect(clippy::result_large_err, reason = "the caller takes the result apart at once")]
pub(crate) async fn attempt<T>(
    response: impl Future<Output = Result<T, Status>>,
    gate: &SendGate,
    limit: Duration,
    endpoint: &Endpoint,
    request_id: &RequestId,
) -> Result<T, AttemptError> {
    let mut error = match tokio::time::timeout(limit, response).await {
        Ok(Ok(response)) => return Ok(response),
        Ok(Err(status)) => classify_status(&status, endpoint, request_id),
        Err(_) => {
            let missing = if gate.withdraw() { "connection" } else { "response" };
            let message = format!("no {missing} within {:.1} s", limit.as_secs_f64());
            let failure = EndpointFailure { endpoint: endpoint.clone(), name: None, message };
            AttemptError::Retry(FailedAttempt {
                failure,
                possibly_applied: true,
                permanent: false,
                timed_out_after: Some(limit),
            })
        }
    };
    if let AttemptError::Retry(failed) = &mut error {
        failed.possibly_applied &= !gate.withdraw();
    }
    Err(error)
}

pub(crate) fn classify_status(
    status: &Status,
    endpoint: &Endpoint,
    request_id: &RequestId,
) -> AttemptError {
    let failed = |message: String, possibly_applied, permanent| {
        let name = header_value(status.metadata(), ERROR);
        let cause = name.as_deref().and_then(|name| cause_of(status, name));
        let failure = EndpointFailure { endpoint: endpoint.with_cause(cause), name, message };
        AttemptError::Retry(FailedAttempt {
            failure,
            possibly_applied,
            permanent,
            timed_out_after: None,
        })
    };
    if let Some(error) = find_connect_error(status) {
        let permanent = matches!(error, ConnectError::Tls(_) | ConnectError::Refused(_));
        return failed(error.to_string(), false, permanent);
    }
    match header_value(status.metadata(), ERROR) {
        // A retry with the same request id is applied at most once, and reveals the outcome.
        Some(name) if name == OUTCOME_UNKNOWN => failed(printable_message(status), true, false),
        // A named `Unavailable` error comes from a node that declined to execute the request.
        Some(_) if status.code() == Code::Unavailable => {
            failed(printable_message(status), false, false)
        }
        // Each node reaches a key store by itself, and the cluster does not store this refusal.
        Some(name) if cause_of(status, &name) == Some(RefusalCause::KeyStoreFailing) => {
            failed(printable_message(status), false, false)
        }
        Some(name) => AttemptError::Final(service_error(status, name, endpoint, request_id)),
        None if status.source().is_some() || is_transport_error(status.code()) => {
            failed(format!("{CONNECTION_FAILED}: {}", root_cause(status)), true, false)
        }
        None => {
            let name = format!("{:?}", status.code());
            AttemptError::Final(service_error(status, name, endpoint, request_id))
        }
    }
}

pub(crate) fn revision(metadata: &MetadataMap) -> Option<Revision> {
    header_value(metadata, REVISION)?.parse().ok()
}

/// Whether a status without an error name comes from the transport. Conclave nodes name every
/// error.
fn is_transport_error(code: Code) -> bool {
    matches!(
        code,
        Code::Unavailable
            | Code::Unknown
            | Code::Internal
            | Code::Cancelled
            | Code::DeadlineExceeded
    )
}

fn service_error(
    status: &Status,
    name: String,
    endpoint: &Endpoint,
    request_id: &RequestId,
) -> ServiceError {
    let mut endpoint = endpoint.with_cause(cause_of(status, &name));
    endpoint.approval_id = header_value(status.metadata(), APPROVAL_HEADER).map(Box::from);
    ServiceError {
        name,
        code: status.code(),
        message: printable_message(status),
        revision: revision(status.metadata()),
        request_id: request_id.clone(),
        endpoint,
    }
}

fn cause_of(status: &Status, name: &str) -> Option<RefusalCause> {
    let header = header_value(status.metadata(), CAUSE_HEADER);
    RefusalCause::of(header.as_deref(), name, status.message())
}

fn header_value(metadata: &MetadataMap, name: &str) -> Option<String> {
    metadata.get(name)?.to_str().ok().map(str::to_owned)
}

fn find_connect_error(status: &Status) -> Option<&ConnectError> {
    let mut next = status.source();
    while let Some(error) = next {
        if let Some(error) = error.downcast_ref::<ConnectError>() {
            return Some(error);
        }
        next = error.source();
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::error::ClientError;

    #[test]
    fn a_denial_has_the_approval_id_of_its_header_unless_it_is_unverified() {
        let read = |status: &Status| {
            let name = Exception::AccessDenied.name().to_owned();
            let endpoint = "127.0.0.1:7400".parse().unwrap();
            let refusal = service_error(status, name, &endpoint, &RequestId::random());
            ClientError::Refused(Box::new(refusal))
        };
        let mut status = Status::permission_denied("wait");
        assert_eq!(read(&status).approval_id(), None);

        let id = "000102030405060708090a0b0c0d0e0f";
        status.metadata_mut().insert("conclave-approval-id", id.parse().unwrap());
        assert_eq!(read(&status).approval_id(), Some(id));
        assert_eq!(read(&status).keep_verified(|_, _| None, "").approval_id(), None);
    }
}
