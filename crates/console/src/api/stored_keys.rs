//! The stored keys of a key, read only and without their values.

use conclave_kms::stored_keys::{state_name, type_name};
use conclave_proto::{Exception, v1};
use serde::{Deserialize, Serialize};

use super::call::Call;
use crate::web::response::CallResult;

/// One page of the service. The command line lists the rest.
const SHOWN_MAX: i32 = 100;

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct ParentRequest {
    key: String,
}

#[derive(Serialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
pub(super) struct StoredKeys {
    items: Vec<StoredKey>,
    has_more: bool,
}

#[derive(Serialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
struct StoredKey {
    id: String,
    name: String,
    external_id: String,
    last_read_ms: u64,
    r#type: String,
    state: &'static str,
    created_ms: u64,
}

pub(super) async fn list(call: Call, request: ParentRequest) -> CallResult<StoredKeys> {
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
    let items: Vec<_> = page.stored_keys.iter().map(StoredKey::from).collect();
    Ok(StoredKeys { items, has_more: page.truncated })
}

impl From<&v1::StoredKeyMetadata> for StoredKey {
    fn from(stored: &v1::StoredKeyMetadata) -> Self {
        Self {
            id: stored.stored_key_id.clone(),
            name: stored.name.clone(),
            external_id: stored.external_id.clone(),
            last_read_ms: stored.last_read_ms,
            r#type: type_name(&stored.r#type.clone().unwrap_or_default()),
            state: state_name(stored.state()),
            created_ms: stored.dates.unwrap_or_default().created_ms,
        }
    }
}
