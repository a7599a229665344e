//! `conclave key list` with an order or a filter. The node searches, so a page is a single call.

use clap::Args;
use clap::builder::{PossibleValuesParser, TypedValueParser};
use conclave_analysis::key_query::{KeyQuery, KeySort};
use conclave_client::Client;
use conclave_inspect::calls::search_keys;
use conclave_kms::params::SEARCHED_STATES;
use conclave_proto::v1::{SearchKeysRequest, SearchKeysResponse};

use crate::error::CliError;
use crate::time::{DAY, count_of, now_ms};

/// The largest page size that the service accepts.
const PAGE_MAX: usize = 1000;
const DAYS_MAX: u64 = 36_500;

#[derive(Debug, Args)]
pub(super) struct SearchArgs {
    /// Sort by the first alias or by creation. With a filter, the default is alias.
    ///
    /// The node examines all keys for each thousand that it returns, so pass --limit if there are many.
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

/// The first `keys_max` keys, with the counts of the last page.
pub(super) async fn read_pages(
    client: &Client,
    query: &KeyQuery,
    keys_max: usize,
) -> Result<SearchKeysResponse, CliError> {
    let mut request = query.to_request(now_ms());
    let mut keys = Vec::new();
    loop {
        let limit = i32::try_from((keys_max - keys.len()).min(PAGE_MAX)).ok();
        let mut page = search_keys(client, SearchKeysRequest { limit, ..request.clone() }).await?;
        keys.append(&mut page.keys);
        match page.next_marker.take() {
            Some(marker) if keys.len() < keys_max => request.marker = marker,
            _ => return Ok(SearchKeysResponse { keys, ..page }),
        }
    }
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
