//! An entry of a listing, as a row of the table and as JSON.

use conclave_proto::{
    audit::{AccessCheck, Approval, ApprovalSignature, ConditionValue, Entry, Outcome, Pair},
    v1::ListAuditResponse,
};
use serde_json::{Value, json};

use crate::{output::or_dash, time::utc};

pub(super) const HEADER: [&str; 8] =
    ["INDEX", "TIME", "PRINCIPAL", "ACTION", "RESOURCES", "OUTCOME", "REASON", "REQUEST ID"];

/// The width of the column REASON, enough for the usual causes of a denial.
const REASON_CHARS_MAX: usize = 50;

pub(super) fn to_row(item: &ListAuditResponse) -> [String; 8] {
    let entry = item.entry.clone().unwrap_or_default();
    [
        item.index.to_string(),
        utc(item.time_ms),
        principal_cell(&entry),
        entry.action.clone(),
        or_dash(&entry.resources.join(", ")),
        outcome(&entry).to_owned(),
        or_dash(&short_reason(&entry.reason)),
        or_dash(&entry.request_id),
    ]
}

/// The first sentence of a reason, cut to the width of the column. A denial begins at its cause,
/// because other columns show the principal, the action and the resource.
fn short_reason(reason: &str) -> String {
    let denial = reason.split_once(" on resource: ").and_then(|(_, rest)| rest.split_once(' '));
    let cause = denial.map_or(reason, |(_, cause)| cause);
    let sentence = cause.split_once(". ").map_or(cause, |(first, _)| first);
    if sentence.chars().count() <= REASON_CHARS_MAX {
        return sentence.to_owned();
    }
    sentence.chars().take(REASON_CHARS_MAX - 1).chain(['…']).collect()
}

/// The principal, with a conspicuous mark if the principal held temporary roles.
fn principal_cell(entry: &Entry) -> String {
    if entry.temporary_roles.is_empty() {
        return or_dash(&entry.principal);
    }
    let roles: Vec<&str> = entry.temporary_roles.iter().map(|role| role.name.as_str()).collect();
    format!("{} (EMERGENCY: {})", entry.principal, roles.join(", "))
}

pub(super) fn to_json(item: &ListAuditResponse) -> Value {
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

pub(crate) fn outcome(entry: &Entry) -> &'static str {
    match entry.outcome() {
        Outcome::Unspecified => "unspecified",
        Outcome::Success => "success",
        Outcome::Denied => "denied",
        Outcome::Refused => "refused",
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_long_reason_is_cut_between_characters() {
        assert_eq!(short_reason(&"é".repeat(50)), "é".repeat(50));
        assert_eq!(short_reason(&"é".repeat(51)), "é".repeat(49) + "…");
    }

    #[test]
    fn temporary_roles_stand_out_in_the_table() {
        let mut entry = Entry { principal: "alice".into(), ..Entry::default() };
        assert_eq!(principal_cell(&entry), "alice");
        entry.temporary_roles.push(Pair { name: "key-user".into(), value: "outage".into() });
        assert_eq!(principal_cell(&entry), "alice (EMERGENCY: key-user)");
    }
}
