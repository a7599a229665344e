//! The JSON form of an audit entry within a line of an export.

use conclave_proto::audit::{
    AccessCheck, Approval, ApprovalSignature, ConditionValue, Entry, Outcome, Pair,
};
use serde::{Deserialize, Serialize};

use super::json::Blob;

/// An audit entry with the field names of `audit.proto`. Empty fields are included, except
/// `access_key_id` and the fields after `decided_by`.
#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct EntryObject {
    time_ms: u64,
    request_id: String,
    retry_of: String,
    principal: String,
    certificate_serial: String,
    #[serde(default, skip_serializing_if = "String::is_empty")]
    access_key_id: String,
    source_address: String,
    node: String,
    region: String,
    action: String,
    resources: Vec<String>,
    parameters: Vec<PairObject>,
    encryption_context: Vec<PairObject>,
    outcome: OutcomeName,
    reason: String,
    decided_by: Vec<String>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    roles: Vec<String>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    checks: Vec<CheckObject>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    approval: Option<ApprovalObject>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    temporary_roles: Vec<PairObject>,
}

#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct CheckObject {
    action: String,
    resource: String,
    values: Vec<ValueObject>,
    allowed: bool,
    explanation: String,
}

#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct ValueObject {
    key: String,
    values: Vec<String>,
}

#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct ApprovalObject {
    statement: Blob,
    signatures: Vec<SignatureObject>,
}

#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct SignatureObject {
    approver: String,
    certificate: Blob,
    signature: Blob,
}

#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct PairObject {
    name: String,
    value: String,
}

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
enum OutcomeName {
    Unspecified,
    Success,
    Denied,
    Refused,
}

impl From<&Entry> for EntryObject {
    fn from(entry: &Entry) -> Self {
        let entry = entry.clone();
        Self {
            outcome: match entry.outcome() {
                Outcome::Unspecified => OutcomeName::Unspecified,
                Outcome::Success => OutcomeName::Success,
                Outcome::Denied => OutcomeName::Denied,
                Outcome::Refused => OutcomeName::Refused,
            },
            time_ms: entry.time_ms,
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
            parameters: convert(entry.parameters),
            encryption_context: convert(entry.encryption_context),
            reason: entry.reason,
            decided_by: entry.decided_by,
            roles: entry.roles,
            checks: convert(entry.checks),
            approval: entry.approval.map(ApprovalObject::from),
            temporary_roles: convert(entry.temporary_roles),
        }
    }
}

impl From<EntryObject> for Entry {
    fn from(object: EntryObject) -> Self {
        let outcome = match object.outcome {
            OutcomeName::Unspecified => Outcome::Unspecified,
            OutcomeName::Success => Outcome::Success,
            OutcomeName::Denied => Outcome::Denied,
            OutcomeName::Refused => Outcome::Refused,
        };
        Self {
            time_ms: object.time_ms,
            request_id: object.request_id,
            retry_of: object.retry_of,
            principal: object.principal,
            certificate_serial: object.certificate_serial,
            access_key_id: object.access_key_id,
            source_address: object.source_address,
            node: object.node,
            region: object.region,
            action: object.action,
            resources: object.resources,
            parameters: convert(object.parameters),
            encryption_context: convert(object.encryption_context),
            outcome: outcome.into(),
            reason: object.reason,
            decided_by: object.decided_by,
            roles: object.roles,
            checks: convert(object.checks),
            approval: object.approval.map(Approval::from),
            temporary_roles: convert(object.temporary_roles),
        }
    }
}

impl From<Pair> for PairObject {
    fn from(pair: Pair) -> Self {
        Self { name: pair.name, value: pair.value }
    }
}

impl From<PairObject> for Pair {
    fn from(pair: PairObject) -> Self {
        Self { name: pair.name, value: pair.value }
    }
}

impl From<AccessCheck> for CheckObject {
    fn from(check: AccessCheck) -> Self {
        let AccessCheck { action, resource, values, allowed, explanation } = check;
        Self { action, resource, values: convert(values), allowed, explanation }
    }
}

impl From<CheckObject> for AccessCheck {
    fn from(check: CheckObject) -> Self {
        let CheckObject { action, resource, values, allowed, explanation } = check;
        Self { action, resource, values: convert(values), allowed, explanation }
    }
}

impl From<ConditionValue> for ValueObject {
    fn from(value: ConditionValue) -> Self {
        Self { key: value.key, values: value.values }
    }
}

impl From<ValueObject> for ConditionValue {
    fn from(value: ValueObject) -> Self {
        Self { key: value.key, values: value.values }
    }
}

impl From<Approval> for ApprovalObject {
    fn from(approval: Approval) -> Self {
        Self { statement: Blob(approval.statement), signatures: convert(approval.signatures) }
    }
}

impl From<ApprovalObject> for Approval {
    fn from(approval: ApprovalObject) -> Self {
        Self { statement: approval.statement.0, signatures: convert(approval.signatures) }
    }
}

impl From<ApprovalSignature> for SignatureObject {
    fn from(signed: ApprovalSignature) -> Self {
        let ApprovalSignature { approver, certificate, signature } = signed;
        Self { approver, certificate: Blob(certificate), signature: Blob(signature) }
    }
}

impl From<SignatureObject> for ApprovalSignature {
    fn from(signed: SignatureObject) -> Self {
        let SignatureObject { approver, certificate, signature } = signed;
        Self { approver, certificate: certificate.0, signature: signature.0 }
    }
}

fn convert<T, U: From<T>>(items: Vec<T>) -> Vec<U> {
    items.into_iter().map(U::from).collect()
}
