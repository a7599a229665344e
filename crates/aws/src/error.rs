//! The error responses of the AWS API.

use http::StatusCode;

/// An error, as AWS clients see it.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{name}: {message}")]
pub struct AwsError {
    /// The SDKs retry after a status of 500 or above, and after a `ThrottlingException`.
    pub status: StatusCode,
    /// The name of the exception, such as `NotFoundException`.
    pub name: String,
    /// The text for people. May be empty.
    pub message: String,
}

impl AwsError {
    /// An error of the caller. AWS KMS uses the status 400 for all such errors.
    pub fn refusal(name: &str, message: impl Into<String>) -> Self {
        Self { status: StatusCode::BAD_REQUEST, name: name.to_owned(), message: message.into() }
    }

    /// The common answer to an unknown access key and to a wrong signature.
    pub fn unrecognized_client() -> Self {
        Self::refusal(
            "UnrecognizedClientException",
            "The access key is unknown, or the signature is wrong. Check the access key id and the \
             secret, and that no proxy changes the request or its Host header",
        )
    }
}
