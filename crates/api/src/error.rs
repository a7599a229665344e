//! The error type of requests and procedures. Each protocol maps the error to its own form.

use conclave_kms::{GrpcCode, Refusal};
use conclave_proto::RefusalCause;
use conclave_store::{ReadError, Revision};

/// The class of an error, which tells a client whether and where to retry.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[expect(missing_docs, reason = "the names are the codes of gRPC")]
pub enum ErrorKind {
    InvalidArgument,
    NotFound,
    AlreadyExists,
    Unauthenticated,
    PermissionDenied,
    ResourceExhausted,
    FailedPrecondition,
    Aborted,
    /// The request had no effect, and may succeed later or at another node.
    Unavailable,
    /// The request may have taken effect. A retry must keep the request id.
    OutcomeUnknown,
    Internal,
}

/// A failed request, independent of the API.
#[derive(Debug, thiserror::Error)]
#[error("{message}")]
pub struct RequestError {
    /// Whether and where to retry.
    pub kind: ErrorKind,
    /// The name of the exception in AWS KMS, if the error has a specific name.
    pub name: Option<&'static str>,
    /// What tells this error from others with the same name.
    pub cause: Option<RefusalCause>,
    /// The approval request for which a denied call waits.
    pub approval_id: Option<[u8; 16]>,
    /// The text for people, without secrets.
    pub message: String,
    /// The position of the audit entry of a refusal, in the form of [`revision_text`].
    pub revision: Option<String>,
    /// The time until a throttled request may succeed.
    pub retry_after_ms: Option<u64>,
}

impl RequestError {
    /// An error without a name.
    pub fn new(kind: ErrorKind, message: impl Into<String>) -> Self {
        Self {
            kind,
            name: None,
            cause: None,
            approval_id: None,
            message: message.into(),
            revision: None,
            retry_after_ms: None,
        }
    }

    /// An error with the name of an AWS KMS exception.
    pub fn named(kind: ErrorKind, name: &'static str, message: impl Into<String>) -> Self {
        Self { name: Some(name), ..Self::new(kind, message) }
    }

    /// Adds the cause.
    #[must_use]
    pub fn because(self, cause: RefusalCause) -> Self {
        Self { cause: Some(cause), ..self }
    }

    /// The reason in an audit entry: the name and the message, as for a refused KMS request.
    pub fn audit_reason(&self) -> String {
        self.name.map_or_else(|| self.message.clone(), |name| format!("{name}: {self}"))
    }
}

/// Another node may be able to read the record.
impl From<ReadError> for RequestError {
    fn from(error: ReadError) -> Self {
        unavailable(error.to_string())
    }
}

impl From<Refusal> for RequestError {
    fn from(refusal: Refusal) -> Self {
        let kind = match refusal.grpc_code() {
            GrpcCode::InvalidArgument => ErrorKind::InvalidArgument,
            GrpcCode::NotFound => ErrorKind::NotFound,
            GrpcCode::AlreadyExists => ErrorKind::AlreadyExists,
            GrpcCode::PermissionDenied => ErrorKind::PermissionDenied,
            GrpcCode::ResourceExhausted => ErrorKind::ResourceExhausted,
            GrpcCode::FailedPrecondition => ErrorKind::FailedPrecondition,
            GrpcCode::Unavailable => ErrorKind::Unavailable,
            GrpcCode::Internal => ErrorKind::Internal,
        };
        Self {
            cause: refusal.cause(),
            approval_id: refusal.approval_id(),
            ..Self::named(kind, refusal.name(), refusal.to_string())
        }
    }
}

/// The request is malformed, and had no effect.
pub fn invalid(message: impl Into<String>) -> RequestError {
    RequestError::named(ErrorKind::InvalidArgument, "ValidationException", message)
}

/// The node cannot serve now, and changed nothing. A client may retry at another node.
pub fn unavailable(message: impl Into<String>) -> RequestError {
    RequestError::named(ErrorKind::Unavailable, "KMSInternalException", message)
}

/// The operation may or may not have taken effect. The audit log has the outcome under the request
/// id.
pub fn outcome_unknown(message: impl std::fmt::Display) -> RequestError {
    RequestError::named(
        ErrorKind::OutcomeUnknown,
        "OutcomeUnknownException",
        format!(
            "outcome unknown: {message}; retry with the same request id, or look for it in the audit log"
        ),
    )
}

/// Converts an error after the commit of a procedure, so that the caller does not conclude that
/// nothing has changed.
pub fn unfinished(error: RequestError) -> RequestError {
    RequestError::named(ErrorKind::OutcomeUnknown, "OutcomeUnknownException", error.message)
}

/// The operation is impossible in the current state.
pub fn precondition(message: impl Into<String>) -> RequestError {
    RequestError::named(ErrorKind::FailedPrecondition, "KMSInvalidStateException", message)
}

/// The caller's certificate or proof does not allow the call.
pub fn permission_denied(message: impl Into<String>) -> RequestError {
    RequestError::new(ErrorKind::PermissionDenied, message)
}

/// An error without a remedy for the caller, such as a bug.
pub fn internal(message: impl Into<String>) -> RequestError {
    RequestError::new(ErrorKind::Internal, message)
}

/// `<domain>:<log index>:<position>`.
pub fn revision_text(domain: &str, revision: Revision) -> String {
    format!("{domain}:{}:{}", revision.log_index, revision.position)
}
