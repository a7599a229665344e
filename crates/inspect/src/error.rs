//! The errors of this crate.

use conclave_archive::read::ReadError;
use conclave_client::ClientError;

/// Why a question has no answer.
#[derive(Debug, thiserror::Error)]
pub enum InspectError {
    /// A call has failed.
    #[error(transparent)]
    Client(#[from] ClientError),
    /// The service sent an invalid response.
    #[error(
        "invalid response from the service ({0}); check that the nodes and this program have the same version"
    )]
    Protocol(&'static str),
    /// The caller's input is at fault.
    #[error("{0}")]
    Invalid(String),
    /// The audit log contradicts an earlier export.
    #[error("{0}")]
    Unproven(String),
    /// The domain cannot answer in its present state.
    #[error("{0}")]
    NotDone(String),
}

impl From<ReadError> for InspectError {
    fn from(error: ReadError) -> Self {
        match error {
            ReadError::Unproven(message) => Self::Unproven(message),
            ReadError::Cluster(error) => {
                error.downcast().map_or_else(|other| Self::NotDone(other.to_string()), |own| *own)
            }
            ReadError::Outage(_) | ReadError::Incomplete(_) => Self::NotDone(error.to_string()),
        }
    }
}

/// An error with a stable name. A service error keeps the name from the service.
pub trait NamedError {
    /// A name such as `AccessDeniedException`.
    fn name(&self) -> &str;
}

impl InspectError {
    /// See [`NamedError`].
    pub fn name(&self) -> &str {
        match self {
            Self::Client(error) => error.name(),
            Self::Protocol(_) => "Protocol",
            Self::Invalid(_) => "Usage",
            Self::Unproven(_) => "VerificationFailed",
            Self::NotDone(_) => "NotDone",
        }
    }
}

impl NamedError for InspectError {
    fn name(&self) -> &str {
        self.name()
    }
}

impl NamedError for ClientError {
    fn name(&self) -> &str {
        self.name()
    }
}
