//! The member `userIdentity` for the subject of a token, with CloudTrail's two types.

use conclave_proto::audit::Entry;
use serde_json::{Value, json};

use crate::parameters::parameter;
use crate::subject::{SESSION_NAME, assumed_role_arn, session_role, split_subject_name};

/// `None` for other callers. Unlike in AWS, `principalId` has the subject in every event.
pub(super) fn user_identity(entry: &Entry, account: &str) -> Option<Value> {
    let (issuer, subject) = split_subject_name(&entry.principal)?;
    let Some(role) = session_role(entry) else {
        return Some(json!({
            "type": "WebIdentityUser",
            "principalId": entry.principal,
            "userName": subject,
            "identityProvider": issuer,
        }));
    };
    Some(json!({
        "type": "AssumedRole",
        "principalId": entry.principal,
        "arn": assumed_role_arn(account, role, parameter(entry, SESSION_NAME).unwrap_or("unknown")),
        "accountId": account,
        "accessKeyId": entry.access_key_id,
        "sessionContext": {
            "sessionIssuer": {
                "type": "Role",
                "arn": format!("arn:aws:iam::{account}:role/{role}"),
                "accountId": account,
                "userName": role,
            },
            "webIdFederationData": { "federatedProvider": issuer },
        },
        "roles": entry.roles,
    }))
}
