//! Maps a [`RequestError`] to and from a gRPC status.

use conclave_proto::v1::BatchError;
use conclave_proto::{APPROVAL_HEADER, CAUSE_HEADER};
use conclave_transport::CallError;
use tonic::metadata::MetadataValue;
use tonic::{Code, Status};

use crate::error::{ErrorKind, RequestError, permission_denied, precondition, unavailable};
use crate::grpc::metadata::put_revision_text;

/// Header: the name of the exception in AWS KMS.
const ERROR_NAME: &str = "conclave-error";
/// Header of a refusal: milliseconds until a request may succeed (gRPC retry design, A6).
const RETRY_AFTER_MS: &str = "grpc-retry-pushback-ms";
/// Bounds the response to a batch, because a refusal can quote its request.
const MESSAGE_BYTES_MAX: usize = 2_048;

impl From<RequestError> for Status {
    fn from(error: RequestError) -> Self {
        let mut status = Self::new(grpc_code(error.kind), error.message);
        let metadata = status.metadata_mut();
        if let Some(name) = error.name {
            metadata.insert(ERROR_NAME, MetadataValue::from_static(name));
        }
        if let Some(cause) = error.cause {
            metadata.insert(CAUSE_HEADER, MetadataValue::from_static(cause.as_str()));
        }
        if let Some(id) = error.approval_id {
            let digits = MetadataValue::try_from(format!("{:032x}", u128::from_be_bytes(id)));
            metadata.insert(APPROVAL_HEADER, digits.expect("hex digits are valid in a header"));
        }
        if let Some(revision) = error.revision {
            put_revision_text(metadata, revision);
        }
        if let Some(wait_ms) = error.retry_after_ms {
            metadata.insert(RETRY_AFTER_MS, MetadataValue::from(wait_ms));
        }
        status
    }
}

/// The revision has its own field in a result.
impl From<RequestError> for BatchError {
    fn from(error: RequestError) -> Self {
        let RequestError { kind, name, cause, mut message, retry_after_ms, .. } = error;
        message.truncate(message.floor_char_boundary(MESSAGE_BYTES_MAX));
        let name = name.unwrap_or_default().to_owned();
        let cause = cause.map(|it| it.as_str().to_owned()).unwrap_or_default();
        Self { code: grpc_code(kind).into(), name, cause, message, retry_after_ms }
    }
}

/// Keeps the two kinds of deliberate refusal. After any other error, the peer counts as
/// unavailable.
impl From<CallError> for RequestError {
    fn from(error: CallError) -> Self {
        match error.code {
            Code::FailedPrecondition => precondition(error.message),
            Code::PermissionDenied => permission_denied(error.message),
            _ => unavailable(error.message),
        }
    }
}

fn grpc_code(kind: ErrorKind) -> Code {
    match kind {
        ErrorKind::InvalidArgument => Code::InvalidArgument,
        ErrorKind::NotFound => Code::NotFound,
        ErrorKind::AlreadyExists => Code::AlreadyExists,
        ErrorKind::Unauthenticated => Code::Unauthenticated,
        ErrorKind::PermissionDenied => Code::PermissionDenied,
        ErrorKind::ResourceExhausted => Code::ResourceExhausted,
        ErrorKind::FailedPrecondition => Code::FailedPrecondition,
        ErrorKind::Aborted => Code::Aborted,
        ErrorKind::Unavailable => Code::Unavailable,
        ErrorKind::Internal => Code::Internal,
        ErrorKind::OutcomeUnknown => Code::DeadlineExceeded,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_status_has_exactly_the_metadata_of_its_error() {
        let status = Status::from(RequestError::new(ErrorKind::OutcomeUnknown, "late"));
        assert_eq!((status.code(), status.message()), (Code::DeadlineExceeded, "late"));
        assert!(status.metadata().is_empty());

        let error = RequestError::named(ErrorKind::ResourceExhausted, "ThrottlingException", "");
        let revision = Some("main:7:0".to_owned());
        let status = Status::from(RequestError { revision, retry_after_ms: Some(5), ..error });
        let header = |name: &str| status.metadata().get(name).unwrap();
        assert_eq!(header("conclave-error"), "ThrottlingException");
        assert_eq!(header("conclave-revision"), "main:7:0");
        assert_eq!(header("grpc-retry-pushback-ms"), "5");
    }

    #[test]
    fn the_cause_of_a_refusal_is_a_header() {
        let refusal = conclave_kms::Refusal::UnknownAlias { arn: "alias/a".to_owned() };
        let status = Status::from(RequestError::from(refusal));
        assert_eq!(status.metadata().get("conclave-cause").unwrap(), "unknown-alias");
    }

    #[test]
    fn the_id_of_an_approval_request_is_a_header() {
        let refusal = conclave_kms::Refusal::Denied {
            principal: "ada".to_owned(),
            action: "kms:Decrypt".to_owned(),
            resource: "*".to_owned(),
            hint: String::new(),
            approval_id: Some(std::array::from_fn(|position| position as u8)),
            is_by_limit: false,
        };
        let status = Status::from(RequestError::from(refusal));
        let header = status.metadata().get("conclave-approval-id").unwrap();
        assert_eq!(header, "000102030405060708090a0b0c0d0e0f");
    }
}
