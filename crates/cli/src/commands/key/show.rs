//! Prints a key, a change of a key, and a tombstone.

use conclave_analysis::Copies;
use conclave_analysis::inventory::has_imported_material;
use conclave_client::{Client, Reply};
use conclave_proto::v1::{DescribeKeyRequest, GetKeyTombstoneResponse, KeyChange, KeyMetadata};
use serde_json::{Value, json};

use crate::{
    app::App,
    error::CliError,
    output::{lines, or_dash, printable, with_meta},
    time::utc,
};

/// The cluster cannot know who has copies of its backup repository.
pub(super) const BACKUPS_NOTE: &str =
    "earlier backups and objects of the key journal keep the material until they are deleted";

/// The next step for whatever waits for the key journal.
pub(super) const JOURNAL_HINT: &str = "see `conclave backup journal status`";

/// Calls DescribeKey, for [`show_metadata`].
pub(super) async fn describe(
    client: &Client,
    key_id: String,
) -> Result<Reply<Option<KeyMetadata>>, CliError> {
    let reply = client.describe_key(DescribeKeyRequest { key_id, ..Default::default() }).await?;
    Ok(reply.map(|response| response.key_metadata))
}

pub(super) fn show_metadata(app: &App, reply: &Reply<Option<KeyMetadata>>) -> Result<(), CliError> {
    let key = reply.value.as_ref().ok_or(CliError::Protocol("the key is missing"))?;
    let tag_values: Vec<Value> =
        key.tags.iter().map(|tag| json!({ "key": tag.tag_key, "value": tag.tag_value })).collect();
    let algorithms = [
        &key.encryption_algorithms,
        &key.signing_algorithms,
        &key.mac_algorithms,
        &key.key_agreement_algorithms,
        &key.encapsulation_algorithms,
    ];
    let algorithms: Vec<&str> = algorithms.into_iter().flatten().map(String::as_str).collect();
    let json = json!({
        "key_id": key.key_id,
        "arn": key.arn,
        "state": key.key_state,
        "spec": key.key_spec,
        "usage": key.key_usage,
        "origin": key.origin,
        "imported": has_imported_material(key),
        "algorithms": algorithms,
        "description": key.description,
        "created_ms": key.creation_date_ms,
        "deletion_ms": key.deletion_date_ms.unwrap_or_default(),
        "key_material_id": key.current_key_material_id,
        "expires_ms": key.valid_to_ms.unwrap_or_default(),
        "tags": tag_values,
        "aliases": key.aliases,
        "versions": key.versions,
        "stored_keys": key.stored_key_count,
        "residency_rules": key.residency_rules,
        "multi_region": Copies::of(key).map(Copies::to_json),
    });
    let tag_texts: Vec<String> =
        key.tags.iter().map(|tag| format!("{}={}", tag.tag_key, tag.tag_value)).collect();
    let origin = match &key.transit {
        Some(transit) => {
            format!("{}, imported from Vault up to version {}", key.origin, transit.versions)
        }
        None => key.origin.clone(),
    };
    app.show(&with_meta(json, reply), |out| {
        let text = lines([
            ("key id", key.key_id.clone()),
            ("arn", key.arn.clone()),
            ("state", key.key_state.clone()),
            ("spec", key.key_spec.clone()),
            ("usage", key.key_usage.clone()),
            ("algorithms", algorithms.join(", ")),
            ("aliases", or_dash(&key.aliases.join(", "))),
            ("description", or_dash(&key.description)),
            ("tags", or_dash(&tag_texts.join(", "))),
            ("created", utc(key.creation_date_ms)),
            ("deletion", deletion_text(&key.key_state, key.deletion_date_ms)),
            ("origin", origin),
            ("material expires", utc(key.valid_to_ms.unwrap_or_default())),
            ("versions", key.versions.to_string()),
        ]);
        write!(out, "{text}")?;
        if key.stored_key_count > 0 {
            writeln!(out, "{:<17} {}", "stored keys:", key.stored_key_count)?;
        }
        let pins = Some(key.residency_rules.join(", ")).filter(|rules| !rules.is_empty());
        let copies = Copies::of(key).map(Copies::fields).unwrap_or_default();
        for (name, value) in pins.map(|rules| ("pinned by", rules)).into_iter().chain(copies) {
            writeln!(out, "{:<17} {}", format!("{name}:"), printable(&value))?;
        }
        // The notes of a replica explain its state.
        let is_replica = Copies::of(key).is_some_and(Copies::is_replica);
        let note = explain_state(&key.key_state).filter(|_| !is_replica);
        note.map_or(Ok(()), |note| writeln!(out, "{:<17} {note}", "note:"))
    })
}

fn explain_state(state: &str) -> Option<String> {
    (state == "Creating")
        .then(|| format!("the key is unusable until the key journal has saved it; {JOURNAL_HINT}"))
}

/// Prints the *tombstone*, the record that remains of a destroyed key. Old logs and snapshots may
/// hold copies of the key, encrypted under a numbered *domain key*. Retiring the domain key removes
/// the domain key from the cluster.
pub(super) fn show_tombstone(
    app: &App,
    reply: &Reply<GetKeyTombstoneResponse>,
) -> Result<(), CliError> {
    let response = &reply.value;
    let json = json!({
        "arn": response.key_id,
        "destroyed_ms": response.destroyed_date_ms,
        "domain_key": response.domain_key,
        "domain_key_retired": response.domain_key_retired,
    });
    app.show(&with_meta(json, reply), |out| {
        let copies = if response.domain_key_retired {
            "cannot be decrypted any more: the domain key is retired".to_owned()
        } else {
            format!("can be decrypted while domain key {} or older exists", response.domain_key)
        };
        let text = lines([
            ("arn", response.key_id.clone()),
            ("destroyed", utc(response.destroyed_date_ms)),
            ("copies", copies),
            ("note", BACKUPS_NOTE.to_owned()),
        ]);
        write!(out, "{text}")
    })
}

pub(super) fn show_change(app: &App, reply: &Reply<Option<KeyChange>>) -> Result<(), CliError> {
    show_change_with(app, reply, json!({}), None)
}

/// Prints a change with the further fields in `json`, or with a note.
pub(super) fn show_change_with(
    app: &App,
    reply: &Reply<Option<KeyChange>>,
    mut json: Value,
    note: Option<&str>,
) -> Result<(), CliError> {
    let key = reply.value.as_ref().ok_or(CliError::Protocol("the key is missing"))?;
    let explanation = explain_state(&key.key_state);
    let note = note.or(explanation.as_deref());
    json["key_id"] = json!(key.key_id);
    json["arn"] = json!(key.arn);
    json["state"] = json!(key.key_state);
    json["deletion_ms"] = json!(key.deletion_date_ms.unwrap_or_default());
    json["versions"] = json!(key.versions);
    app.show(&with_meta(json, reply), |out| {
        let text = lines([
            ("key id", key.key_id.clone()),
            ("arn", key.arn.clone()),
            ("state", key.key_state.clone()),
            ("deletion", deletion_text(&key.key_state, key.deletion_date_ms)),
            ("versions", key.versions.to_string()),
        ]);
        write!(out, "{text}")?;
        note.map_or(Ok(()), |note| writeln!(out, "{:<9} {}", "note:", printable(note)))
    })
}

fn deletion_text(state: &str, deletion_ms: Option<u64>) -> String {
    match state {
        "PendingReplicaDeletion" => {
            "the waiting period begins when the last replica is destroyed".to_owned()
        }
        _ => utc(deletion_ms.unwrap_or_default()),
    }
}
