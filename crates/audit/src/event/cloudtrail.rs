//! The members of an event as CloudTrail spells them for AWS KMS, from the facts of an entry alone.
//!
//! The examples in the AWS KMS Developer Guide are the model. A member without a fact is absent.

use conclave_proto::audit::{Entry, Outcome, Pair};
use serde_json::{Map, Value, json};
use time::UtcDateTime;

use crate::action::{AuditAction, Class};
use crate::annotation::{RESULT_PREFIX, USER_AGENT, find_policy_text, is_annotation};
use crate::parameters::parameter;
use crate::utc::Utc;

/// The actions whose key is no `keyId` of the request, unless the entry has that parameter.
const WITHOUT_KEY_ID: [AuditAction; 6] = [
    AuditAction::CreateAlias,
    AuditAction::CreateKey,
    AuditAction::Decrypt,
    AuditAction::DeleteAlias,
    AuditAction::ReEncrypt,
    AuditAction::UpdateAlias,
];
/// The digest of the key policy in the request. A role's policy adds a dot and its name.
const POLICY_DIGEST: &str = "PolicySha256";

pub(super) fn is_by_node(entry: &Entry) -> bool {
    entry.principal.starts_with("node/")
}

/// CloudTrail's times have no fraction of a second.
pub(super) fn event_time(time_ms: u64) -> String {
    Utc(time_ms - time_ms % 1000).to_string().replace(".000Z", "Z")
}

/// As in AWS, a new replica is a CreateKey in the replica's region.
pub(super) fn event_name(entry: &Entry) -> &str {
    match AuditAction::of(entry) {
        Some(AuditAction::DestroyKey) => "DeleteKey",
        Some(AuditAction::SynchronizeMultiRegionKey)
            if is_success(entry) && parameter(entry, "Created").is_some() =>
        {
            "CreateKey"
        }
        _ => &entry.action,
    }
}

/// CloudTrail counts the use of a key as a read, and so does STS with a login.
pub(super) fn is_read_only(entry: &Entry) -> bool {
    AuditAction::of(entry).is_some_and(|action| {
        action.class() == Class::Reads
            || action.class().is_key_use()
            || action == AuditAction::AssumeRoleWithWebIdentity
    })
}

/// Never empty, because a rule that groups by the member drops the events without a value.
pub(super) fn user_agent(entry: &Entry) -> &str {
    let fallback = if is_by_node(entry) { &entry.principal } else { "unknown" };
    parameter(entry, USER_AGENT).unwrap_or(fallback)
}

/// The reason without the name of the exception.
pub(super) fn error_message(entry: &Entry) -> &str {
    match entry.reason.split_once(": ") {
        Some((name, message)) if name.ends_with("Exception") => message,
        _ => &entry.reason,
    }
}

/// Null without parameters.
pub(super) fn request_parameters(entry: &Entry) -> Value {
    let mut members = Map::new();
    for pair in entry.parameters.iter().filter(|pair| !is_annotation(pair)) {
        add_parameter(&mut members, entry, pair);
    }
    let action = AuditAction::of(entry);
    let context = if action == Some(AuditAction::ReEncrypt) {
        "sourceEncryptionContext"
    } else {
        "encryptionContext"
    };
    for Pair { name, value } in &entry.encryption_context {
        insert_at(&mut members, &[context, name], json!(value));
    }
    if let Some(arn) = key_arn(entry)
        && !is_by_node(entry)
        && !action.is_some_and(|it| WITHOUT_KEY_ID.contains(&it))
    {
        members.entry("keyId").or_insert(json!(arn));
    }
    if matches!(action, Some(AuditAction::PutKeyPolicy | AuditAction::GetKeyPolicy)) {
        // The only name that a request may have.
        members.insert("policyName".to_owned(), json!("default"));
    }
    if parameter(entry, POLICY_DIGEST).is_some() && !is_by_node(entry) {
        members.entry("bypassPolicyLockoutSafetyCheck").or_insert(json!(false));
    }
    if let Some(spec) =
        parameter(entry, "KeySpec").filter(|_| action == Some(AuditAction::CreateKey))
    {
        members.insert("customerMasterKeySpec".to_owned(), json!(spec));
    }
    null_if_empty(members)
}

/// Null except after a change, as in CloudTrail.
pub(super) fn response_elements(entry: &Entry, account: &str) -> Value {
    if AuditAction::of(entry) == Some(AuditAction::AssumeRoleWithWebIdentity) && is_success(entry) {
        return json!({ "credentials": { "accessKeyId": entry.access_key_id } });
    }
    let Some(arn) = key_arn(entry).filter(|_| is_success(entry) && !is_read_only(entry)) else {
        return Value::Null;
    };
    if event_name(entry) == "CreateKey" {
        return json!({ "keyMetadata": key_metadata(entry, arn, account) });
    }
    if is_by_node(entry) {
        return Value::Null;
    }
    let mut members = Map::from_iter([("keyId".to_owned(), json!(arn))]);
    for name in ["DeletionDate", "GrantId", "KeyState"] {
        copy(&mut members, name, parameter(entry, &format!("{RESULT_PREFIX}{name}")));
    }
    copy(&mut members, "PendingWindowInDays", parameter(entry, "PendingWindowInDays"));
    Value::Object(members)
}

/// The key of a node's own action.
pub(super) fn service_event_details(entry: &Entry) -> Option<Value> {
    key_arn(entry).filter(|_| is_by_node(entry)).map(|arn| json!({ "keyId": key_id(arn) }))
}

fn add_parameter(members: &mut Map<String, Value>, entry: &Entry, Pair { name, value }: &Pair) {
    let policy_text = || find_policy_text(entry, value).map(Value::from);
    match name.split_once('.') {
        Some(("Tag", key)) if entry.action == AuditAction::UntagResource.name() => {
            push_to(members, "tagKeys", json!(key));
        }
        Some(("Tag", key)) => push_to(members, "tags", json!({ "tagKey": key, "tagValue": value })),
        Some((kind @ ("EncryptionContextEquals" | "EncryptionContextSubset"), key)) => {
            insert_at(members, &["constraints", &lower_first(kind), key], json!(value));
        }
        Some(("DestinationEncryptionContext", key)) => {
            insert_at(members, &["destinationEncryptionContext", key], json!(value));
        }
        Some((POLICY_DIGEST, policy_name)) => {
            let mut policy = json!({ "policyName": policy_name, "policySha256": value });
            if let Some(text) = policy_text() {
                policy["policyDocument"] = text;
            }
            push_to(members, "policies", policy);
        }
        None if name == POLICY_DIGEST => {
            copy(members, name, Some(value));
            members.extend(policy_text().map(|text| ("policy".to_owned(), text)));
        }
        _ => copy(members, name, Some(value)),
    }
}

fn key_metadata(entry: &Entry, arn: &str, account: &str) -> Value {
    let mut members = Map::new();
    for name in ["Description", "KeySpec", "KeyUsage", "Origin"] {
        copy(&mut members, name, parameter(entry, name));
    }
    copy(&mut members, "CustomerMasterKeySpec", parameter(entry, "KeySpec"));
    let mut metadata = Value::Object(members);
    if let Some(origin) = parameter(entry, "Origin") {
        let is_enabled = origin != "EXTERNAL";
        metadata["enabled"] = json!(is_enabled);
        metadata["keyState"] = json!(if is_enabled { "Enabled" } else { "PendingImport" });
    }
    metadata["aWSAccountId"] = json!(account);
    metadata["arn"] = json!(arn);
    metadata["creationDate"] = json!(date(entry.time_ms));
    metadata["keyId"] = json!(key_id(arn));
    metadata["keyManager"] = json!("CUSTOMER");
    metadata["multiRegion"] = json!(key_id(arn).starts_with("mrk-"));
    metadata
}

/// Adds a parameter with CloudTrail's name and type. A value of another form stays a string.
fn copy(members: &mut Map<String, Value>, name: &str, value: Option<&str>) {
    let Some(value) = value else { return };
    let name = lower_first(name);
    let typed = match name.as_str() {
        "durationSeconds"
        | "limit"
        | "numberOfBytes"
        | "pendingWindowInDays"
        | "rotationPeriodInDays" => value.parse::<u64>().ok().map(Value::from),
        "bypassPolicyLockoutSafetyCheck" | "dryRun" | "multiRegion" => {
            value.parse::<bool>().ok().map(Value::from)
        }
        "deletionDate" | "validTo" => value.parse().ok().and_then(date).map(Value::from),
        "operations" => Some(value.split_terminator(',').collect()),
        _ => None,
    };
    members.insert(name, typed.unwrap_or_else(|| json!(value)));
}

/// A date inside a request or a response, in UTC: `Jan 1, 2026 8:00:00 PM`.
fn date(time_ms: u64) -> Option<String> {
    let time = UtcDateTime::from_unix_timestamp((time_ms / 1000).cast_signed()).ok()?;
    let (month, day, year) = (time.month().to_string(), time.day(), time.year());
    let (hour, minute, second) = time.as_hms();
    let half = if hour < 12 { "AM" } else { "PM" };
    let hour = (hour + 11) % 12 + 1;
    Some(format!("{month:.3} {day}, {year} {hour}:{minute:02}:{second:02} {half}"))
}

fn insert_at(members: &mut Map<String, Value>, path: &[&str], value: Value) {
    match path {
        [] => {}
        [name] => drop(members.insert((*name).to_owned(), value)),
        [name, rest @ ..] => {
            if let Value::Object(inner) = members.entry(*name).or_insert_with(|| json!({})) {
                insert_at(inner, rest, value);
            }
        }
    }
}

fn push_to(members: &mut Map<String, Value>, name: &str, item: Value) {
    if let Value::Array(items) = members.entry(name).or_insert_with(|| json!([])) {
        items.push(item);
    }
}

fn null_if_empty(members: Map<String, Value>) -> Value {
    if members.is_empty() { Value::Null } else { Value::Object(members) }
}

fn lower_first(name: &str) -> String {
    let mut name = name.to_owned();
    if let Some(first) = name.get_mut(..1) {
        first.make_ascii_lowercase();
    }
    name
}

/// The first key among the resources.
fn key_arn(entry: &Entry) -> Option<&str> {
    let is_key = |arn: &&str| arn.split(':').nth(5).is_some_and(|it| it.starts_with("key/"));
    entry.resources.iter().map(String::as_str).find(is_key)
}

fn key_id(arn: &str) -> &str {
    arn.rsplit('/').next().unwrap_or_default()
}

fn is_success(entry: &Entry) -> bool {
    entry.outcome() == Outcome::Success
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn dates_have_a_clock_of_twelve_hours() {
        let midnight_ms = 1_767_225_600_999;
        let at = |hours: u64| date(midnight_ms + hours * 3_600_000).unwrap();
        assert_eq!(at(0), "Jan 1, 2026 12:00:00 AM");
        assert_eq!(at(12), "Jan 1, 2026 12:00:00 PM");
        assert_eq!(at(24 * 40 + 23), "Feb 10, 2026 11:00:00 PM");
        assert_eq!(date(u64::MAX), None);
    }
}
