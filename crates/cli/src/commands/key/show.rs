//! Prints a key, and a change of a key.

use conclave_analysis::Copies;
use conclave_analysis::inventory::has_imported_material;
use conclave_analysis::key_stores::StoreObject;
use conclave_client::{Client, Reply};
use conclave_proto::v1::{DescribeKeyRequest, KeyChange, KeyMetadata};
use serde_json::{Value, json};

use super::tombstone::NO_ERASURE_DATE;
use crate::{
    app::App,
    error::CliError,
    output::{line_list, lines, or_dash, printable, with_meta},
    time::utc,
};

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
    let key_store = Some(&key.key_store).filter(|name| !name.is_empty());
    let objects = StoreObject::list(&key.key_store_objects);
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
        "key_store": key_store,
        "key_store_objects": objects,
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
        if let Some(name) = key_store {
            writeln!(out, "{:<17} {}", "key store:", printable(name))?;
        }
        for object in &objects {
            writeln!(out, "{:<17} {}", "object:", printable(&object.describe()))?;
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
    match state {
        "Creating" => {
            Some(format!("the key is unusable until the key journal has saved it; {JOURNAL_HINT}"))
        }
        "Unavailable" => {
            Some("the key's store is disconnected; see `conclave hsm connect`".to_owned())
        }
        _ => None,
    }
}

pub(super) fn show_change(app: &App, reply: &Reply<Option<KeyChange>>) -> Result<(), CliError> {
    show_change_with(app, reply, json!({}), None)
}

/// Prints a change with the further fields in `json`, or with a note.
pub(super) fn show_change_with(
    app: &App,
    reply: &Reply<Option<KeyChange>>,
    json: Value,
    note: Option<&str>,
) -> Result<(), CliError> {
    print_change(app, reply, json, None, note)
}

/// Prints a scheduled deletion, with the date of the key's erasure.
pub(super) fn show_deletion(app: &App, reply: &Reply<Option<KeyChange>>) -> Result<(), CliError> {
    let key = reply.value.as_ref().ok_or(CliError::Protocol("the key is missing"))?;
    let json = json!({ "erased_by_ms": key.erased_by_date_ms });
    print_change(app, reply, json, Some(erasure_text(key)), None)
}

fn print_change(
    app: &App,
    reply: &Reply<Option<KeyChange>>,
    mut json: Value,
    erased_by: Option<String>,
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
    let mut fields = vec![
        ("key id", key.key_id.clone()),
        ("arn", key.arn.clone()),
        ("state", key.key_state.clone()),
        ("deletion", deletion_text(&key.key_state, key.deletion_date_ms)),
    ];
    fields.extend(erased_by.map(|text| ("erased by", text)));
    fields.push(("versions", key.versions.to_string()));
    fields.extend(note.map(|text| ("note", text.to_owned())));
    app.show(&with_meta(json, reply), |out| write!(out, "{}", line_list(&fields)))
}

fn erasure_text(key: &KeyChange) -> String {
    match (key.erased_by_date_ms, key.deletion_date_ms) {
        (Some(date_ms), _) => utc(date_ms),
        (None, Some(_)) => NO_ERASURE_DATE.to_owned(),
        (None, None) => {
            "no date yet; `conclave key tombstone` shows it after the destruction".to_owned()
        }
    }
}

fn deletion_text(state: &str, deletion_ms: Option<u64>) -> String {
    match state {
        "PendingReplicaDeletion" => {
            "the waiting period begins when the last replica is destroyed".to_owned()
        }
        _ => utc(deletion_ms.unwrap_or_default()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_deletion_has_the_date_of_its_erasure_or_says_why_not() {
        let text = |deletion_date_ms, erased_by_date_ms| {
            erasure_text(&KeyChange { deletion_date_ms, erased_by_date_ms, ..KeyChange::default() })
        };
        assert_eq!(text(Some(1), Some(951_782_400_000)), "2000-02-29T00:00:00Z");
        assert_eq!(text(Some(1), None), NO_ERASURE_DATE);
        assert!(text(None, None).starts_with("no date yet"));
    }
}
