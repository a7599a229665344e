//! The rules of `Aws/CallJoined`, which the agent and the node share. Not part of the stable interface.

use crate::v1::AwsRequest;

/// The most calls in a batch.
pub const CALLS_MAX: usize = 128;
/// The method of a call whose message is an [`AwsRequest`].
pub const AWS_METHOD: &str = "Call";
/// Precedes the operation in the target of an [`AwsRequest`].
pub const TARGET_PREFIX: &str = "TrentService.";

/// Whether an operation of `kms.proto` may be joined. These operations only use a key, so a call
/// that is given up and repeated has two audit entries, and at worst needs a new approval, as after
/// a lost response. Nodes refuse a Sign that needs a key store, and before 0.6 every Sign.
pub fn is_joinable(operation: &str) -> bool {
    matches!(
        operation,
        "Encrypt"
            | "Decrypt"
            | "ReEncrypt"
            | "GenerateDataKey"
            | "GenerateDataKeyWithoutPlaintext"
            | "GenerateMac"
            | "VerifyMac"
            | "Sign"
    )
}

/// The operation of a request of the AWS API, if it may be joined.
pub fn joinable_operation(request: &AwsRequest) -> Option<&str> {
    request.target.strip_prefix(TARGET_PREFIX).filter(|name| !request.is_sts && is_joinable(name))
}
