//! Helpers for long series of calls.

use std::time::{Duration, Instant};

use conclave_client::Client;
use conclave_proto::Exception;
use conclave_proto::v1::{
    DescribeKeyRequest, KeyMetadata, ListAliasesRequest, SearchKeysRequest, SearchKeysResponse,
};
use futures::{StreamExt, TryStreamExt, stream};

use crate::error::{InspectError, NamedError};

/// The name of a denial.
pub const ACCESS_DENIED: &str = Exception::AccessDenied.name();
/// The name of the error for an unknown or destroyed key.
pub const NOT_FOUND: &str = Exception::NotFound.name();

const DELAY_WHEN_THROTTLED: Duration = Duration::from_millis(200);

/// Repeats a throttled call until the client's timeout. A long series of calls can exceed the rate
/// limit of the principal.
pub async fn retry_throttled<T, E: NamedError, F: Future<Output = Result<T, E>>>(
    client: &Client,
    call: impl Fn() -> F,
) -> Result<T, E> {
    let deadline = Instant::now() + client.timeout();
    loop {
        match call().await {
            Err(error)
                if error.name() == Exception::Throttling.name() && Instant::now() < deadline =>
            {
                tokio::time::sleep(DELAY_WHEN_THROTTLED).await;
            }
            result => return result,
        }
    }
}

/// Whether `key` is an alias with its prefix, or the ARN of an alias.
pub fn is_alias(key: &str) -> bool {
    key.starts_with("alias/") || key.contains(":alias/")
}

/// The metadata of a key, by its id, ARN or alias.
pub async fn describe_key(client: &Client, key: &str) -> Result<KeyMetadata, InspectError> {
    let request = DescribeKeyRequest { key_id: key.to_owned(), ..Default::default() };
    let reply = client.describe_key(request).await?;
    reply.value.key_metadata.ok_or(InspectError::Protocol("the key is missing"))
}

/// The ARN of an alias's key, and the ARN of the alias. Needs no right to the key.
pub async fn find_listed_alias(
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

/// Describes the `listed` keys by their ids, in order. Leaves out a key that was destroyed after
/// the listing. A key that the caller may not describe stays as it is, so a denial hides no other key.
pub async fn describe_keys(
    client: &Client,
    listed: Vec<KeyMetadata>,
    concurrent_calls: usize,
) -> Result<Vec<KeyMetadata>, InspectError> {
    let calls = stream::iter(listed).map(|key| async move {
        let described = retry_throttled(client, || describe_key(client, &key.key_id)).await;
        let described = except(ACCESS_DENIED, described).map(|it| it.unwrap_or(key));
        except(NOT_FOUND, described)
    });
    let keys: Vec<_> = calls.buffered(concurrent_calls).try_collect().await?;
    Ok(keys.into_iter().flatten().collect())
}

/// A page of a search. Fails with [`InspectError::NotDone`] if the node is too old.
pub async fn search_keys(
    client: &Client,
    request: SearchKeysRequest,
) -> Result<SearchKeysResponse, InspectError> {
    match retry_throttled(client, || client.search_keys(request.clone())).await {
        Err(error) if error.is_unimplemented() => Err(InspectError::NotDone(
            "this node is too old to sort or filter keys; finish the upgrade, or run \
             `conclave key list` without an order and filters"
                .to_owned(),
        )),
        reply => Ok(reply?.value),
    }
}

/// Turns the error with the given name into `None`.
pub fn except<T, E: NamedError>(name: &str, result: Result<T, E>) -> Result<Option<T>, E> {
    match result {
        Err(error) if error.name() == name => Ok(None),
        result => result.map(Some),
    }
}
