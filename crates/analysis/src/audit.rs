//! Reads single audit entries.

use conclave_proto::{
    audit::{AccessCheck, Approval, ApprovalSignature, ConditionValue, Entry, Outcome},
    v1::ListAuditResponse,
};
use serde::Serialize;
use serde_json::{Value, json};

use crate::pair::Pair;

/// An audit entry, as scripts and the console get it.
#[derive(Serialize)]
#[cfg_attr(feature = "typescript", derive(ts_rs::TS), ts(rename = "Entry"))]
pub struct EntryJson {
    index: u64,
    time_ms: u64,
    log_index: u64,
    position: u32,
    request_id: String,
    retry_of: String,
    principal: String,
    certificate_serial: String,
    access_key_id: String,
    source_address: String,
    node: String,
    region: String,
    action: String,
    resources: Vec<String>,
    parameters: Vec<Pair>,
    encryption_context: Vec<Pair>,
    outcome: &'static str,
    reason: String,
    decided_by: Vec<String>,
    roles: Vec<String>,
    checks: Vec<AccessCheckJson>,
    approval: Option<SignedApprovalJson>,
    temporary_roles: Vec<Pair>,
}

#[derive(Serialize)]
#[cfg_attr(feature = "typescript", derive(ts_rs::TS), ts(rename = "AccessCheck"))]
struct AccessCheckJson {
    action: String,
    resource: String,
    values: Vec<ConditionValueJson>,
    allowed: bool,
    explanation: String,
}

#[derive(Serialize)]
#[cfg_attr(feature = "typescript", derive(ts_rs::TS), ts(rename = "ConditionValue"))]
struct ConditionValueJson {
    key: String,
    values: Vec<String>,
}

#[derive(Serialize)]
#[cfg_attr(feature = "typescript", derive(ts_rs::TS), ts(rename = "SignedApproval"))]
struct SignedApprovalJson {
    statement: String,
    signatures: Vec<SignatureJson>,
}

#[derive(Serialize)]
#[cfg_attr(feature = "typescript", derive(ts_rs::TS), ts(rename = "Signature"))]
struct SignatureJson {
    approver: String,
    certificate: String,
    signature: String,
}

/// The outcome as a word.
pub fn outcome(entry: &Entry) -> &'static str {
    match entry.outcome() {
        Outcome::Unspecified => "unspecified",
        Outcome::Success => "success",
        Outcome::Denied => "denied",
        Outcome::Refused => "refused",
    }
}

/// An entry of a listing, for scripts.
pub fn entry_json(item: &ListAuditResponse) -> Value {
    json!(EntryJson::from(item))
}

impl From<&ListAuditResponse> for EntryJson {
    fn from(item: &ListAuditResponse) -> Self {
        let entry = item.entry.clone().unwrap_or_default();
        let outcome = outcome(&entry);
        Self {
            index: item.index,
            time_ms: item.time_ms,
            log_index: item.log_index,
            position: item.position,
            request_id: entry.request_id,
            retry_of: entry.retry_of,
            principal: entry.principal,
            certificate_serial: entry.certificate_serial,
            access_key_id: entry.access_key_id,
            source_address: entry.source_address,
            node: entry.node,
            region: entry.region,
            action: entry.action,
            resources: entry.resources,
            parameters: Pair::list(&entry.parameters),
            encryption_context: Pair::list(&entry.encryption_context),
            outcome,
            reason: entry.reason,
            decided_by: entry.decided_by,
            roles: entry.roles,
            checks: entry.checks.iter().map(check_json).collect(),
            approval: entry.approval.as_ref().map(approval_json),
            temporary_roles: Pair::list(&entry.temporary_roles),
        }
    }
}

fn check_json(check: &AccessCheck) -> AccessCheckJson {
    let value_json = |value: &ConditionValue| ConditionValueJson {
        key: value.key.clone(),
        values: value.values.clone(),
    };
    AccessCheckJson {
        action: check.action.clone(),
        resource: check.resource.clone(),
        values: check.values.iter().map(value_json).collect(),
        allowed: check.allowed,
        explanation: check.explanation.clone(),
    }
}

/// Bytes appear in hex, as in an export.
fn approval_json(approval: &Approval) -> SignedApprovalJson {
    let signature_json = |signed: &ApprovalSignature| SignatureJson {
        approver: signed.approver.clone(),
        certificate: hex::encode(&signed.certificate),
        signature: hex::encode(&signed.signature),
    };
    SignedApprovalJson {
        statement: hex::encode(&approval.statement),
        signatures: approval.signatures.iter().map(signature_json).collect(),
    }
}
