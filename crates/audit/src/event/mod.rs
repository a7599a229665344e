//! Audit entries as *events* for a SIEM: JSON objects in the shape of AWS CloudTrail records.
//!
//! The default [`Shape`] spells parameters as the entry does. The other shape spells them as
//! CloudTrail does, so that detection rules for AWS KMS can read them.
//!
//! The time comes first, because forwarders search only the first bytes for a timestamp. The next
//! member has the entry's place in the hash chain, so that a receiver can find [`gaps`]. An event
//! has no signature; only an [export](crate::export) or a [receipt](crate::receipt) is evidence.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::ops::RangeInclusive;

use conclave_proto::audit::{Entry, Outcome, Pair};
use conclave_proto::v1::ListAuditResponse;
use serde::Serialize;
use serde_json::{Value, json};

pub use self::shape::Shape;
use self::shorten::{Limits, compact_policies};
use crate::Hash;
use crate::accounts::{caller_account, key_account};
use crate::action::AuditAction;
use crate::annotation::is_annotation;
use crate::export::DecryptedEntry;
use crate::parameters::{UNSHARED_KEY, parameter};
use crate::utc::Utc;

mod cloudtrail;
pub mod gaps;
mod shape;
mod shorten;
mod web_identity;

/// The possible limits for the size of an event. Every event can be shortened to the lowest limit,
/// and no event reaches the highest limit.
pub const EVENT_BYTES_LIMITS: RangeInclusive<u64> = 8_000..=1 << 20;

/// The names and the shape that all events of a stream have in common.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct EventSource {
    /// The name of the log: `conclave/<cluster>/<domain>`.
    pub origin: String,
    /// The number of the domain's first account, or of the further account whose events these are.
    pub account: String,
    /// The choice of the receiver.
    pub shape: Shape,
}

/// A whole entry with its place in the log.
struct PlacedEntry<'a> {
    entry: &'a Entry,
    index: u64,
    time_ms: u64,
    log_index: u64,
    position: u32,
    hash: &'a Hash,
    /// The member from which a receiver learns whether it has the preceding event.
    predecessor: (&'static str, Value),
    recipient_account: &'a str,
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
    user_agent: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    error_code: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    error_message: Option<&'a str>,
    request_parameters: Value,
    response_elements: Value,
    #[serde(rename = "requestID")]
    request_id: &'a str,
    #[serde(rename = "eventID")]
    event_id: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    read_only: Option<bool>,
    resources: Vec<Value>,
    event_type: &'static str,
    #[serde(skip_serializing_if = "Option::is_none")]
    management_event: Option<bool>,
    recipient_account_id: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    service_event_details: Option<Value>,
    #[serde(skip_serializing_if = "Option::is_none")]
    event_category: Option<&'static str>,
}

impl EventSource {
    /// Encodes an entry as one line, without the newline. `previous_hash` is the chain hash before
    /// the entry.
    pub fn encode(&self, decrypted: &DecryptedEntry, previous_hash: &Hash) -> String {
        self.encode_within(decrypted, previous_hash, usize::MAX)
    }

    /// Like [`Self::encode`], with at most `bytes_max` bytes, a value of [`EVENT_BYTES_LIMITS`].
    /// A shortened event has the member `additionalEventData.shortened`.
    pub fn encode_within(
        &self,
        decrypted: &DecryptedEntry,
        previous_hash: &Hash,
        bytes_max: usize,
    ) -> String {
        let DecryptedEntry { index, data, hash, entry, .. } = decrypted;
        let placed = PlacedEntry {
            entry,
            index: *index,
            time_ms: data.time_ms,
            log_index: data.log_index,
            position: data.position,
            hash,
            predecessor: ("previousHash", json!(hex::encode(previous_hash))),
            recipient_account: self.recipient_account(entry),
        };
        self.encode_placed(&placed, bytes_max)
    }

    /// Like [`Self::encode_within`], for the listing of the further account `self.account`, which has
    /// no other entry from the index `covers_from` up to this one. `None` if `listed` has no hash.
    pub fn encode_listed(
        &self,
        listed: &ListAuditResponse,
        covers_from: u64,
        bytes_max: usize,
    ) -> Option<String> {
        let placed = PlacedEntry {
            entry: listed.entry.as_ref()?,
            index: listed.index,
            time_ms: listed.time_ms,
            log_index: listed.log_index,
            position: listed.position,
            hash: listed.hash.as_slice().try_into().ok()?,
            predecessor: ("coversFrom", json!(covers_from)),
            recipient_account: &self.account,
        };
        Some(self.encode_placed(&placed, bytes_max))
    }

    fn encode_placed(&self, placed: &PlacedEntry<'_>, bytes_max: usize) -> String {
        let entry = self.visible_part(placed.entry);
        let whole = self.event(placed, &entry);
        let mut line = to_line(&whole);
        let original_bytes = line.len();
        if original_bytes <= bytes_max {
            return line;
        }
        // A policy without white space keeps its meaning, and a cut policy is no JSON.
        let compact = compact_policies(&entry);
        let first_limits = compact.as_ref().map(|_| Limits::NONE);
        for limits in first_limits.into_iter().chain(Limits::descending(bytes_max)) {
            let short = limits.apply(compact.as_ref().unwrap_or(&entry));
            let mut event = self.event(placed, &short.entry);
            let members = match self.shape {
                Shape::Conclave => json!(short.members),
                // One parameter can appear in several members.
                Shape::CloudTrail => changed_members(&whole, &event),
            };
            event.additional_event_data["shortened"] =
                json!({ "originalBytes": original_bytes, "members": members });
            line = to_line(&event);
            if line.len() <= bytes_max {
                break;
            }
        }
        line
    }

    /// The default shape has no annotations.
    fn visible_part<'a>(&self, entry: &'a Entry) -> Cow<'a, Entry> {
        let mut entry = Cow::Borrowed(entry);
        if self.shape == Shape::Conclave && entry.parameters.iter().any(is_annotation) {
            entry.to_mut().parameters.retain(|pair| !is_annotation(pair));
        }
        entry
    }

    /// The event with the contents of `entry`, at the place of `placed` in the chain.
    fn event<'a>(&'a self, placed: &PlacedEntry<'_>, entry: &'a Entry) -> Event<'a> {
        let event = self.default_event(placed, entry);
        match self.shape {
            Shape::Conclave => event,
            Shape::CloudTrail => self.respell(event, entry, placed),
        }
    }

    /// Turns an event of the default shape into the shape of CloudTrail.
    fn respell<'a>(
        &self,
        mut event: Event<'a>,
        entry: &'a Entry,
        placed: &PlacedEntry<'_>,
    ) -> Event<'a> {
        let time_ms = placed.time_ms;
        event.additional_event_data["action"] = json!(entry.action);
        event.additional_event_data["timeMs"] = json!(time_ms);
        if let Value::Object(identity) = &mut event.user_identity {
            identity.retain(|_, value| *value != "");
            identity.insert("accountId".to_owned(), json!(self.caller_account(placed.entry)));
        }
        Event {
            event_time: cloudtrail::event_time(time_ms),
            event_name: cloudtrail::event_name(entry),
            user_agent: Some(cloudtrail::user_agent(entry)),
            error_message: event.error_code.map(|_| cloudtrail::error_message(entry)),
            request_parameters: cloudtrail::request_parameters(entry),
            response_elements: cloudtrail::response_elements(entry, &event.recipient_account_id),
            read_only: Some(cloudtrail::is_read_only(entry)),
            // CloudTrail has no data events for AWS KMS.
            management_event: Some(true),
            event_category: Some("Management"),
            service_event_details: cloudtrail::service_event_details(entry),
            ..event
        }
    }

    fn default_event<'a>(&'a self, placed: &PlacedEntry<'_>, entry: &'a Entry) -> Event<'a> {
        // The accounts come from the whole entry, because `entry` may be shortened.
        let PlacedEntry { index, hash, entry: whole, predecessor: (link, before), .. } = placed;
        let domain = self.origin.rsplit('/').next().unwrap_or_default();
        let is_by_node = cloudtrail::is_by_node(entry);
        let source = entry.source_address.parse::<SocketAddr>();
        Event {
            event_time: Utc(placed.time_ms).to_string(),
            additional_event_data: json!({
                "log": self.origin,
                "index": index,
                "hash": hex::encode(hash),
                (*link): before,
                "revision": format!("{domain}:{}:{}", placed.log_index, placed.position),
                "node": entry.node,
                "nodeRegion": entry.region,
                "decidedBy": entry.decided_by,
                "approvers": approvers(entry),
            }),
            event_version: "1.08",
            user_identity: match is_by_node {
                true => json!({ "type": "AWSService", "invokedBy": entry.principal }),
                false => user_identity(entry, self.caller_account(whole)),
            },
            event_source: if entry.action == AuditAction::AssumeRoleWithWebIdentity.name() {
                "sts.amazonaws.com"
            } else {
                "kms.amazonaws.com"
            },
            event_name: &entry.action,
            aws_region: domain,
            source_ip_address: source
                .map_or_else(|_| entry.node.clone(), |source| source.ip().to_string()),
            user_agent: None,
            error_code: error_code(entry),
            error_message: error_code(entry).map(|_| entry.reason.as_str()),
            request_parameters: request_parameters(entry),
            response_elements: Value::Null,
            request_id: &entry.request_id,
            event_id: guid(hash),
            read_only: None,
            resources: entry.resources.iter().map(|name| self.resource(whole, name)).collect(),
            event_type: if is_by_node { "AwsServiceEvent" } else { "AwsApiCall" },
            management_event: None,
            recipient_account_id: placed.recipient_account.to_owned(),
            service_event_details: None,
            event_category: None,
        }
    }

    fn caller_account<'a>(&'a self, entry: &'a Entry) -> &'a str {
        caller_account(entry).unwrap_or(&self.account)
    }

    /// The account of the first key or alias, or else the caller's.
    fn recipient_account<'a>(&'a self, entry: &'a Entry) -> &'a str {
        let first = entry.resources.iter().find(|name| key_account(name).is_some());
        self.resource_account(entry, first.map_or("", String::as_str))
    }

    /// The first account can name any number in a request that fails, also in a domain without
    /// further accounts. Such an event stays with the first account.
    fn resource_account<'a>(&'a self, entry: &'a Entry, name: &'a str) -> &'a str {
        let is_credible = caller_account(entry).is_some()
            || entry.outcome() == Outcome::Success
            || parameter(entry, UNSHARED_KEY) == Some(name);
        let named = key_account(name).filter(|it| is_credible && it.len() == self.account.len());
        named.unwrap_or_else(|| self.caller_account(entry))
    }

    fn resource(&self, entry: &Entry, name: &str) -> Value {
        let kind = match name.split(':').nth(5).and_then(|resource| resource.split('/').next()) {
            Some("key") => "AWS::KMS::Key",
            Some("alias") => "AWS::KMS::Alias",
            _ => "Conclave::Resource",
        };
        json!({ "accountId": self.resource_account(entry, name), "type": kind, "ARN": name })
    }
}

fn user_identity(entry: &Entry, account: &str) -> Value {
    if let Some(subject) = web_identity::user_identity(entry, account) {
        return subject;
    }
    json!({
        "type": "IAMUser",
        "principalId": entry.principal,
        "arn": format!("arn:aws:iam::{account}:user/{}", entry.principal),
        "accountId": account,
        "accessKeyId": entry.access_key_id,
        "userName": entry.principal,
        "certificateSerial": entry.certificate_serial,
        "roles": entry.roles,
        "temporaryRoles": to_map(&entry.temporary_roles),
    })
}

fn to_line(event: &Event<'_>) -> String {
    let json = serde_json::to_string(event).expect("numbers and texts always are JSON");
    // Some consumers split lines at these characters too.
    json.replace('\u{85}', "\\u0085").replace('\u{2028}', "\\u2028").replace('\u{2029}', "\\u2029")
}

/// The names of the members in which two events differ, sorted.
fn changed_members(whole: &Event<'_>, short: &Event<'_>) -> Value {
    let (whole, short) = (json!(whole), json!(short));
    let members = whole.as_object().into_iter().flatten();
    members.filter(|(name, value)| short[name] != **value).map(|(name, _)| name.as_str()).collect()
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
