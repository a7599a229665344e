//! The failures of requests to S3. Each has its cause, the next step, and the right reaction.

use std::error::Error;
use std::time::Duration;
use std::{io, iter};

use conclave_transport::explain_foreign_status;
use http::StatusCode;
use rustls::CertificateError;

use super::xml::StoreError;

/// A failed request.
#[derive(Clone, Debug, thiserror::Error)]
#[error("{cause}; {advice}")]
pub(super) struct Failure {
    pub(super) kind: FailureKind,
    cause: String,
    advice: String,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum FailureKind {
    /// The object does not exist.
    Missing,
    /// Like `Missing`, and a delete marker is the current version.
    Hidden,
    /// The object needs a restore from its storage class.
    Cold,
    /// A policy or a lock forbids this request. Requests for other objects may succeed.
    Denied,
    /// The store does not accept the form of the request, such as a header.
    Unsupported,
    /// Another attempt may succeed.
    Transient,
    /// Like `Transient`, after a long wait.
    Stalled,
    /// The operator must act.
    Permanent,
}

const CHECK_ENDPOINT: &str = "check that AWS_ENDPOINT_URL_S3 names the S3 port of the store";

impl Failure {
    fn new(kind: FailureKind, cause: String, advice: &str) -> Self {
        Self { kind, cause, advice: advice.to_owned() }
    }

    /// A response with an error status. `region` is the bucket's region, if the store names it.
    pub(super) fn refused(
        host: &str,
        status: StatusCode,
        error: &StoreError,
        region: Option<&str>,
    ) -> Self {
        use FailureKind::{Cold, Denied, Missing, Permanent, Transient, Unsupported};
        let set_region = format!("set AWS_REGION to {}", region.unwrap_or("the bucket's region"));
        let (kind, advice) = match (status.as_u16(), error.code.as_str()) {
            (_, "NoSuchBucket") => (Permanent, "create the bucket, or correct its name"),
            (_, "NoSuchUpload") => (Permanent, "the store has ended the upload; try again"),
            (404, _) => (Missing, "check the name of the bucket, and AWS_ENDPOINT_URL_S3"),
            (_, "ExpiredToken" | "InvalidToken") => {
                (Permanent, "renew the credentials, with AWS_SESSION_TOKEN")
            }
            (401, _) | (_, "InvalidAccessKeyId" | "SignatureDoesNotMatch") => {
                (Permanent, "check AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY")
            }
            (_, "RequestTimeTooSkewed") => {
                (Permanent, "correct the clock of this machine, or of the store")
            }
            (_, "PermanentRedirect" | "TemporaryRedirect" | "AuthorizationHeaderMalformed") => {
                (Permanent, set_region.as_str())
            }
            (300..=399, _) if region.is_some() => (Permanent, set_region.as_str()),
            (300..=399, _) => (Permanent, CHECK_ENDPOINT),
            (_, "InvalidObjectState") => (
                Cold,
                "restore the object from its archive class, and keep lifecycle rules from \
                 archiving backups",
            ),
            (507, _) => (Permanent, "free space in the store"),
            (_, code) if code.ends_with("QuotaExceeded") => {
                (Permanent, "raise the quota, or let old versions expire")
            }
            (408 | 429 | 500 | 502..=504, _)
            | (_, "RequestTimeout" | "BadDigest" | "OperationAborted") => {
                (Transient, "the store is busy or broken; try again later")
            }
            // S3 passes on the errors of the KMS that encrypts the bucket, with the status 400.
            (_, code) if code.contains("Throttl") => {
                (Transient, "the store or its KMS limits the rate of requests; try again later")
            }
            (403 | 409, _) => {
                (Denied, "check the rights of the credentials, and the bucket's policy and locks")
            }
            (400 | 501, _) => (Unsupported, "check the settings of the bucket, and the endpoint"),
            _ => (Permanent, CHECK_ENDPOINT),
        };
        let is_from_proxy = error.is_web_page || matches!(status.as_u16(), 407 | 413);
        let advice = match error.code.is_empty() && is_from_proxy {
            true => explain_foreign_status(status.as_u16()),
            false => advice,
        };
        let cause = match (error.code.as_str(), error.message.as_str()) {
            ("", _) => format!("{host} answered {status}"),
            (code, "") => format!("{host} answered {} {code}", status.as_u16()),
            (code, message) => format!("{host} answered {} {code} ({message})", status.as_u16()),
        };
        Self::new(kind, cause, advice)
    }

    /// A failure of DNS, TCP, TLS or HTTP.
    pub(super) fn of_connection(host: &str, error: reqwest::Error) -> Self {
        let error = error.without_url();
        let Some(tls) = causes(&error).find_map(|cause| cause.downcast_ref::<rustls::Error>())
        else {
            let cause = format!("the connection to {host} failed: {}", describe(&error));
            let advice = "check the endpoint, the network and any proxy";
            return Self::new(FailureKind::Transient, cause, advice);
        };
        let (cause, advice) = match tls {
            rustls::Error::InvalidCertificate(CertificateError::UnknownIssuer) => (
                "the server's certificate is from an unknown CA".to_owned(),
                "name a PEM file with the CA, or with the self-signed certificate, in AWS_CA_BUNDLE",
            ),
            rustls::Error::InvalidCertificate(
                CertificateError::NotValidForName | CertificateError::NotValidForNameContext { .. },
            ) => {
                (tls.to_string(), "the endpoint's host must be in the certificate's subjectAltName")
            }
            rustls::Error::InvalidCertificate(_) => (
                tls.to_string(),
                "check the store's certificate, AWS_CA_BUNDLE and the clock of this machine",
            ),
            rustls::Error::InvalidMessage(_) => (
                "the server does not speak TLS".to_owned(),
                "check the port, or use http:// with AWS_ALLOW_HTTP=true",
            ),
            _ => (
                tls.to_string(),
                "the store must offer TLS 1.2 or 1.3, without client certificates",
            ),
        };
        Self::new(FailureKind::Permanent, format!("TLS with {host} failed: {cause}"), advice)
    }

    pub(super) fn stalled(host: &str, limit: Duration) -> Self {
        let cause = format!("the transfer with {host} has stalled for at least {limit:?}");
        let advice = "check the network and the store, or raise AWS_READ_TIMEOUT";
        Self::new(FailureKind::Stalled, cause, advice)
    }

    pub(super) fn too_slow(host: &str, limit: Duration) -> Self {
        let cause = format!("a request to {host} took longer than {limit:?}");
        Self::new(FailureKind::Stalled, cause, "remove or raise AWS_TIMEOUT")
    }

    pub(super) fn plain_http(host: &str) -> Self {
        let cause = format!("the endpoint http://{host} has no TLS");
        Self::new(FailureKind::Permanent, cause, "use https://, or set AWS_ALLOW_HTTP=true")
    }

    /// A response that no S3 store gives.
    pub(super) fn not_s3(host: &str, evidence: &str) -> Self {
        Self::new(FailureKind::Permanent, format!("{host} sent {evidence}"), CHECK_ENDPOINT)
    }
}

impl From<object_store::Error> for Failure {
    fn from(error: object_store::Error) -> Self {
        if let Some(failure) = causes(&error).find_map(|cause| cause.downcast_ref::<Self>()) {
            return failure.clone();
        }
        let kind = match error {
            object_store::Error::NotFound { .. } => FailureKind::Missing,
            _ => FailureKind::Permanent,
        };
        Self::new(kind, describe(&error), "check the AWS_* variables")
    }
}

impl FailureKind {
    /// `None` for an error that does not come from a request.
    pub(super) fn of(error: &io::Error) -> Option<Self> {
        Some(error.get_ref()?.downcast_ref::<Failure>()?.kind)
    }
}

impl From<Failure> for io::Error {
    fn from(failure: Failure) -> Self {
        let kind = match failure.kind {
            FailureKind::Missing | FailureKind::Hidden => io::ErrorKind::NotFound,
            // Some stores refuse to delete a locked object with the status 400.
            FailureKind::Denied | FailureKind::Unsupported => io::ErrorKind::PermissionDenied,
            _ => io::ErrorKind::Other,
        };
        Self::new(kind, failure)
    }
}

/// The error and its causes, the innermost last.
fn causes<'a>(error: &'a (dyn Error + 'static)) -> impl Iterator<Item = &'a (dyn Error + 'static)> {
    // The `source` of an I/O error skips the wrapped error.
    iter::successors(Some(error), |&error| match error.downcast_ref::<io::Error>() {
        Some(error) => error.get_ref().map(|inner| inner as &(dyn Error + 'static)),
        None => error.source(),
    })
}

/// The messages of an error and its causes, without repetitions and without empty phrases.
pub(super) fn describe(error: &(dyn Error + 'static)) -> String {
    let mut parts = Vec::<String>::new();
    for message in causes(error).map(ToString::to_string) {
        let is_empty_phrase =
            message == "error sending request" || message.starts_with("client error");
        if !is_empty_phrase && !parts.iter().any(|part| part.contains(&message)) {
            parts.push(message);
        }
    }
    parts.join(": ")
}
