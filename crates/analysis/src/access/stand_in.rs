//! The identity policy that stands in for the unknown roles of another account's caller.

use conclave_policy::{Policy, PolicyKind};
use serde_json::json;

/// Allows every action on the key `arn`. The ARN is literal, because no wildcard crosses accounts.
/// `None` if `arn` is malformed.
pub(super) fn allow_key(arn: &str) -> Option<Policy> {
    let statement = json!({ "Effect": "Allow", "Action": "kms:*", "Resource": arn });
    Policy::parse(&json!({ "Statement": statement }).to_string(), PolicyKind::Identity).ok()
}
