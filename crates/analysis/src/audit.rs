//! Reads single audit entries.

use conclave_proto::{
    audit::{AccessCheck, Approval, ApprovalSignature, ConditionValue, Entry, Outcome, Pair},
    v1::ListAuditResponse,
};
use serde_json::{Value, json};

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
    let entry = item.entry.clone().unwrap_or_default();
    json!({
        "index": item.index,
        "time_ms": item.time_ms,
        "log_index": item.log_index,
        "position": item.position,
        "request_id": entry.request_id,
        "retry_of": entry.retry_of,
        "principal": entry.principal,
        "certificate_serial": entry.certificate_serial,
        "access_key_id": entry.access_key_id,
        "source_address": entry.source_address,
        "node": entry.node,
        "region": entry.region,
        "action": entry.action,
        "resources": entry.resources,
        "parameters": pairs(&entry.parameters),
        "encryption_context": pairs(&entry.encryption_context),
        "outcome": outcome(&entry),
        "reason": entry.reason,
        "decided_by": entry.decided_by,
        "roles": entry.roles,
        "checks": entry.checks.iter().map(check_json).collect::<Value>(),
        "approval": entry.approval.as_ref().map(approval_json),
        "temporary_roles": pairs(&entry.temporary_roles),
    })
}

fn check_json(check: &AccessCheck) -> Value {
    let value_json = |value: &ConditionValue| json!({ "key": value.key, "values": value.values });
    json!({
        "action": check.action,
        "resource": check.resource,
        "values": check.values.iter().map(value_json).collect::<Value>(),
        "allowed": check.allowed,
        "explanation": check.explanation,
    })
}

/// Bytes appear in hex, as in an export.
fn approval_json(approval: &Approval) -> Value {
    let signature_json = |signed: &ApprovalSignature| {
        json!({
            "approver": signed.approver,
            "certificate": hex::encode(&signed.certificate),
            "signature": hex::encode(&signed.signature),
        })
    };
    json!({
        "statement": hex::encode(&approval.statement),
        "signatures": approval.signatures.iter().map(signature_json).collect::<Value>(),
    })
}

fn pairs(pairs: &[Pair]) -> Vec<Value> {
    pairs.iter().map(|pair| json!({ "name": pair.name, "value": pair.value })).collect()
}
