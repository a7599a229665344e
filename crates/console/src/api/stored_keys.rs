//! The stored keys of a key, read only and without their values.

use conclave_kms::stored_keys::{state_name, type_name};
use conclave_proto::{Exception, v1};
use serde::Deserialize;
use serde_json::{Value, json};

use super::call::Call;
use crate::web::response::CallResult;

/// One page of the service. The command line lists the rest.
const SHOWN_MAX: i32 = 100;

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct ParentRequest {
    key: String,
}

pub(super) async fn list(call: Call, request: ParentRequest) -> CallResult {
    let listing = v1::ListStoredKeysRequest {
        key_id: request.key,
        limit: Some(SHOWN_MAX),
        ..Default::default()
    };
    let mut page = match call.client().list_stored_keys(listing).await {
        Ok(reply) => reply.value,
        // Below the feature level, no key has stored keys.
        Err(error) if error.name() == Exception::UnsupportedOperation.name() => Default::default(),
        Err(error) => return Err(error.into()),
    };
    page.stored_keys.sort_by_key(|stored| stored.dates.unwrap_or_default().created_ms);
    let items: Vec<_> = page.stored_keys.iter().map(to_json).collect();
    Ok(json!({ "items": items, "has_more": page.truncated }))
}

fn to_json(stored: &v1::StoredKeyMetadata) -> Value {
    json!({
        "id": stored.stored_key_id,
        "name": stored.name,
        "external_id": stored.external_id,
        "last_read_ms": stored.last_read_ms,
        "type": type_name(&stored.r#type.clone().unwrap_or_default()),
        "state": state_name(stored.state()),
        "created_ms": stored.dates.unwrap_or_default().created_ms,
    })
}
