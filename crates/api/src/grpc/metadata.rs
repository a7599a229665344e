//! The metadata of a call: the caller, the request id, the age of a retry, and the revision.
//!
//! A client keeps its request id across retries. The node stores the outcome of a change in an
//! *idempotency record*, so a retry gets the first outcome. The *revision* in a response is the
//! position of the operation in the Raft log.

use std::time::Duration;

use conclave_kms::params::RequestId;
use conclave_pki::IdentityKind;
use conclave_proto::REASON_HEADER;
use conclave_store::Revision;
use conclave_transport::Connection;
use http::header::USER_AGENT;
use http::{HeaderMap, HeaderName, HeaderValue};
use tonic::Request;
use tonic::metadata::MetadataMap;

use crate::caller::{CallMeta, parse_reason};
use crate::error::{
    ErrorKind, RequestError, invalid, outcome_unknown, permission_denied, revision_text,
    unavailable,
};

/// Header: the request id, chosen by the client and constant across retries.
pub const REQUEST_ID: &str = "conclave-request-id";
/// Header: how long ago the first attempt was sent, by the client's monotonic clock.
pub const ATTEMPT_AGE_MS: &str = "conclave-attempt-age-ms";
/// Header: the revision at which the operation took effect.
pub const REVISION: &str = "conclave-revision";

// A name that is given as a text would be parsed at each use.
static REQUEST_ID_NAME: HeaderName = HeaderName::from_static(REQUEST_ID);
static ATTEMPT_AGE_NAME: HeaderName = HeaderName::from_static(ATTEMPT_AGE_MS);
static REASON_NAME: HeaderName = HeaderName::from_static(REASON_HEADER);
static REVISION_NAME: HeaderName = HeaderName::from_static(REVISION);

/// The oldest retry to serve. Clients give up after 30 s.
pub const ATTEMPT_AGE_MAX: Duration = Duration::from_secs(30);

impl CallMeta {
    /// Parses the headers. A call without a request id gets a random id.
    ///
    /// A late retry is refused, because idempotency records expire.
    pub fn parse(metadata: &MetadataMap) -> Result<Self, RequestError> {
        let meta = Self::of_any_age(metadata)?;
        if meta.age > ATTEMPT_AGE_MAX {
            return Err(outcome_unknown("the first attempt is more than 30 s old"));
        }
        Ok(meta)
    }

    /// Parses the headers of an admin procedure, which may be retried at any age. A procedure reads
    /// its progress from the records, and a new node may take minutes to catch up.
    pub fn of_any_age(metadata: &MetadataMap) -> Result<Self, RequestError> {
        let headers: &HeaderMap = metadata.as_ref();
        let request_id = match headers.get(&REQUEST_ID_NAME) {
            None => RequestId::random(),
            Some(value) => RequestId::parse(value.to_str().unwrap_or_default())?,
        };
        let age = match headers.get(&ATTEMPT_AGE_NAME) {
            None => Duration::ZERO,
            Some(value) => match value.to_str().ok().and_then(|v| v.parse::<u64>().ok()) {
                Some(ms) => Duration::from_millis(ms),
                None => return Err(invalid("conclave-attempt-age-ms takes whole milliseconds")),
            },
        };
        let user_agent = headers.get(USER_AGENT).and_then(|value| value.to_str().ok());
        let reason = parse_reason(headers.get(&REASON_NAME).map_or(&[], HeaderValue::as_bytes))?;
        Ok(Self { request_id, age, user_agent: user_agent.map(Into::into), reason })
    }
}

/// The caller's connection, which the listener adds to each request.
pub fn connection_of<T>(request: &Request<T>) -> Result<Connection, RequestError> {
    let connection = request.extensions().get::<Connection>().cloned();
    connection.ok_or_else(|| RequestError::new(ErrorKind::Unauthenticated, "no certificate"))
}

/// The connection of a client's gRPC request. Refuses a request that was held back in the network.
/// Call after the body has arrived: an attacker can deliver the headers in time, and hold the body.
pub fn client_of<T>(request: &Request<T>) -> Result<Connection, RequestError> {
    timely(require_client(connection_of(request)?)?, request)
}

/// Refuses a request that was held back in the network.
pub fn timely<T>(connection: Connection, request: &Request<T>) -> Result<Connection, RequestError> {
    if connection.close_if_delayed(request.metadata()) {
        return Err(delayed());
    }
    Ok(connection)
}

pub(super) fn delayed() -> RequestError {
    unavailable("this request was under way for too long; nothing was done, retry")
}

/// Refuses a node's certificate. The API listener accepts nodes for status and metrics, but a node
/// must not act as a principal of the same name.
pub fn require_client(connection: Connection) -> Result<Connection, RequestError> {
    match connection.identity.kind() {
        IdentityKind::Client => Ok(connection),
        IdentityKind::Node => Err(permission_denied("a node's certificate is not a client's")),
    }
}

/// Adds the revision to the headers of a response or an error.
pub fn put_revision(metadata: &mut MetadataMap, domain: &str, revision: Revision) {
    put_revision_text(metadata, revision_text(domain, revision));
}

/// Adds the revision of a response, and says if the key journal has yet to save its change.
pub fn put_outcome(metadata: &mut MetadataMap, domain: &str, revision: Revision, is_unsaved: bool) {
    put_revision(metadata, domain, revision);
    conclave_aws::put_unsaved(metadata.as_mut(), is_unsaved);
}

/// Like [`put_revision`], for the result of [`revision_text`].
pub fn put_revision_text(metadata: &mut MetadataMap, revision: String) {
    if let Ok(mut value) = HeaderValue::try_from(revision) {
        // Revisions never repeat, so keep the value out of the HPACK tables.
        value.set_sensitive(true);
        let headers: &mut HeaderMap = metadata.as_mut();
        headers.insert(&REVISION_NAME, value);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn request_ids_are_bounded() {
        let mut metadata = MetadataMap::new();
        assert!(CallMeta::parse(&metadata).unwrap().retry_of().is_none());
        metadata.insert(REQUEST_ID, "abc-1".parse().unwrap());
        metadata.insert(ATTEMPT_AGE_MS, "12".parse().unwrap());
        assert_eq!(CallMeta::parse(&metadata).unwrap().retry_of().unwrap().as_str(), "abc-1");
        metadata.insert(ATTEMPT_AGE_MS, "30001".parse().unwrap());
        assert_eq!(CallMeta::parse(&metadata).unwrap_err().kind, ErrorKind::OutcomeUnknown);
        assert!(CallMeta::of_any_age(&metadata).is_ok());
        metadata.insert(ATTEMPT_AGE_MS, "1".parse().unwrap());
        metadata.insert(REQUEST_ID, "x".repeat(129).parse().unwrap());
        assert_eq!(CallMeta::parse(&metadata).unwrap_err().kind, ErrorKind::InvalidArgument);
    }
}
