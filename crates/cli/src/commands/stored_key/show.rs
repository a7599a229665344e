//! Prints stored keys.

use conclave_client::Client;
use conclave_inspect::all_pages;
use conclave_kms::stored_keys::{state_name, type_name};
use conclave_proto::v1::{ListStoredKeysRequest, StoredKeyMetadata};
use serde_json::{Value, json};

use crate::{
    app::App,
    error::CliError,
    output::{lines, or_dash, table},
    time::utc,
};

/// The largest page size that the service accepts.
pub(super) const PAGE_MAX: i32 = 1_000;

pub(super) async fn list(
    app: &App,
    client: &Client,
    key_id: String,
    include_destroyed: bool,
) -> Result<(), CliError> {
    let request = ListStoredKeysRequest {
        key_id,
        include_destroyed,
        limit: Some(PAGE_MAX),
        ..ListStoredKeysRequest::default()
    };
    let mut listed = app.wait("listing", all_pages(client, request)).await?.items;
    listed.sort_by_key(|stored| stored.dates.unwrap_or_default().created_ms);
    app.show(&json!({ "stored_keys": Vec::from_iter(listed.iter().map(to_json)) }), |out| {
        let row = |stored: &StoredKeyMetadata| {
            [
                stored.stored_key_id.clone(),
                or_dash(&stored.name),
                type_of(stored),
                describe_state(stored),
                utc(stored.dates.unwrap_or_default().created_ms),
                describe_last_read(stored),
                or_dash(&stored.external_id),
            ]
        };
        let header = ["ID", "NAME", "TYPE", "STATE", "CREATED", "LAST READ", "EXTERNAL ID"];
        writeln!(out, "{}", table(header, listed.iter().map(row)))
    })
}

pub(super) fn describe(app: &App, stored: &StoredKeyMetadata) -> Result<(), CliError> {
    let mut json = to_json(stored);
    let attributes = stored.attributes.iter();
    json["attributes"] = attributes
        .map(|it| json!({ "name": it.name, "index": it.index, "hex": hex::encode(&it.value) }))
        .collect();
    let dates = stored.dates.unwrap_or_default();
    let time = |ms| if ms == 0 { or_dash("") } else { utc(ms) };
    let names: Vec<_> = stored.attributes.iter().map(|it| it.name.as_str()).collect();
    let text = lines([
        ("id", stored.stored_key_id.clone()),
        ("external id", or_dash(&stored.external_id)),
        ("name", or_dash(&stored.name)),
        ("type", type_of(stored)),
        ("state", describe_state(stored)),
        ("created", time(dates.created_ms)),
        ("changed", time(dates.changed_ms)),
        ("last read", describe_last_read(stored)),
        ("activated", time(dates.activated_ms)),
        ("deactivated", time(dates.deactivated_ms)),
        ("compromised", time(dates.compromised_ms)),
        ("attributes", or_dash(&names.join(", "))),
    ]);
    app.show(&json, |out| write!(out, "{text}"))
}

fn type_of(stored: &StoredKeyMetadata) -> String {
    type_name(&stored.r#type.clone().unwrap_or_default())
}

fn describe_last_read(stored: &StoredKeyMetadata) -> String {
    if stored.last_read_ms == 0 { "not recorded".to_owned() } else { utc(stored.last_read_ms) }
}

fn describe_state(stored: &StoredKeyMetadata) -> String {
    let state = state_name(stored.state());
    match stored.deletion_date_ms {
        0 if stored.unsaved => format!("{state}, waits for the key journal"),
        0 => state.to_owned(),
        deletion_ms => format!("destroyed, kept until {}", utc(deletion_ms)),
    }
}

fn to_json(stored: &StoredKeyMetadata) -> Value {
    let dates = stored.dates.unwrap_or_default();
    let time = |ms: u64| (ms != 0).then_some(ms);
    json!({
        "stored_key_id": stored.stored_key_id,
        "external_id": Some(&stored.external_id).filter(|id| !id.is_empty()),
        "name": Some(&stored.name).filter(|name| !name.is_empty()),
        "type": type_of(stored),
        "state": state_name(stored.state()),
        "unsaved": stored.unsaved,
        "created_ms": dates.created_ms,
        "changed_ms": dates.changed_ms,
        "last_read_ms": time(stored.last_read_ms),
        "activated_ms": time(dates.activated_ms),
        "deactivated_ms": time(dates.deactivated_ms),
        "compromised_ms": time(dates.compromised_ms),
        "destroyed_ms": time(dates.destroyed_ms),
        "deletion_ms": time(stored.deletion_date_ms),
    })
}
