//! Lists and searches keys.
//!
//! The nodes cannot search, and each description of a key is an audit entry. So a page examines a
//! fixed number of aliases or keys, and says so. A whole alias, id or ARN is always found at once.

use conclave_client::Client;
use conclave_inspect::calls::{describe_key, describe_keys, retry_throttled};
use conclave_proto::Exception;
use conclave_proto::v1::{KeyMetadata, ListAliasesRequest, ListKeysRequest};
use serde::Deserialize;
use serde_json::{Value, json};

use super::names::{alias_name, is_key_id};
use super::show::key_json;
use crate::api::call::Call;
use crate::{error::CallError, web::response::CallResult};

const KEYS_LISTED: i32 = 25;
const KEYS_SEARCHED: i32 = 200;
/// The largest page of ListAliases.
const ALIASES_PER_CALL: i32 = 100;
const ALIAS_CALLS_MAX: usize = 20;
/// Concurrent calls share the commit of their audit entries.
const CONCURRENT_CALLS: usize = 32;

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct ListRequest {
    search: String,
    in_details: bool,
    marker: String,
}

#[derive(Default)]
struct KeyPage {
    keys: Vec<KeyMetadata>,
    next: Option<String>,
    /// The extent of a search, such as "200 keys".
    searched: Option<String>,
}

pub(crate) async fn page(call: Call, request: ListRequest) -> CallResult {
    let ListRequest { search, in_details, marker } = request;
    let client = call.client();
    let page = if search.is_empty() {
        list_page(client, KEYS_LISTED, marker).await?
    } else if is_key_id(&search) || search.starts_with("arn:") {
        KeyPage { keys: vec![describe_key(client, &search).await?], ..KeyPage::default() }
    } else if in_details {
        let mut page = list_page(client, KEYS_SEARCHED, marker).await?;
        page.searched = Some(format!("{} keys", page.keys.len()));
        page.keys.retain(|key| mentions(key, &search.to_lowercase()));
        page
    } else {
        search_aliases(client, &search, marker).await?
    };
    let note = page.searched.filter(|_| page.next.is_some()).map(|searched| {
        format!("This page has searched {searched}. The next page searches further.")
    });
    let items: Value = page.keys.iter().map(key_json).collect();
    Ok(json!({ "items": items, "next": page.next, "note": note }))
}

async fn list_page(client: &Client, limit: i32, marker: String) -> Result<KeyPage, CallError> {
    let page = client.list_keys(ListKeysRequest { limit: Some(limit), marker }).await?.value;
    let keys = describe_all(client, page.keys.into_iter().map(|key| key.key_id).collect()).await?;
    Ok(KeyPage { keys, next: page.next_marker, searched: None })
}

async fn search_aliases(client: &Client, text: &str, marker: String) -> Result<KeyPage, CallError> {
    let is_first_page = marker.is_empty();
    let lower = text.to_lowercase();
    let mut next = Some(marker);
    let mut ids = Vec::new();
    let mut searched = 0;
    for _ in 0..ALIAS_CALLS_MAX {
        let Some(marker) = next.take_if(|_| ids.len() < KEYS_LISTED as usize) else { break };
        let request =
            ListAliasesRequest { limit: Some(ALIASES_PER_CALL), marker, ..Default::default() };
        let page = retry_throttled(client, || client.list_aliases(request.clone())).await?.value;
        searched += page.aliases.len();
        for alias in page.aliases {
            if alias.alias_name.to_lowercase().contains(&lower)
                && !ids.contains(&alias.target_key_id)
            {
                ids.push(alias.target_key_id);
            }
        }
        next = page.next_marker;
    }
    let mut keys = describe_all(client, ids).await?;
    if is_first_page && next.is_some() {
        match describe_key(client, &alias_name(text)).await {
            Ok(exact) => {
                keys.retain(|key| key.key_id != exact.key_id);
                keys.insert(0, exact);
            }
            // The text need not be an alias.
            Err(error)
                if matches!(
                    Exception::parse(error.name()),
                    Some(Exception::NotFound | Exception::Validation)
                ) => {}
            Err(error) => return Err(error.into()),
        }
    }
    Ok(KeyPage { keys, next, searched: Some(format!("{searched} aliases")) })
}

/// A key that the person may not describe has only its id, as in `conclave key list`.
async fn describe_all(client: &Client, ids: Vec<String>) -> Result<Vec<KeyMetadata>, CallError> {
    let if_denied = ids.into_iter().map(|key_id| KeyMetadata { key_id, ..Default::default() });
    Ok(describe_keys(client, if_denied.collect(), CONCURRENT_CALLS).await?)
}

fn mentions(key: &KeyMetadata, lower: &str) -> bool {
    let tags: Vec<_> =
        key.tags.iter().map(|it| format!("{}={}", it.tag_key, it.tag_value)).collect();
    let texts = [&key.key_id, &key.description, &key.key_state, &key.key_spec].into_iter();
    texts.chain(&key.aliases).chain(&tags).any(|text| text.to_lowercase().contains(lower))
}
