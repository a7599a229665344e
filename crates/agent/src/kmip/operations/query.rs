//! Query and DiscoverVersions, which the agent answers without the cluster.

use crate::kmip::wire::codes::{Operation, object_type};
use crate::kmip::wire::{Fields, Item, Result, Tag, Version};

// The Query Functions that have an answer. For all others, the agent has nothing to list.
const OPERATIONS: u32 = 1;
const OBJECTS: u32 = 2;
const SERVER_INFORMATION: u32 = 3;

pub(super) fn query(version: Version, payload: Fields<'_>) -> Result<Vec<Item>> {
    let functions: Vec<u32> = payload.repeated(Tag::QUERY_FUNCTION)?;
    let mut response = Vec::new();
    if functions.contains(&OPERATIONS) {
        let operations = Operation::ALL.iter().filter(|operation| operation.since() <= version);
        response.extend(operations.map(|operation| Item::new(Tag::OPERATION, *operation as u32)));
    }
    if functions.contains(&OBJECTS) {
        response.extend(object_type::ALL.map(|code| Item::new(Tag::OBJECT_TYPE, code)));
    }
    if functions.contains(&SERVER_INFORMATION) {
        response.push(Item::new(Tag::VENDOR_IDENTIFICATION, "Conclave"));
    }
    Ok(response)
}

/// The common versions in the agent's order, or all versions if the client names none.
pub(super) fn discover_versions(payload: Fields<'_>) -> Result<Vec<Item>> {
    let offered: Vec<Fields<'_>> = payload.repeated(Tag::PROTOCOL_VERSION)?;
    let offered = offered.into_iter().map(Version::parse).collect::<Result<Vec<_>>>()?;
    let is_common = |version: &Version| offered.is_empty() || offered.contains(&Some(*version));
    Ok(Version::ALL.into_iter().filter(is_common).map(Version::to_item).collect())
}
