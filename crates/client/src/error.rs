//! The errors of a call.

use std::{error::Error as _, fmt, time::Duration};

use conclave_pki::ConfigError;
use conclave_proto::{Exception, RefusalCause};
use thiserror::Error;
use tonic::{Code, Status};

use crate::{
    endpoint::Endpoint, limits::PLAINTEXT_BYTES_MAX, request_id::RequestId, revision::Revision,
};

/// Begins the message of a broken connection. The rest of the message can quote the other side.
pub(crate) const CONNECTION_FAILED: &str = "the connection failed";
/// The name of a refusal by the rate limit.
pub(crate) const THROTTLED: &str = Exception::Throttling.name();
/// The name of an error response that may be from an impostor.
const UNVERIFIED: &str = "Unverified";

/// The reason why a call failed.
#[derive(Debug, Error)]
pub enum ClientError {
    /// The service refused the request.
    #[error("{0}")]
    Refused(Box<ServiceError>),
    /// The request was sent, but no node reported the outcome.
    #[error(
        "the outcome of request {request_id} is unknown after {:.1} s ({}); the request may still be applied",
        after.as_secs_f64(), list(failures)
    )]
    OutcomeUnknown {
        /// The id with which the request can be repeated.
        request_id: RequestId,
        /// Time since the first attempt.
        after: Duration,
        /// The last failure at each endpoint.
        failures: Vec<EndpointFailure>,
    },
    /// No node accepted the request, so nothing was changed.
    #[error(
        "no node accepted the request within {:.1} s: {}",
        after.as_secs_f64(), list(failures)
    )]
    Unreachable {
        /// The id that all attempts carried.
        request_id: RequestId,
        /// Time since the first attempt.
        after: Duration,
        /// The last failure at each endpoint.
        failures: Vec<EndpointFailure>,
    },
    /// The plaintext is too large for Encrypt and needs a data key.
    #[error(
        "the plaintext has {bytes} bytes, Encrypt takes at most {PLAINTEXT_BYTES_MAX}; use envelope \
         encryption: encrypt locally with a key from `conclave data-key`"
    )]
    PlaintextTooLarge {
        /// The size of the plaintext.
        bytes: usize,
    },
    /// Every node would refuse the request unread, so nothing was sent.
    #[error(
        "the request is larger than {bytes_max} bytes, the limit for a request: it has {bytes}. \
         Nothing was sent; shorten the policies, tags or other values"
    )]
    RequestTooLarge {
        /// The size of the encoded request.
        bytes: usize,
        /// The limit of the service.
        bytes_max: usize,
    },
    /// No endpoints were given.
    #[error(
        "no endpoints; set CONCLAVE_ENDPOINTS or --endpoints to the API addresses of the nodes"
    )]
    NoEndpoints,
    /// The endpoint is unusable, for example because the host is not a valid TLS server name.
    #[error("{0} is not a usable endpoint; give a DNS name or an IP address and a port")]
    Endpoint(Endpoint),
    /// The TLS material cannot be used.
    #[error(transparent)]
    Tls(#[from] ConfigError),
}

impl ClientError {
    /// A stable error name for scripts. A service error keeps the name from the service.
    pub fn name(&self) -> &str {
        match self {
            Self::Refused(refusal) => &refusal.name,
            Self::OutcomeUnknown { .. } => "OutcomeUnknown",
            Self::Unreachable { .. } => "Unreachable",
            Self::PlaintextTooLarge { .. } => "PlaintextTooLarge",
            Self::RequestTooLarge { .. } => "RequestTooLarge",
            Self::NoEndpoints | Self::Endpoint(_) | Self::Tls(_) => "Configuration",
        }
    }

    /// The cause of the refusal. If no node accepted the request, the first cause that a node named.
    pub fn cause(&self) -> Option<RefusalCause> {
        match self {
            Self::Refused(refusal) => refusal.cause(),
            Self::Unreachable { failures, .. } => failures.iter().find_map(EndpointFailure::cause),
            _ => None,
        }
    }

    /// The id of the approval request for which a denied call waits. Nodes before version 0.5, and
    /// the items of a batch, name it only in the message.
    pub fn approval_id(&self) -> Option<&str> {
        match self {
            Self::Refused(refusal) => refusal.endpoint.approval_id.as_deref(),
            _ => None,
        }
    }

    /// Whether the node lacks the method, because it is of an older version.
    pub fn is_unimplemented(&self) -> bool {
        matches!(self, Self::Refused(refusal) if refusal.code == Code::Unimplemented)
    }

    /// Whether the rate limit has refused the request, which then has had no effect.
    pub fn is_throttled(&self) -> bool {
        self.name() == THROTTLED
    }

    /// Whether the domain has no record that it has issued the client's certificate.
    pub fn is_unrecorded(&self) -> bool {
        matches!(self, Self::Refused(it) if it.cause() == Some(RefusalCause::UnrecordedCertificate))
    }

    /// Whether no node has reported a decision within the timeout.
    pub fn is_outage(&self) -> bool {
        matches!(self, Self::OutcomeUnknown { .. } | Self::Unreachable { .. })
    }

    /// Removes all text that an impostor may have written. Use this method after a call to a node
    /// that did not have to prove the domain, because operators act on error messages.
    ///
    /// `verify` gets the name and the message of each error response, and returns the message to
    /// show if the response is authentic. `otherwise` replaces all other responses.
    #[must_use]
    pub fn keep_verified(
        mut self,
        verify: impl Fn(&str, &str) -> Option<String>,
        otherwise: &str,
    ) -> Self {
        match &mut self {
            Self::Refused(refusal) => match verify(&refusal.name, &refusal.message) {
                Some(message) => refusal.message = message,
                None => {
                    refusal.name = UNVERIFIED.into();
                    refusal.set_cause(None);
                    refusal.endpoint.approval_id = None;
                    refusal.message = otherwise.into();
                }
            },
            Self::OutcomeUnknown { failures, .. } | Self::Unreachable { failures, .. } => {
                failures.iter_mut().for_each(|failure| failure.keep_verified(&verify, otherwise));
            }
            _ => {}
        }
        self
    }

    /// The id of the failed request, if a request was attempted.
    pub fn request_id(&self) -> Option<&RequestId> {
        match self {
            Self::Refused(refusal) => Some(&refusal.request_id),
            Self::OutcomeUnknown { request_id, .. } | Self::Unreachable { request_id, .. } => {
                Some(request_id)
            }
            _ => None,
        }
    }
}

/// A final error response from the service.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ServiceError {
    /// The AWS KMS error name, such as `NotFoundException`.
    pub name: String,
    /// The gRPC status code.
    pub code: Code,
    /// The message from the service; may be empty.
    pub message: String,
    /// The position of the refusal in the log, if the refusal was logged.
    pub revision: Option<Revision>,
    /// The id of the refused request.
    pub request_id: RequestId,
    /// The endpoint that responded.
    pub endpoint: Endpoint,
}

impl ServiceError {
    /// What tells this refusal from others with the same name.
    pub fn cause(&self) -> Option<RefusalCause> {
        self.endpoint.cause
    }

    /// Replaces the cause, for a caller that knows more than the node.
    pub fn set_cause(&mut self, cause: Option<RefusalCause>) {
        self.endpoint.cause = cause;
    }
}

impl fmt::Display for ServiceError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.name)?;
        // As in AWS KMS, `InvalidCiphertextException` has no message.
        if self.message.is_empty() { Ok(()) } else { write!(f, ": {}", self.message) }
    }
}

/// The failure of one attempt, without a decision of the service.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct EndpointFailure {
    /// The endpoint that was tried.
    pub endpoint: Endpoint,
    /// The error name, if the node responded.
    pub name: Option<String>,
    /// A description for people.
    pub message: String,
}

impl EndpointFailure {
    /// The cause, if the node responded with one.
    pub fn cause(&self) -> Option<RefusalCause> {
        self.endpoint.cause.filter(|_| self.name.is_some())
    }

    /// See [`ClientError::keep_verified`].
    pub(crate) fn keep_verified(
        &mut self,
        verify: impl Fn(&str, &str) -> Option<String>,
        otherwise: &str,
    ) {
        match self.name.as_deref().map(|name| verify(name, &self.message)) {
            Some(Some(message)) => self.message = message,
            Some(None) => {
                self.name = Some(UNVERIFIED.into());
                self.endpoint.cause = None;
                self.message = otherwise.into();
            }
            None if self.message.starts_with(CONNECTION_FAILED) => {
                self.message = CONNECTION_FAILED.into()
            }
            None => {}
        }
    }
}

impl From<ServiceError> for EndpointFailure {
    fn from(ServiceError { name, message, endpoint, .. }: ServiceError) -> Self {
        Self { endpoint, name: Some(name), message }
    }
}

impl fmt::Display for EndpointFailure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.endpoint, self.message)
    }
}

fn list(failures: &[EndpointFailure]) -> String {
    failures.iter().map(EndpointFailure::to_string).collect::<Vec<_>>().join("; ")
}

/// The status message without control characters, so that an impostor cannot control a terminal.
pub(crate) fn printable_message(status: &Status) -> String {
    status.message().replace(char::is_control, "\u{fffd}")
}

/// The message of the innermost error. The outer errors add no information.
pub(crate) fn root_cause(status: &Status) -> String {
    let mut next = status.source();
    let mut message = printable_message(status);
    while let Some(error) = next {
        message = error.to_string();
        next = error.source();
    }
    message
}
