//! Why an object, or the whole import, has failed.

use std::io;

use tokio_rustls::rustls;

use crate::cluster::CallError;
use crate::kmip::wire::{Failure, Reason};

/// Only `Refused` can concern a single object.
#[derive(Debug, thiserror::Error)]
pub enum ImportError {
    /// An argument or a file is unusable.
    #[error("{0}")]
    Usage(String),
    /// The connection to the other server has failed.
    #[error(
        "cannot read from the KMIP server: {}", explain_connection(.0)
    )]
    Source(#[from] io::Error),
    /// The cluster takes no objects now.
    #[error("{0}. The import is incomplete; repeat it before any client uses the parent")]
    Cluster(String),
    /// One of the two sides has refused a request.
    #[error("{0}")]
    Refused(String),
}

impl From<Failure> for ImportError {
    fn from(Failure { reason, message }: Failure) -> Self {
        match reason {
            Reason::GeneralFailure | Reason::PermissionDenied => Self::Cluster(message),
            _ => Self::Refused(message),
        }
    }
}

impl From<CallError> for ImportError {
    fn from(error: CallError) -> Self {
        Failure::from(error).into()
    }
}

fn explain_connection(error: &io::Error) -> String {
    match error.get_ref().and_then(|cause| cause.downcast_ref::<rustls::Error>()) {
        Some(rustls::Error::InvalidCertificate(_)) => {
            format!("{error}; check --from-ca, and the host name in --from")
        }
        Some(rustls::Error::AlertReceived(alert)) => format!(
            "it ends the handshake with {alert:?}; check that it trusts --from-cert, and offers AES-GCM"
        ),
        _ if error.kind() == io::ErrorKind::UnexpectedEof => {
            "it has closed the connection; check that it trusts --from-cert".to_owned()
        }
        _ => format!("{error}; check the address in --from"),
    }
}
