//! Named values in JSON.

use conclave_proto::{audit, v1::Tag};
use serde::Serialize;

/// A named value, such as a tag, a claim or a parameter.
#[derive(Serialize)]
#[cfg_attr(feature = "typescript", derive(ts_rs::TS))]
pub struct Pair {
    name: String,
    value: String,
}

impl Pair {
    /// Pairs `name` with `value`.
    pub fn new(name: impl Into<String>, value: impl Into<String>) -> Self {
        Self { name: name.into(), value: value.into() }
    }

    /// Converts tags, the pairs of an audit entry or the entries of a map, and keeps their order.
    pub fn list(items: impl IntoIterator<Item: Into<Self>>) -> Vec<Self> {
        items.into_iter().map(Into::into).collect()
    }
}

impl From<&audit::Pair> for Pair {
    fn from(pair: &audit::Pair) -> Self {
        Self::new(&pair.name, &pair.value)
    }
}

impl From<&Tag> for Pair {
    fn from(tag: &Tag) -> Self {
        Self::new(&tag.tag_key, &tag.tag_value)
    }
}

impl From<(&String, &String)> for Pair {
    fn from(entry: (&String, &String)) -> Self {
        Self::new(entry.0, entry.1)
    }
}
