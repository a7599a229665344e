//! A search of keys as a person states it, for `conclave key list` and the console.

use std::cmp::Reverse;

use conclave_input::time::DAY_MS;
use conclave_proto::v1::{FoundKey, SearchKeysRequest, SearchKeysResponse, TagFilter};
use serde::Deserialize;

/// The order and the filters of a search. The node checks the values.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct KeyQuery {
    /// Keys without the value come last.
    pub sort: KeySort,
    /// From Z to A, or the newest first.
    pub reverse: bool,
    /// Any of these, or every state if empty.
    pub states: Vec<String>,
    /// All of these, each as `NAME` or `NAME=VALUE`.
    pub tags: Vec<String>,
    /// A part of any alias, in any case.
    pub alias_contains: String,
    /// Counts only uses in this domain.
    pub used_within_days: Option<u32>,
    /// Includes the keys that were never used, however new they are.
    pub unused_for_days: Option<u32>,
}

/// What a search sorts by.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum KeySort {
    /// The first alias.
    #[default]
    Alias,
    /// The time of creation.
    Created,
}

impl KeySort {
    /// Every order.
    pub const ALL: [Self; 2] = [Self::Alias, Self::Created];

    /// The name in requests and on the command line.
    pub fn name(self) -> &'static str {
        match self {
            Self::Alias => "alias",
            Self::Created => "created",
        }
    }
}

/// The place of a key in the order of a search. Keys of the same rank follow the order of their ids.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
#[expect(missing_docs, reason = "the names are self-explanatory")]
pub enum KeyRank {
    Ascending(Vec<u8>),
    Descending(Reverse<Vec<u8>>),
    Unnamed,
    Undescribed,
}

impl KeyQuery {
    /// Ranks a key as a node does.
    pub fn rank(&self, key: &FoundKey) -> KeyRank {
        let Some(metadata) = &key.key_metadata else { return KeyRank::Undescribed };
        let value = match (self.sort, metadata.aliases.first()) {
            (KeySort::Created, _) => metadata.creation_date_ms.to_be_bytes().to_vec(),
            (KeySort::Alias, Some(alias)) => alias.as_bytes().to_ascii_lowercase(),
            (KeySort::Alias, None) => return KeyRank::Unnamed,
        };
        if self.reverse { KeyRank::Descending(Reverse(value)) } else { KeyRank::Ascending(value) }
    }

    /// The request for the first page, of the default size.
    pub fn to_request(&self, now_ms: u64) -> SearchKeysRequest {
        let days_ago = |days: u32| now_ms.saturating_sub(u64::from(days) * DAY_MS);
        let tag = |text: &String| match text.split_once('=') {
            Some((name, value)) => {
                TagFilter { tag_key: name.into(), tag_value: Some(value.into()) }
            }
            None => TagFilter { tag_key: text.clone(), tag_value: None },
        };
        SearchKeysRequest {
            sort: self.sort.name().to_owned(),
            reverse: self.reverse,
            states: self.states.clone(),
            tags: self.tags.iter().map(tag).collect(),
            alias_contains: self.alias_contains.clone(),
            used_since_ms: self.used_within_days.map(days_ago),
            unused_since_ms: self.unused_for_days.map(days_ago),
            ..Default::default()
        }
    }

    /// The arguments of `conclave` for the same search, without quotes for a shell.
    pub fn command_words(&self) -> Vec<String> {
        let mut words = ["key", "list", "--sort", self.sort.name()].map(str::to_owned).to_vec();
        words.extend(self.reverse.then(|| "--reverse".to_owned()));
        let mut add = |flag: &str, value: &str| match value.starts_with('-') {
            // As a word of its own, the value would be a flag.
            true => words.push(format!("{flag}={value}")),
            false => words.extend([flag.to_owned(), value.to_owned()]),
        };
        self.states.iter().for_each(|state| add("--state", state));
        self.tags.iter().for_each(|tag| add("--tag", tag));
        if !self.alias_contains.is_empty() {
            add("--alias-contains", &self.alias_contains);
        }
        if let Some(days) = self.used_within_days {
            add("--used-within", &format!("{days}d"));
        }
        if let Some(days) = self.unused_for_days {
            add("--unused-for", &format!("{days}d"));
        }
        words
    }
}

/// Says in sentences what a search leaves out for lack of rights.
pub fn describe_omissions(page: &SearchKeysResponse) -> Vec<String> {
    let mut sentences = Vec::new();
    if page.aliases_hidden {
        sentences.push(
            "You lack kms:ListAliases, so aliases are not shown, sorted or searched.".to_owned(),
        );
    }
    if page.unsearched > 0 {
        let keys = match page.unsearched {
            1 => "1 key".to_owned(),
            count => format!("{count} keys"),
        };
        sentences.push(format!(
            "The filters leave out {keys} that you may not examine. Every filter needs \
             kms:DescribeKey; tags also need kms:ListResourceTags, and the last use needs \
             kms:GetKeyLastUsage."
        ));
    }
    sentences
}
