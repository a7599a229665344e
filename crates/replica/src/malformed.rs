//! What a member is told of a message that cannot be read.

use tonic::Status;

use crate::codec::CodecError;

/// The status for a message that cannot be decoded. A retry would fail too, so the code is not
/// retryable.
pub(crate) fn malformed(error: CodecError) -> Status {
    Status::invalid_argument(error.to_string())
}
