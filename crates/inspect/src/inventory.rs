//! Reads the facts about all keys. Only an older node needs single calls for each key.

use std::collections::BTreeSet;

use conclave_analysis::access::{Key, Model};
use conclave_analysis::evidence::KeySelection;
use conclave_analysis::inventory::{Inventory, InventoryKey};
use conclave_client::Client;
use conclave_input::time::now_ms;
use conclave_kms::Action;
use conclave_proto::v1;
use futures::{StreamExt, stream};

use crate::access::load_key;
use crate::calls::{ACCESS_DENIED, NOT_FOUND, describe_key, except, retry_throttled};
use crate::error::InspectError;
use crate::key_pages::{KeyPages, ListedPolicy};
use crate::pages::all_pages;

/// Concurrent reads share a commit of their audit entries.
const CONCURRENT_KEYS: usize = 8;

/// A key's facts, and on request its rights. `None` if the caller may not read them all.
type KeyReading = Option<(InventoryKey, Option<Key>)>;

/// Reads all keys. A `model` also gets those of a [`KeySelection`], with their policies and grants.
/// `on_progress` gets the number of finished keys.
pub async fn read_inventory(
    client: &Client,
    status: &v1::StatusResponse,
    model: Option<&mut Model>,
    mut on_progress: impl FnMut(usize),
) -> Result<Inventory, InspectError> {
    let regions =
        status.nodes.iter().map(|it| if it.region.is_empty() { "no region" } else { &it.region });
    let regions: BTreeSet<String> = regions.map(str::to_owned).collect();
    let mut inventory = Inventory { regions: Vec::from_iter(regions), ..Inventory::default() };
    let needs_rights = model.is_some();
    let mut operations = vec![
        Action::DescribeKey,
        Action::GetKeyRotationStatus,
        Action::ListKeyRotations,
        Action::GetKeyLastUsage,
    ];
    if needs_rights {
        operations.extend([Action::GetKeyPolicy, Action::ListGrants]);
    }
    let mut selection = KeySelection::default();
    let mut pages = KeyPages::new(&operations, usize::MAX);
    while let Some(page) = pages.read_next(client).await? {
        let policies = ListedPolicy::parse_all(page.policies)?;
        let policies = needs_rights.then_some(policies.as_slice());
        let mut all_details = page.details.into_iter();
        let reads = page.keys.into_iter().map(move |key| {
            let details = all_details.next();
            async move {
                let reading = match details {
                    Some(details) => complete_key(client, details, policies).await,
                    None => read_key(client, &key.key_arn, needs_rights).await,
                };
                (reading, key.key_arn)
            }
        });
        let mut reads = stream::iter(reads).buffered(CONCURRENT_KEYS);
        while let Some((reading, arn)) = reads.next().await {
            on_progress(inventory.keys.len() + inventory.unreadable.len());
            match except(NOT_FOUND, except(ACCESS_DENIED, reading))?.map(Option::flatten) {
                Some(Some((facts, key))) => {
                    if let Some(key) = key {
                        selection.add(facts.name(), key);
                    }
                    inventory.keys.push(facts);
                }
                Some(None) => inventory.unreadable.push(arn),
                None => {} // The key was destroyed meanwhile.
            }
        }
    }
    if let Some(model) = model {
        model.keys = selection.finish();
    }
    inventory.sort();
    Ok(inventory)
}

/// Takes a key from a page, and with `policies` also its rights. Only many grants need further calls.
async fn complete_key(
    client: &Client,
    details: v1::KeyDetails,
    policies: Option<&[ListedPolicy]>,
) -> Result<KeyReading, InspectError> {
    let policy = ListedPolicy::find(policies.unwrap_or_default(), &details)?;
    let v1::KeyDetails {
        key_metadata: Some(metadata),
        rotation_status: Some(rotation),
        last_usage: Some(used),
        last_rotation_ms,
        grants,
        ..
    } = details
    else {
        return Ok(None);
    };
    if metadata.versions > 1 && last_rotation_ms.is_none() {
        return Ok(None);
    }
    let mut key = None;
    if policies.is_some() {
        let Some((listed, mut first)) = policy.zip(grants) else { return Ok(None) };
        if first.truncated {
            let key_id = metadata.arn.clone();
            let request = v1::ListGrantsRequest { key_id, limit: Some(100), ..Default::default() };
            first.grants = all_pages(client, request).await?.items;
        }
        first.grants.shrink_to_fit();
        key = Some(Key {
            metadata: metadata.clone(),
            policy_text: listed.text.clone(),
            policy: listed.policy.clone(),
            grants: first.grants,
            knows_grants: true,
            rotation_days: None,
        });
    }
    let rotated_ms = last_rotation_ms.filter(|ms| *ms != 0);
    Ok(Some((InventoryKey::new(metadata, &rotation, rotated_ms, &used, now_ms()), key)))
}

/// Costs three to six audited calls.
async fn read_key(
    client: &Client,
    arn: &str,
    needs_rights: bool,
) -> Result<KeyReading, InspectError> {
    let key = if needs_rights { Some(load_key(client, arn).await?) } else { None };
    if key.as_ref().is_some_and(|key| !key.knows_grants) {
        return Ok(None);
    }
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
    let rotated_ms = rotations.iter().filter_map(|it| it.rotation_date_ms).max();
    Ok(Some((InventoryKey::new(metadata, &rotation, rotated_ms, &used, now_ms()), key)))
}
