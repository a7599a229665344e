//! Shows, creates and changes one key.

use conclave_analysis::access::who_can;
use conclave_inspect::InspectError;
use conclave_inspect::access::{load_key, load_rights};
use conclave_inspect::calls::describe_key;
use conclave_kms::KeyId;
use conclave_proto::v1;
use serde::Deserialize;
use serde_json::{Value, json};

use super::action::{Action, short_id};
use super::call::Call;
use crate::{command::Command, error::CallError, web::response::CallResult};

/// More than a key can have, so one page has all versions.
const VERSIONS_PAGE: i32 = 1000;
/// The waiting period that the nodes choose if a request has none.
const DELETION_DAYS: i32 = 30;

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct KeyRequest {
    key: String,
}

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(super) struct CreateRequest {
    alias: String,
    description: String,
    usage: String,
    spec: String,
    multi_region: bool,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct ChangeRequest {
    key: String,
    change: KeyAction,
    /// The waiting period of a deletion.
    days: Option<i32>,
}

#[derive(Deserialize)]
#[serde(rename_all = "lowercase")]
enum KeyAction {
    Rotate,
    Enable,
    Disable,
    Delete,
    Keep,
}

pub(super) async fn show(call: Call, request: KeyRequest) -> CallResult {
    Ok(key_json(&describe_key(call.client(), &request.key).await?))
}

pub(super) async fn versions(call: Call, request: KeyRequest) -> CallResult {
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

pub(super) async fn rights(call: Call, request: KeyRequest) -> CallResult {
    let model = load_rights(call.client()).await?;
    let key = load_key(call.client(), &request.key).await?;
    Ok(json!(who_can(&model, &key)))
}

impl Action for CreateRequest {
    fn commands(&self) -> Vec<Command> {
        let command = Command::new("key create")
            .option_unless_empty("alias", &self.alias)
            .option_unless_empty("description", &self.description)
            .option_unless_empty("usage", &self.usage)
            .option_unless_empty("spec", &self.spec)
            .flag_if("multi-region", self.multi_region);
        vec![command]
    }

    async fn perform(self, call: Call) -> CallResult {
        if !self.alias.chars().all(|it| it.is_ascii_alphanumeric() || ":/_-".contains(it)) {
            return Err(CallError::invalid(
                "An alias consists of letters, digits, '/', '_' and '-'.",
            ));
        }
        let request = v1::CreateKeyRequest {
            alias: if self.alias.is_empty() { String::new() } else { alias_name(&self.alias) },
            description: self.description,
            key_usage: self.usage,
            key_spec: self.spec,
            multi_region: self.multi_region,
            ..Default::default()
        };
        let key = call.client().create_key(request).await?.value.key_metadata;
        Ok(key_json(&key.ok_or(InspectError::Protocol("the key is missing"))?))
    }
}

impl Action for ChangeRequest {
    fn commands(&self) -> Vec<Command> {
        let days = self.days.unwrap_or(DELETION_DAYS).to_string();
        let command = match self.change {
            KeyAction::Rotate => Command::new("key rotate"),
            KeyAction::Enable => Command::new("key enable"),
            KeyAction::Disable => Command::new("key disable"),
            KeyAction::Delete => Command::new("key schedule-deletion").option("days", &days),
            KeyAction::Keep => Command::new("key cancel-deletion"),
        };
        vec![command.argument(&self.key)]
    }

    fn phrase(&self) -> Option<String> {
        let verb = match self.change {
            KeyAction::Rotate => "rotate",
            KeyAction::Enable => "enable",
            KeyAction::Disable => "disable",
            KeyAction::Delete => "delete",
            KeyAction::Keep => return None,
        };
        Some(format!("{verb} {}", short_id(&self.key)))
    }

    async fn perform(self, call: Call) -> CallResult {
        let key_id = self.key;
        let client = call.client();
        match self.change {
            KeyAction::Rotate => {
                client.rotate_key_on_demand(v1::RotateKeyOnDemandRequest { key_id }).await?;
            }
            KeyAction::Enable => {
                client.enable_key(v1::EnableKeyRequest { key_id }).await?;
            }
            KeyAction::Disable => {
                client.disable_key(v1::DisableKeyRequest { key_id }).await?;
            }
            KeyAction::Delete => {
                let deletion =
                    v1::ScheduleKeyDeletionRequest { key_id, pending_window_in_days: self.days };
                client.schedule_key_deletion(deletion).await?;
            }
            KeyAction::Keep => {
                client.cancel_key_deletion(v1::CancelKeyDeletionRequest { key_id }).await?;
            }
        }
        Ok(Value::Null)
    }
}

pub(super) fn is_key_id(text: &str) -> bool {
    KeyId::parse(text).is_some()
}

/// Adds the prefix `alias/` if necessary.
pub(super) fn alias_name(text: &str) -> String {
    format!("alias/{}", text.strip_prefix("alias/").unwrap_or(text))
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
