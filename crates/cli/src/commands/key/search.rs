//! `conclave key list` with an order or a filter. The node searches, so a page is a single call.

use clap::Args;
use clap::builder::{PossibleValuesParser, TypedValueParser};
use conclave_analysis::key_query::{KeyQuery, KeySort};
use conclave_client::Client;
use conclave_inspect::calls::{except, search_keys};
use conclave_kms::params::SEARCHED_STATES;
use conclave_proto::Exception;
use conclave_proto::v1::{FoundKey, SearchKeysRequest, SearchKeysResponse};

use crate::error::CliError;
use crate::time::{DAY, count_of, now_ms};

/// The largest page size that the service accepts.
const PAGE_MAX: usize = 1000;
/// The node examines all keys for each sorted page, so a longer listing is sorted here.
const SORTED_BY_NODE_MAX: usize = 5 * PAGE_MAX;
const DAYS_MAX: u64 = 36_500;

#[derive(Debug, Args)]
pub(super) struct SearchArgs {
    /// Sort by the first alias or by creation. With a filter, the default is alias.
    #[arg(long, value_parser = sort_parser())]
    sort: Option<KeySort>,
    /// Reverse the order.
    #[arg(long)]
    reverse: bool,
    /// Only keys in this state. Repeat the flag for alternatives.
    #[arg(long = "state", value_name = "STATE", value_parser = SEARCHED_STATES)]
    states: Vec<String>,
    /// Only keys with this tag. Repeat the flag to require several.
    #[arg(long = "tag", value_name = "NAME[=VALUE]")]
    tags: Vec<String>,
    /// Only keys with this text in an alias.
    #[arg(long, value_name = "TEXT")]
    alias_contains: Option<String>,
    /// Only keys that were used in this domain within so many days.
    #[arg(long, value_name = "DAYS", value_parser = count_of::<u32>(DAY, 1..=DAYS_MAX))]
    used_within: Option<u32>,
    /// Only keys that were not used in this domain for so many days, or never.
    #[arg(long, value_name = "DAYS", value_parser = count_of::<u32>(DAY, 1..=DAYS_MAX))]
    unused_for: Option<u32>,
}

impl SearchArgs {
    /// `None` without any of the flags. The plain listing also works with older nodes.
    pub(super) fn query(&self) -> Option<KeyQuery> {
        let query = KeyQuery {
            sort: self.sort.unwrap_or_default(),
            reverse: self.reverse,
            states: self.states.clone(),
            tags: self.tags.clone(),
            alias_contains: self.alias_contains.clone().unwrap_or_default(),
            used_within_days: self.used_within,
            unused_for_days: self.unused_for,
        };
        (self.sort.is_some() || query != KeyQuery::default()).then_some(query)
    }
}

/// What `keep` makes of the first `keys_max` keys, and the counts of the last sorted page.
pub(super) async fn read_pages<T>(
    client: &Client,
    query: &KeyQuery,
    keys_max: usize,
    keep: impl Fn(&FoundKey) -> T,
) -> Result<(Vec<T>, SearchKeysResponse), CliError> {
    let mut request = query.to_request(now_ms());
    let mut keys = Vec::new();
    loop {
        request.limit = i32::try_from((keys_max - keys.len()).min(PAGE_MAX)).ok();
        let mut page = search_keys(client, request.clone()).await?;
        if request.marker.is_empty()
            && keys_max.min(page.total as usize) > SORTED_BY_NODE_MAX
            && let Some(mut all) = read_by_id(client, query, request.clone(), &keep).await?
        {
            page.total = u32::try_from(all.len()).unwrap_or(u32::MAX);
            all.truncate(keys_max);
            return Ok((all, page));
        }
        keys.extend(page.keys.iter().map(&keep));
        match page.next_marker.take() {
            Some(marker) if keys.len() < keys_max => request.marker = marker,
            _ => return Ok((keys, page)),
        }
    }
}

/// Reads all matches in one pass over the keys, and sorts them. Returns `None` for an older node.
async fn read_by_id<T>(
    client: &Client,
    query: &KeyQuery,
    sorted: SearchKeysRequest,
    keep: &impl Fn(&FoundKey) -> T,
) -> Result<Option<Vec<T>>, CliError> {
    let mut ranked = Vec::new();
    let mut next = Some(String::new());
    while let Some(marker) = next {
        let request = SearchKeysRequest { marker, sort: "id".to_owned(), ..sorted.clone() };
        let page = except(Exception::Validation.name(), search_keys(client, request).await)?;
        let Some(page) = page else { return Ok(None) };
        ranked.extend(page.keys.iter().map(|key| (query.rank(key), keep(key))));
        next = page.next_marker;
    }
    ranked.sort_by(|a, b| a.0.cmp(&b.0));
    Ok(Some(ranked.into_iter().map(|(_, key)| key).collect()))
}

fn sort_parser() -> impl TypedValueParser<Value = KeySort> {
    let named = |name: String| KeySort::ALL.into_iter().find(|sort| sort.name() == name);
    PossibleValuesParser::new(KeySort::ALL.map(KeySort::name))
        .map(move |name| named(name).expect("the parser accepts only these names"))
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;

    #[derive(Parser)]
    struct ListCommand {
        #[command(flatten)]
        search: SearchArgs,
    }

    #[test]
    fn the_command_of_a_query_makes_the_same_query() {
        let full = KeyQuery {
            sort: KeySort::Created,
            reverse: true,
            states: vec!["Enabled".to_owned(), "PendingDeletion".to_owned()],
            tags: vec!["team=a=b c".to_owned(), "-owner".to_owned()],
            alias_contains: "-prod".to_owned(),
            used_within_days: Some(90),
            unused_for_days: Some(7),
        };
        for query in [KeyQuery::default(), full] {
            // `list` takes the place of the program's name.
            let parsed = ListCommand::parse_from(&query.command_words()[1..]);
            assert_eq!(parsed.search.query(), Some(query));
        }
        assert_eq!(ListCommand::parse_from(["list"]).search.query(), None);
    }
}
