//! Audit entries as *events* for a SIEM: JSON objects in the shape of AWS CloudTrail records.
//!
//! The time comes first, because forwarders search only the first bytes for a timestamp. The next
//! member has the entry's place in the hash chain, so that a receiver can find [`gaps`]. An event
//! has no signature; only an [export](crate::export) or a [receipt](crate::receipt) is evidence.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::ops::RangeInclusive;

use conclave_proto::audit::{Entry, Outcome, Pair};
use serde::Serialize;
use serde_json::{Value, json};

use self::shorten::Limits;
use crate::Hash;
use crate::export::DecryptedEntry;
use crate::utc::Utc;

pub mod gaps;
mod shorten;

/// The possible limits for the size of an event. Every event can be shortened to the lowest limit,
/// and no event reaches the highest limit.
pub const EVENT_BYTES_LIMITS: RangeInclusive<u64> = 8_000..=1 << 20;

/// The names that all events of a log have in common.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct EventSource {
    /// The name of the log: `conclave/<cluster>/<domain>`.
    pub origin: String,
    /// The account number in the domain's ARNs.
    pub account: String,
}

/// The members of a CloudTrail record, in the order of the output.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct Event<'a> {
    event_time: String,
    additional_event_data: Value,
    event_version: &'static str,
    user_identity: Value,
    event_source: &'static str,
    event_name: &'a str,
    aws_region: &'a str,
    #[serde(rename = "sourceIPAddress")]
    source_ip_address: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    error_code: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    error_message: Option<&'a str>,
    request_parameters: Value,
    response_elements: (),
    #[serde(rename = "requestID")]
    request_id: &'a str,
    #[serde(rename = "eventID")]
    event_id: String,
    resources: Vec<Value>,
    event_type: &'static str,
    recipient_account_id: &'a str,
}

impl EventSource {
    /// Encodes an entry as one line, without the newline. `previous_hash` is the chain hash before
    /// the entry.
    pub fn encode(&self, decrypted: &DecryptedEntry, previous_hash: &Hash) -> String {
        to_line(&self.event(decrypted, &decrypted.entry, previous_hash))
    }

    /// Like [`Self::encode`], with at most `bytes_max` bytes, a value of [`EVENT_BYTES_LIMITS`].
    /// A shortened event has the member `additionalEventData.shortened`.
    pub fn encode_within(
        &self,
        decrypted: &DecryptedEntry,
        previous_hash: &Hash,
        bytes_max: usize,
    ) -> String {
        let mut line = self.encode(decrypted, previous_hash);
        let original_bytes = line.len();
        for limits in Limits::descending(bytes_max) {
            if line.len() <= bytes_max {
                break;
            }
            let short = limits.apply(&decrypted.entry);
            let mut event = self.event(decrypted, &short.entry, previous_hash);
            event.additional_event_data["shortened"] =
                json!({ "originalBytes": original_bytes, "members": short.members });
            line = to_line(&event);
        }
        line
    }

    /// The event with the contents of `entry`, at the place of `decrypted` in the chain.
    fn event<'a>(
        &'a self,
        decrypted: &DecryptedEntry,
        entry: &'a Entry,
        previous_hash: &Hash,
    ) -> Event<'a> {
        let DecryptedEntry { index, data, hash, .. } = decrypted;
        let domain = self.origin.rsplit('/').next().unwrap_or_default();
        let is_by_node = entry.principal.starts_with("node/");
        let source = entry.source_address.parse::<SocketAddr>();
        Event {
            event_time: Utc(data.time_ms).to_string(),
            additional_event_data: json!({
                "log": self.origin,
                "index": index,
                "hash": hex::encode(hash),
                "previousHash": hex::encode(previous_hash),
                "revision": format!("{domain}:{}:{}", data.log_index, data.position),
                "node": entry.node,
                "nodeRegion": entry.region,
                "decidedBy": entry.decided_by,
                "approvers": approvers(entry),
            }),
            event_version: "1.08",
            user_identity: match is_by_node {
                true => json!({ "type": "AWSService", "invokedBy": entry.principal }),
                false => self.user_identity(entry),
            },
            event_source: "kms.amazonaws.com",
            event_name: &entry.action,
            aws_region: domain,
            source_ip_address: source
                .map_or_else(|_| entry.node.clone(), |source| source.ip().to_string()),
            error_code: error_code(entry),
            error_message: error_code(entry).map(|_| entry.reason.as_str()),
            request_parameters: request_parameters(entry),
            response_elements: (),
            request_id: &entry.request_id,
            event_id: guid(hash),
            resources: entry.resources.iter().map(|name| self.resource(name)).collect(),
            event_type: if is_by_node { "AwsServiceEvent" } else { "AwsApiCall" },
            recipient_account_id: &self.account,
        }
    }

    fn user_identity(&self, entry: &Entry) -> Value {
        json!({
            "type": "IAMUser",
            "principalId": entry.principal,
            "arn": format!("arn:aws:iam::{}:user/{}", self.account, entry.principal),
            "accountId": self.account,
            "accessKeyId": entry.access_key_id,
            "userName": entry.principal,
            "certificateSerial": entry.certificate_serial,
            "roles": entry.roles,
            "temporaryRoles": to_map(&entry.temporary_roles),
        })
    }

    fn resource(&self, name: &str) -> Value {
        let kind = match name.split(':').nth(5).and_then(|resource| resource.split('/').next()) {
            Some("key") => "AWS::KMS::Key",
            Some("alias") => "AWS::KMS::Alias",
            _ => "Conclave::Resource",
        };
        json!({ "accountId": self.account, "type": kind, "ARN": name })
    }
}

fn to_line(event: &Event<'_>) -> String {
    let json = serde_json::to_string(event).expect("numbers and texts always are JSON");
    // Some consumers split lines at these characters too.
    json.replace('\u{85}', "\\u0085").replace('\u{2028}', "\\u2028").replace('\u{2029}', "\\u2029")
}

/// CloudTrail records a denial of KMS as `AccessDenied`, and any other error under its name.
fn error_code(entry: &Entry) -> Option<&str> {
    let name = entry.reason.split(':').next().filter(|name| name.ends_with("Exception"));
    match entry.outcome() {
        Outcome::Success => None,
        Outcome::Denied => Some("AccessDenied"),
        Outcome::Refused | Outcome::Unspecified => Some(name.unwrap_or("Refused")),
    }
}

fn request_parameters(entry: &Entry) -> Value {
    let mut parameters = json!(to_map(&entry.parameters));
    if !entry.encryption_context.is_empty() {
        parameters["encryptionContext"] = json!(to_map(&entry.encryption_context));
    }
    parameters
}

fn approvers(entry: &Entry) -> Vec<&str> {
    let signatures = entry.approval.iter().flat_map(|approval| &approval.signatures);
    signatures.map(|signature| signature.approver.as_str()).collect()
}

fn to_map(pairs: &[Pair]) -> BTreeMap<&str, &str> {
    pairs.iter().map(|pair| (pair.name.as_str(), pair.value.as_str())).collect()
}

/// The first half of a chain hash, written as a GUID. A repeated event has the same id.
fn guid(hash: &Hash) -> String {
    [0..4, 4..6, 6..8, 8..10, 10..16].map(|group| hex::encode(&hash[group])).join("-")
}
