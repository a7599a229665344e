//! Shows the record of a destroyed key, and how far its erasure has come.

use conclave_analysis::erasure::describe_outside;
use conclave_analysis::key_stores::StoreObject;
use conclave_proto::v1;
use serde::{Deserialize, Serialize};

use crate::api::call::Call;
use crate::command::Command;
use crate::web::response::CallResult;

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(in crate::api) struct TombstoneRequest {
    key: String,
}

#[derive(Serialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
pub(in crate::api) struct Tombstone {
    arn: String,
    destroyed_ms: u64,
    erased_by_ms: Option<u64>,
    erasure: Option<Erasure>,
    outside: Vec<String>,
    key_store_objects: Vec<StoreObject>,
    unswept_members: Vec<String>,
    obstacles: Vec<String>,
}

#[derive(Serialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
struct Erasure {
    time_ms: u64,
    request_id: String,
    receipt_command: String,
}

pub(in crate::api) async fn show(call: Call, request: TombstoneRequest) -> CallResult<Tombstone> {
    let request = v1::GetKeyTombstoneRequest { key_id: request.key };
    let found = call.client().get_key_tombstone(request).await?.value;
    // A cluster without a date has not watched for copies, so its empty list says nothing.
    let outside = match found.erased_date_ms.or(found.erased_by_date_ms) {
        Some(_) => describe_outside(&found.outside),
        None => Vec::new(),
    };
    let erasure = found.erased_date_ms.map(|time_ms| {
        let command = Command::new("audit receipt")
            .option("request-id", &found.erasure_request_id)
            .option("out", "receipt.json");
        Erasure {
            time_ms,
            request_id: found.erasure_request_id.clone(),
            receipt_command: command.to_text(call.prompt()),
        }
    });
    Ok(Tombstone {
        arn: found.key_id,
        destroyed_ms: found.destroyed_date_ms,
        erased_by_ms: found.erased_by_date_ms,
        erasure,
        outside,
        key_store_objects: StoreObject::list(&found.key_store_objects),
        unswept_members: found.unswept_members,
        obstacles: found.obstacles.into_iter().map(|obstacle| obstacle.detail).collect(),
    })
}
