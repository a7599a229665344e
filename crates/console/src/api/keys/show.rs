//! Shows one key.

use conclave_analysis::access::{Rights, who_can};
use conclave_analysis::inventory::has_imported_material;
use conclave_analysis::key_stores::StoreObject;
use conclave_analysis::{Copies, Pair};
use conclave_inspect::access::{load_key, load_rights};
use conclave_inspect::calls::describe_key;
use conclave_kms::{AwsEnum, KeySpec, KeyUsage, params::GrantOperation};
use conclave_proto::v1;
use serde::{Deserialize, Serialize};

use crate::api::call::Call;
use crate::web::response::CallResult;

/// More than a key can have, so one page has all versions.
const VERSIONS_PAGE: i32 = 1000;

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(in crate::api) struct KeyRequest {
    key: String,
}

#[derive(Serialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
pub(in crate::api) struct Versions {
    period_days: Option<i32>,
    next_ms: Option<u64>,
    versions: Vec<Version>,
}

#[derive(Serialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
struct Version {
    id: Option<String>,
    state: Option<String>,
    rotated_ms: Option<u64>,
    cause: Option<String>,
}

#[derive(Serialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
pub(in crate::api) struct Key {
    id: String,
    arn: String,
    aliases: Vec<String>,
    state: String,
    stored_keys: u32,
    description: String,
    spec: String,
    usage: String,
    origin: String,
    imported: bool,
    key_store: Option<String>,
    key_store_objects: Vec<StoreObject>,
    created_ms: u64,
    deletion_ms: Option<u64>,
    tags: Vec<Pair>,
    residency_rules: Vec<String>,
    copies: Vec<KeyCopy>,
}

#[derive(Serialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
struct KeyCopy {
    domain: String,
    arn: String,
    is_primary: bool,
}

#[derive(Serialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
pub(in crate::api) struct KeyDetails {
    #[serde(flatten)]
    key: Key,
    is_replica: bool,
    copy_notes: Vec<String>,
    grant_operations: Vec<&'static str>,
}

pub(in crate::api) async fn details(call: Call, request: KeyRequest) -> CallResult<KeyDetails> {
    let key = describe_key(call.client(), &request.key).await?;
    let copies = Copies::of(&key);
    Ok(KeyDetails {
        key: Key::from(&key),
        is_replica: copies.is_some_and(Copies::is_replica),
        copy_notes: copies.map(Copies::notes).unwrap_or_default(),
        grant_operations: list_grant_operations(&key),
    })
}

pub(in crate::api) async fn versions(call: Call, request: KeyRequest) -> CallResult<Versions> {
    let status = v1::GetKeyRotationStatusRequest { key_id: request.key.clone() };
    let listing = v1::ListKeyRotationsRequest {
        key_id: request.key,
        include_key_material: "ALL_KEY_MATERIAL".to_owned(),
        limit: Some(VERSIONS_PAGE),
        marker: String::new(),
    };
    let listing = call.client().list_key_rotations(listing).await?;
    let status = call.client().get_key_rotation_status(status).await?;
    let versions = listing.value.rotations.into_iter().map(|version| Version {
        id: version.key_material_id,
        state: version.key_material_state,
        rotated_ms: version.rotation_date_ms,
        cause: version.rotation_type,
    });
    Ok(Versions {
        period_days: status.value.rotation_period_in_days,
        next_ms: status.value.next_rotation_date_ms,
        versions: versions.collect(),
    })
}

pub(in crate::api) async fn rights(call: Call, request: KeyRequest) -> CallResult<Rights> {
    let model = load_rights(call.client()).await?;
    let key = load_key(call.client(), &request.key).await?;
    Ok(who_can(&model, &key))
}

impl From<&v1::KeyMetadata> for Key {
    fn from(key: &v1::KeyMetadata) -> Self {
        let mut copies = Vec::new();
        if let Some(all) = &key.multi_region_configuration {
            for copy in all.primary_key.iter().chain(&all.replica_keys) {
                let is_primary = Some(copy) == all.primary_key.as_ref();
                copies.push(KeyCopy {
                    domain: copy.region.clone(),
                    arn: copy.arn.clone(),
                    is_primary,
                });
            }
        }
        Self {
            id: key.key_id.clone(),
            arn: key.arn.clone(),
            aliases: key.aliases.clone(),
            state: key.key_state.clone(),
            stored_keys: key.stored_key_count,
            description: key.description.clone(),
            spec: key.key_spec.clone(),
            usage: key.key_usage.clone(),
            origin: key.origin.clone(),
            imported: has_imported_material(key),
            key_store: Some(key.key_store.clone()).filter(|name| !name.is_empty()),
            key_store_objects: StoreObject::list(&key.key_store_objects),
            created_ms: key.creation_date_ms,
            deletion_ms: key.deletion_date_ms,
            tags: Pair::list(&key.tags),
            residency_rules: key.residency_rules.clone(),
            copies,
        }
    }
}

/// The operations that a grant for the key may allow. Empty for a type of a later release.
fn list_grant_operations(key: &v1::KeyMetadata) -> Vec<&'static str> {
    let Ok(spec) = KeySpec::parse("keySpec", &key.key_spec) else { return Vec::new() };
    let Ok(usage) = KeyUsage::parse("keyUsage", &key.key_usage) else { return Vec::new() };
    let possible = GrantOperation::ALL.iter().filter(|it| it.applies_to(spec, usage));
    possible.map(|it| it.name()).collect()
}
