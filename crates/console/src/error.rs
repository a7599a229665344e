//! The errors of the start, and of a call.

use conclave_client::ClientError;
use conclave_inspect::InspectError;
use conclave_proto::Exception;
use http::StatusCode;
use serde::{Deserialize, Serialize};

/// A setting with which the console cannot start.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub struct SetupError(pub(crate) String);

/// The failure of a call, with the fields of the command line's JSON errors.
#[derive(Debug, Serialize, Deserialize, thiserror::Error)]
#[error("{message}")]
pub struct CallError {
    #[serde(skip, default = "bad_gateway")]
    pub(crate) status: StatusCode,
    name: String,
    message: String,
    request_id: Option<String>,
    /// The approval request that a denial has opened.
    approval_id: Option<String>,
}

impl CallError {
    pub(crate) fn new(status: StatusCode, name: &str, message: impl ToString) -> Self {
        let message = message.to_string();
        Self { status, name: name.to_owned(), message, request_id: None, approval_id: None }
    }

    /// Whether this is a denial that names no approval request, except perhaps in its message.
    pub(crate) fn is_denial_without_approval_id(&self) -> bool {
        self.name == Exception::AccessDenied.name() && self.approval_id.is_none()
    }

    pub(crate) fn with_approval_id(self, approval_id: Option<String>) -> Self {
        Self { approval_id, ..self }
    }

    pub(crate) fn invalid(message: impl ToString) -> Self {
        Self::new(StatusCode::BAD_REQUEST, "Usage", message)
    }

    pub(crate) fn forbidden(message: impl ToString) -> Self {
        Self::new(StatusCode::FORBIDDEN, "Forbidden", message)
    }

    pub(crate) fn not_found(message: impl ToString) -> Self {
        Self::new(StatusCode::NOT_FOUND, Exception::NotFound.name(), message)
    }

    pub(crate) fn not_done(message: impl ToString) -> Self {
        Self::new(StatusCode::CONFLICT, "NotDone", message)
    }

    pub(crate) fn sign_in_failed(message: impl ToString) -> Self {
        Self::new(StatusCode::UNAUTHORIZED, "SignInFailed", message)
    }

    pub(crate) fn signed_out() -> Self {
        Self::new(StatusCode::UNAUTHORIZED, "SignedOut", "No valid session; sign in again.")
    }
}

fn bad_gateway() -> StatusCode {
    StatusCode::BAD_GATEWAY
}

impl From<ClientError> for CallError {
    fn from(error: ClientError) -> Self {
        let (status, message) = match &error {
            _ if error.name() == "ExpiredTokenException" => return Self::signed_out(),
            ClientError::Refused(refusal) if refusal.name == Exception::AccessDenied.name() => {
                (StatusCode::FORBIDDEN, refusal.message.clone())
            }
            ClientError::Refused(refusal) => (StatusCode::BAD_REQUEST, refusal.message.clone()),
            other => (bad_gateway(), other.to_string()),
        };
        let request_id = error.request_id().map(ToString::to_string);
        let approval_id = error.approval_id().map(str::to_owned);
        Self { request_id, approval_id, ..Self::new(status, error.name(), message) }
    }
}

impl From<InspectError> for CallError {
    fn from(error: InspectError) -> Self {
        match error {
            InspectError::Client(error) => error.into(),
            InspectError::Invalid(message) => Self::invalid(message),
            other => Self::new(StatusCode::CONFLICT, other.name(), &other),
        }
    }
}
