//! Why an object, or the whole import, has failed.

use std::io;

use tokio_rustls::rustls::{self, CertificateError};

use crate::cluster::CallError;
use crate::kmip::wire::{Failure, Reason};

/// A server without a common cipher suite may send an alert, or just close the connection.
const HANDSHAKE_ADVICE: &str = "check that it trusts --from-cert. If it offers no AES-GCM with \
     ECDHE, add --from-openssl, and give its own certificate as --from-ca";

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

/// What `openssl s_client` has printed before it closed its pipes.
#[derive(Debug, thiserror::Error)]
#[error(
    "openssl has ended with {0:?}. With --from-openssl, --from-ca must have the server's own \
     current certificate, not its CA. Also check the address in --from, that the server trusts \
     --from-cert, that --from-key has no passphrase, and that `openssl version` shows OpenSSL 3"
)]
pub(super) struct OpensslExit(pub(super) String);

fn explain_connection(error: &io::Error) -> String {
    if error.get_ref().is_some_and(|cause| cause.is::<OpensslExit>()) {
        return error.to_string();
    }
    match error.get_ref().and_then(|cause| cause.downcast_ref::<rustls::Error>()) {
        Some(rustls::Error::InvalidCertificate(
            CertificateError::ExpiredContext { .. } | CertificateError::NotValidYetContext { .. },
        )) => format!("{error}; check this machine's clock, or renew the server's certificate"),
        Some(rustls::Error::InvalidCertificate(_)) => format!(
            "{error}; check --from-ca, and the host name in --from. If the server's certificate \
             names another host or has X.509 version 1, copy it from the server's disk, and give \
             it as --from-ca"
        ),
        Some(rustls::Error::AlertReceived(alert)) => {
            format!("it ends the handshake with {alert:?}; {HANDSHAKE_ADVICE}")
        }
        Some(rustls::Error::PeerIncompatible(_)) => format!("{error}; {HANDSHAKE_ADVICE}"),
        _ => match error.kind() {
            io::ErrorKind::UnexpectedEof | io::ErrorKind::ConnectionReset => {
                format!("it has closed the connection; {HANDSHAKE_ADVICE}")
            }
            _ => format!("{error}; check the address in --from"),
        },
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_refused_handshake_names_the_flag_for_old_ciphers() {
        let alert = rustls::Error::AlertReceived(rustls::AlertDescription::HandshakeFailure);
        for error in [io::Error::other(alert), io::ErrorKind::UnexpectedEof.into()] {
            assert!(explain_connection(&error).contains("add --from-openssl"), "{error}");
        }
    }
}
