//! Reads the facts about all keys. Each key costs three to six audited calls.

use std::collections::BTreeSet;

use conclave_analysis::access::{Key, Model};
use conclave_analysis::inventory::{Inventory, InventoryKey};
use conclave_client::Client;
use conclave_input::time::now_ms;
use conclave_proto::v1;
use futures::{StreamExt, stream};

use crate::access::load_key;
use crate::calls::{ACCESS_DENIED, NOT_FOUND, describe_key, except, retry_throttled};
use crate::error::InspectError;
use crate::pages::all_pages;

/// Concurrent reads share a commit of their audit entries.
const CONCURRENT_KEYS: usize = 8;

/// Reads all keys. A `model` also gets each key with its policy and its grants. `on_progress` gets the
/// numbers of the finished keys and of all keys.
pub async fn read_inventory(
    client: &Client,
    status: &v1::StatusResponse,
    mut model: Option<&mut Model>,
    mut on_progress: impl FnMut(usize, usize),
) -> Result<Inventory, InspectError> {
    let request = v1::ListKeysRequest { limit: Some(1000), ..Default::default() };
    let listed = all_pages(client, request).await?.items;
    let regions =
        status.nodes.iter().map(|it| if it.region.is_empty() { "no region" } else { &it.region });
    let regions: BTreeSet<String> = regions.map(str::to_owned).collect();
    let mut inventory = Inventory { regions: Vec::from_iter(regions), ..Inventory::default() };
    let (total, needs_rights) = (listed.len(), model.is_some());
    let reads = listed
        .into_iter()
        .map(|it| async move { (read_key(client, &it.key_arn, needs_rights).await, it.key_arn) });
    let mut reads = stream::iter(reads).buffered(CONCURRENT_KEYS).enumerate();
    while let Some((done, (result, arn))) = reads.next().await {
        on_progress(done, total);
        match except(ACCESS_DENIED, except(NOT_FOUND, result))? {
            Some(Some((facts, key))) if key.as_ref().is_none_or(|key| key.knows_grants) => {
                inventory.keys.push(facts);
                if let Some((model, key)) = model.as_mut().zip(key) {
                    model.keys.insert(arn, key);
                }
            }
            Some(None) => {} // The key was destroyed meanwhile.
            _ => inventory.unreadable.push(arn),
        }
    }
    inventory.keys.sort_by(|a, b| a.name().cmp(b.name()));
    Ok(inventory)
}

async fn read_key(
    client: &Client,
    arn: &str,
    needs_rights: bool,
) -> Result<(InventoryKey, Option<Key>), InspectError> {
    let key = if needs_rights { Some(load_key(client, arn).await?) } else { None };
    let metadata = match &key {
        Some(key) => key.metadata.clone(),
        None => retry_throttled(client, || describe_key(client, arn)).await?,
    };
    let call =
        || client.get_key_rotation_status(v1::GetKeyRotationStatusRequest { key_id: arn.into() });
    let rotation = retry_throttled(client, call).await?.value;
    let call = || client.get_key_last_usage(v1::GetKeyLastUsageRequest { key_id: arn.into() });
    let used = retry_throttled(client, call).await?.value;
    let request = v1::ListKeyRotationsRequest { key_id: arn.into(), ..Default::default() };
    let rotations =
        if metadata.versions > 1 { all_pages(client, request).await?.items } else { Vec::new() };
    Ok((InventoryKey::new(metadata, &rotation, &rotations, &used, now_ms()), key))
}
