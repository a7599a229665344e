//! Lists and searches keys.
//!
//! A page is one call of SearchKeys, in which the node sorts, filters and counts. While a node is
//! too old for that, the *plain listing* shows keys in the order of their ids, and describes each.

use conclave_analysis::key_query::{KeyQuery, describe_omissions};
use conclave_client::Client;
use conclave_input::time::now_ms;
use conclave_inspect::InspectError;
use conclave_inspect::calls::{NOT_FOUND, describe_key, describe_keys, except, search_keys};
use conclave_proto::v1::{FoundKey, KeyMetadata, ListKeysRequest, SearchKeysRequest};
use serde::{Deserialize, Serialize};

use super::names::{is_key_id, parse_alias};
use super::show::Key;
use crate::api::call::Call;
use crate::{command::Prompt, error::CallError, web::response::CallResult};

const KEYS_LISTED: i32 = 25;
/// The nodes do not search descriptions, so a page of such a search examines this many keys.
const KEYS_SEARCHED: i32 = 1000;
/// Begins the markers of the plain listing, which keeps its order even if a newer node answers.
const PLAIN_MARKER: &str = "plain:";
/// Concurrent calls share the commit of their audit entries.
const CONCURRENT_CALLS: usize = 32;

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(in crate::api) struct ListRequest {
    /// A part of an alias, or a whole id or ARN.
    search: String,
    /// Whether `search` may also be a part of the id, the description, the type or a tag.
    in_details: bool,
    query: KeyQuery,
    marker: String,
}

#[derive(Default, Serialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
pub(in crate::api) struct KeyPage {
    items: Vec<ListedKey>,
    next: Option<String>,
    /// The matching keys of all pages, if known.
    total: Option<u32>,
    /// What the page leaves out.
    notes: Vec<String>,
    command: Option<String>,
}

/// A key in a listing. The optional fields are absent unless SearchKeys has found the key.
#[derive(Serialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
struct ListedKey {
    #[serde(flatten)]
    key: Key,
    /// 0 for a key that was never used in this domain, and null if the person may not know.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(test, ts(optional))]
    last_use_ms: Option<Option<u64>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(test, ts(optional))]
    has_hidden_tags: Option<bool>,
}

pub(in crate::api) async fn page(call: Call, request: ListRequest) -> CallResult<KeyPage> {
    let client = call.client();
    let page = if is_key_id(&request.search) || request.search.starts_with("arn:") {
        KeyPage {
            items: vec![ListedKey::from(&describe_key(client, &request.search).await?)],
            notes: vec!["A whole id finds its key, whatever the filters say.".to_owned()],
            ..KeyPage::default()
        }
    } else if let Some(marker) = request.marker.strip_prefix(PLAIN_MARKER) {
        list_plainly(client, &request, marker).await?
    } else {
        match search(&call, &request).await {
            Err(InspectError::NotDone(_)) if request.marker.is_empty() => {
                list_plainly(client, &request, "").await?
            }
            result => result?,
        }
    };
    Ok(page)
}

async fn search(call: &Call, request: &ListRequest) -> Result<KeyPage, InspectError> {
    let text = &request.search;
    let in_details = request.in_details && !text.is_empty();
    let mut query = request.query.clone();
    if !in_details {
        text.strip_prefix("alias/").unwrap_or(text).clone_into(&mut query.alias_contains);
    }
    let search = SearchKeysRequest {
        limit: Some(if in_details { KEYS_SEARCHED } else { KEYS_LISTED }),
        marker: request.marker.clone(),
        ..query.to_request(now_ms())
    };
    let mut found = search_keys(call.client(), search).await?;
    let mut page = KeyPage { notes: describe_omissions(&found), ..KeyPage::default() };
    if in_details {
        let searched = found.keys.len();
        page.notes.push(format!("This page has searched {searched} of {} keys.", found.total));
        let lower = text.to_lowercase();
        found.keys.retain(|key| key.key_metadata.as_ref().is_some_and(|it| mentions(it, &lower)));
    } else {
        page.total = Some(found.total);
        page.command = Some(write_command(&query, call.prompt()));
    }
    page.items = found.keys.into_iter().map(ListedKey::from).collect();
    page.next = found.next_marker;
    Ok(page)
}

async fn list_plainly(
    client: &Client,
    request: &ListRequest,
    marker: &str,
) -> Result<KeyPage, CallError> {
    // An unfiltered list under a filter such as "unused" could get a busy key deleted.
    if request.has_filter() {
        return Err(CallError::not_done(
            "A node is too old to filter keys. Remove the filters, or finish the upgrade.",
        ));
    }
    let mut next = None;
    let keys = if request.search.is_empty() {
        let listing = ListKeysRequest {
            limit: Some(KEYS_LISTED),
            marker: marker.to_owned(),
            ..Default::default()
        };
        let page = client.list_keys(listing).await?.value;
        next = page.next_marker.map(|marker| format!("{PLAIN_MARKER}{marker}"));
        let ids = page.keys.into_iter().map(|key| key.key_id);
        let if_denied = ids.map(|key_id| KeyMetadata { key_id, ..Default::default() });
        describe_keys(client, if_denied.collect(), CONCURRENT_CALLS).await?
    } else {
        let alias = parse_alias(&request.search)?;
        Vec::from_iter(except(NOT_FOUND, describe_key(client, &alias).await)?)
    };
    let note = "A node is too old to sort, count and search keys. Until the upgrade is finished, \
        keys come in the order of their ids, and a search needs a whole alias or id.";
    let items = keys.iter().map(ListedKey::from).collect();
    Ok(KeyPage { items, next, notes: vec![note.to_owned()], ..KeyPage::default() })
}

impl ListRequest {
    fn has_filter(&self) -> bool {
        let KeyQuery {
            sort: _,
            reverse: _,
            states,
            tags,
            alias_contains,
            used_within_days,
            unused_for_days,
        } = &self.query;
        self.in_details
            || !states.is_empty()
            || !tags.is_empty()
            || !alias_contains.is_empty()
            || used_within_days.is_some()
            || unused_for_days.is_some()
    }
}

fn write_command(query: &KeyQuery, prompt: Prompt<'_>) -> String {
    let mut words = query.command_words();
    words.extend((!prompt.profile.is_empty()).then(|| format!("--profile={}", prompt.profile)));
    prompt.write_call(&words)
}

/// A key that the person may not describe has only its id, as in `conclave key list`.
impl From<FoundKey> for ListedKey {
    fn from(found: FoundKey) -> Self {
        let is_use_known = found.key_metadata.is_some() && !found.last_use_hidden;
        let bare =
            || KeyMetadata { key_id: found.key_id, arn: found.key_arn, ..Default::default() };
        Self {
            key: Key::from(&found.key_metadata.unwrap_or_else(bare)),
            last_use_ms: Some(is_use_known.then_some(found.last_use_ms.unwrap_or_default())),
            has_hidden_tags: Some(found.tags_hidden),
        }
    }
}

impl From<&KeyMetadata> for ListedKey {
    fn from(key: &KeyMetadata) -> Self {
        Self { key: Key::from(key), last_use_ms: None, has_hidden_tags: None }
    }
}

fn mentions(key: &KeyMetadata, lower: &str) -> bool {
    let tags: Vec<_> =
        key.tags.iter().map(|it| format!("{}={}", it.tag_key, it.tag_value)).collect();
    let texts = [&key.key_id, &key.description, &key.key_state, &key.key_spec].into_iter();
    texts.chain(&key.aliases).chain(&tags).any(|text| text.to_lowercase().contains(lower))
}
