//! Feeds past requests and their keys to a [`Replay`].

use std::collections::BTreeMap;

use conclave_analysis::access::{Replay, ReplayReport};
use conclave_client::Client;
use conclave_proto::audit::Entry;

use super::load::load_key;
use crate::audit::{AuditSource, Search, SearchProgress, collect, read_coverage};
use crate::calls::{ACCESS_DENIED, NOT_FOUND, except};
use crate::error::InspectError;

/// Replays the requests since `since_ms` that `planned` can decide differently.
pub async fn replay(
    source: &AuditSource,
    mut replay: Replay,
    since_ms: u64,
    mut on_progress: impl FnMut(SearchProgress),
) -> Result<ReplayReport, InspectError> {
    let searches = replay.searches(since_ms);
    for (number, request) in searches.iter().enumerate() {
        let mut search = Search::start(source, request.clone()).await?;
        while let Some(item) = search.next_reporting(&mut on_progress).await? {
            let Some(entry) = item.entry.filter(|entry| replay.includes(entry)) else { continue };
            if replay.first_search_of(&entry) == Some(number)
                && load_keys_of(&source.client, &mut replay, &entry).await?
            {
                replay.decide(item.index, entry);
            }
        }
    }
    let mut aliases = BTreeMap::new();
    for request in replay.alias_searches(since_ms) {
        aliases.extend(collect(source, request).await?);
    }
    replay.warn_of_moved_aliases(aliases.values());
    let mut report = replay.finish();
    if !searches.is_empty() {
        report
            .warnings
            .extend(read_coverage(source, since_ms).await?.gaps(since_ms).map(str::to_owned));
    }
    Ok(report)
}

/// Reads each key when the key first appears. Returns whether all keys of `entry` are known.
pub async fn load_keys_of(
    client: &Client,
    replay: &mut Replay,
    entry: &Entry,
) -> Result<bool, InspectError> {
    for arn in replay.take_new_keys(entry) {
        // Destroyed keys have no future requests.
        if let Some(key) = except(NOT_FOUND, except(ACCESS_DENIED, load_key(client, &arn).await))? {
            replay.add_key(arn, key);
        }
    }
    Ok(replay.has_keys_of(entry))
}
