//! Resolves the name of a key for a question about the past.

use std::collections::BTreeMap;

use conclave_analysis::key_scope::KeyScope;
use conclave_client::Client;
use conclave_proto::Exception;
use conclave_proto::v1::{GetKeyTombstoneRequest, ListAliasesRequest};

use super::search::collect;
use crate::calls::{ACCESS_DENIED, NOT_FOUND, describe_key, except, is_alias, retry_throttled};
use crate::error::InspectError;

/// The keys that an id, an ARN or an alias stands for. The key or the alias may be gone.
pub async fn read_key_scope(client: &Client, name: &str) -> Result<KeyScope, InspectError> {
    let (mut scope, not_found) = match key_resources(client, name.to_owned()).await {
        Ok((key, aliases)) => (KeyScope::of_key(key, aliases), None),
        Err(error) if error.name() == NOT_FOUND => (KeyScope::default(), Some(error)),
        Err(error) => return Err(error),
    };
    if is_alias(name) {
        let mut entries = BTreeMap::new();
        for request in KeyScope::searches(name) {
            entries.extend(collect(client, request).await?);
        }
        scope.add_former_keys(name, &Vec::from_iter(entries.into_values()));
    }
    not_found.filter(|_| scope.keys.is_empty()).map_or(Ok(scope), Err)
}

/// The ARN of a key, and the ARNs of its present aliases.
async fn key_resources(
    client: &Client,
    key: String,
) -> Result<(String, Vec<String>), InspectError> {
    let metadata = match describe_key(client, &key).await {
        // The history of a key outlives the key.
        Err(error) if error.name() == Exception::NotFound.name() && !is_alias(&key) => {
            let request = GetKeyTombstoneRequest { key_id: key };
            let tombstone = except(NOT_FOUND, client.get_key_tombstone(request).await)?;
            return Ok((tombstone.ok_or(error)?.value.key_id, Vec::new()));
        }
        // A key policy must not hide the key's history from auditors.
        Err(error) if error.name() == Exception::AccessDenied.name() && !is_alias(&key) => {
            return Ok((key, Vec::new()));
        }
        Err(error) if error.name() == Exception::AccessDenied.name() => {
            return except(ACCESS_DENIED, find_listed_alias(client, &key).await)?
                .flatten()
                .ok_or(error);
        }
        result => result?,
    };
    let (prefix, _) =
        metadata.arn.rsplit_once(':').ok_or(InspectError::Protocol("malformed ARN"))?;
    let aliases = metadata.aliases.iter().map(|alias| format!("{prefix}:{alias}")).collect();
    Ok((metadata.arn, aliases))
}

/// The ARN of an alias's key, and the ARN of the alias. Needs no right to the key.
async fn find_listed_alias(
    client: &Client,
    alias: &str,
) -> Result<Option<(String, Vec<String>)>, InspectError> {
    let mut next = Some(String::new());
    while let Some(marker) = next {
        let request = ListAliasesRequest { limit: Some(100), marker, ..Default::default() };
        let page = retry_throttled(client, || client.list_aliases(request.clone())).await?.value;
        let mut listed = page.aliases.into_iter();
        if let Some(found) = listed.find(|it| it.alias_name == alias || it.alias_arn == alias) {
            let prefix = found.alias_arn.strip_suffix(&found.alias_name).unwrap_or_default();
            let arn = format!("{prefix}key/{}", found.target_key_id);
            return Ok(Some((arn, vec![found.alias_arn])));
        }
        next = page.next_marker;
    }
    Ok(None)
}
