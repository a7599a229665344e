//! Shows one key.

use conclave_analysis::inventory::has_imported_material;
use conclave_analysis::{Copies, access::who_can};
use conclave_inspect::access::{load_key, load_rights};
use conclave_inspect::calls::describe_key;
use conclave_kms::{AwsEnum, KeySpec, KeyUsage, params::GrantOperation};
use conclave_proto::v1;
use serde::Deserialize;
use serde_json::{Value, json};

use crate::api::call::Call;
use crate::web::response::CallResult;

/// More than a key can have, so one page has all versions.
const VERSIONS_PAGE: i32 = 1000;

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(in crate::api) struct KeyRequest {
    key: String,
}

pub(in crate::api) async fn details(call: Call, request: KeyRequest) -> CallResult {
    let key = describe_key(call.client(), &request.key).await?;
    let copies = Copies::of(&key);
    let mut json = key_json(&key);
    json["is_replica"] = json!(copies.is_some_and(Copies::is_replica));
    json["copy_notes"] = json!(copies.map(Copies::notes).unwrap_or_default());
    json["grant_operations"] = json!(list_grant_operations(&key));
    Ok(json)
}

pub(in crate::api) async fn versions(call: Call, request: KeyRequest) -> CallResult {
    let status = v1::GetKeyRotationStatusRequest { key_id: request.key.clone() };
    let listing = v1::ListKeyRotationsRequest {
        key_id: request.key,
        include_key_material: "ALL_KEY_MATERIAL".to_owned(),
        limit: Some(VERSIONS_PAGE),
        marker: String::new(),
    };
    let listing = call.client().list_key_rotations(listing).await?;
    let status = call.client().get_key_rotation_status(status).await?;
    let versions = listing.value.rotations.into_iter().map(|version| {
        json!({
            "id": version.key_material_id,
            "state": version.key_material_state,
            "rotated_ms": version.rotation_date_ms,
            "cause": version.rotation_type,
        })
    });
    Ok(json!({
        "period_days": status.value.rotation_period_in_days,
        "next_ms": status.value.next_rotation_date_ms,
        "versions": versions.collect::<Value>(),
    }))
}

pub(in crate::api) async fn rights(call: Call, request: KeyRequest) -> CallResult {
    let model = load_rights(call.client()).await?;
    let key = load_key(call.client(), &request.key).await?;
    Ok(json!(who_can(&model, &key)))
}

pub(super) fn key_json(key: &v1::KeyMetadata) -> Value {
    let mut copies = Vec::new();
    if let Some(all) = &key.multi_region_configuration {
        for copy in all.primary_key.iter().chain(&all.replica_keys) {
            let is_primary = Some(copy) == all.primary_key.as_ref();
            copies
                .push(json!({ "domain": copy.region, "arn": copy.arn, "is_primary": is_primary }));
        }
    }
    let tags = key.tags.iter().map(|tag| json!({ "name": tag.tag_key, "value": tag.tag_value }));
    json!({
        "id": key.key_id,
        "arn": key.arn,
        "aliases": key.aliases,
        "state": key.key_state,
        "stored_keys": key.stored_key_count,
        "description": key.description,
        "spec": key.key_spec,
        "usage": key.key_usage,
        "origin": key.origin,
        "imported": has_imported_material(key),
        "created_ms": key.creation_date_ms,
        "deletion_ms": key.deletion_date_ms,
        "tags": tags.collect::<Value>(),
        "residency_rules": key.residency_rules,
        "copies": copies,
    })
}

/// The operations that a grant for the key may allow. Empty for a type of a later release.
fn list_grant_operations(key: &v1::KeyMetadata) -> Vec<&'static str> {
    let Ok(spec) = KeySpec::parse("keySpec", &key.key_spec) else { return Vec::new() };
    let Ok(usage) = KeyUsage::parse("keyUsage", &key.key_usage) else { return Vec::new() };
    let possible = GrantOperation::ALL.iter().filter(|it| it.applies_to(spec, usage));
    possible.map(|it| it.name()).collect()
}
