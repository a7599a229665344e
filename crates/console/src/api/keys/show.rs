//! Shows one key.

use conclave_analysis::access::who_can;
use conclave_inspect::access::{load_key, load_rights};
use conclave_inspect::calls::describe_key;
use conclave_proto::v1;
use serde::Deserialize;
use serde_json::{Value, json};

use crate::api::call::Call;
use crate::web::response::CallResult;

/// More than a key can have, so one page has all versions.
const VERSIONS_PAGE: i32 = 1000;

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct KeyRequest {
    key: String,
}

pub(crate) async fn details(call: Call, request: KeyRequest) -> CallResult {
    Ok(key_json(&describe_key(call.client(), &request.key).await?))
}

pub(crate) async fn versions(call: Call, request: KeyRequest) -> CallResult {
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

pub(crate) async fn rights(call: Call, request: KeyRequest) -> CallResult {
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
        "description": key.description,
        "spec": key.key_spec,
        "usage": key.key_usage,
        "origin": key.origin,
        "created_ms": key.creation_date_ms,
        "deletion_ms": key.deletion_date_ms,
        "tags": tags.collect::<Value>(),
        "residency_rules": key.residency_rules,
        "copies": copies,
    })
}
