//! Responses and errors, in Vault's JSON.

use conclave_kms::Exception;
use conclave_proto::RefusalCause;
use hyper::StatusCode;
use serde_json::{Value, json};

use crate::cluster::CallError;

pub(crate) type Result<T, E = TransitError> = std::result::Result<T, E>;

/// A response.
pub struct Reply {
    /// The HTTP status.
    pub status: StatusCode,
    /// `null` stands for no body.
    pub body: Value,
}

impl Reply {
    pub(crate) fn new(data: Value) -> Self {
        let mut body = json!({
            "request_id": uuid::Uuid::new_v4().to_string(),
            "lease_id": "", "renewable": false, "lease_duration": 0,
            "wrap_info": null, "warnings": null, "auth": null,
        });
        body["data"] = data;
        Self { status: StatusCode::OK, body }
    }

    /// Clients tell a missing key from a wrong path by the empty list.
    pub(crate) fn not_found() -> Self {
        Self { status: StatusCode::NOT_FOUND, body: json!({ "errors": [] }) }
    }

    pub(crate) fn warn(&mut self, text: impl Into<String>) {
        match self.body.get_mut("warnings") {
            Some(Value::Array(warnings)) => warnings.push(Value::String(text.into())),
            Some(none) => *none = json!([text.into()]),
            None => {}
        }
    }
}

/// The failure of a request, or of an item of a batch. The message never quotes the caller's data.
#[derive(Debug)]
pub(crate) struct TransitError {
    pub(crate) status: StatusCode,
    pub(crate) message: String,
}

impl TransitError {
    pub(crate) fn new(status: StatusCode, message: impl Into<String>) -> Self {
        Self { status, message: message.into() }
    }
}

/// An error with the status 400.
pub(crate) fn invalid(message: impl Into<String>) -> TransitError {
    TransitError::new(StatusCode::BAD_REQUEST, message)
}

impl From<CallError> for TransitError {
    fn from(error: CallError) -> Self {
        let (status, summary) = match &error {
            _ if error.is_outage() => (StatusCode::SERVICE_UNAVAILABLE, ""),
            CallError::Refused { name, .. } if name == Exception::Throttling.name() => {
                (StatusCode::TOO_MANY_REQUESTS, "")
            }
            _ if error.is(Exception::Unspecified) => (StatusCode::INTERNAL_SERVER_ERROR, ""),
            _ if error.is(Exception::AccessDenied) => {
                (StatusCode::FORBIDDEN, "permission denied: ")
            }
            _ if error.has_cause(RefusalCause::KeyDestroyed) => (StatusCode::BAD_REQUEST, ""),
            _ if error.is(Exception::InvalidCiphertext) || error.is(Exception::IncorrectKey) => (
                StatusCode::BAD_REQUEST,
                "cipher: message authentication failed; give the key, context and associated_data of the encryption: ",
            ),
            _ => (StatusCode::BAD_REQUEST, ""),
        };
        Self::new(status, format!("{summary}{error}"))
    }
}

impl From<TransitError> for Reply {
    fn from(error: TransitError) -> Self {
        Self { status: error.status, body: json!({ "errors": [error.message] }) }
    }
}
