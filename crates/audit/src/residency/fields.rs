//! Reads the parameters of audit entries.

use std::collections::BTreeSet;

use conclave_proto::audit::Entry;
use serde::Serialize;

use crate::parameters::parameter;

/// A place in the log. The index orders events, because several entries can have the same time.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
pub struct Moment {
    /// The index of an entry.
    pub index: u64,
    /// Cluster time, in milliseconds since the Unix epoch.
    pub time_ms: u64,
}

pub(super) fn number(entry: &Entry, name: &str) -> Option<u64> {
    parameter(entry, name)?.parse().ok()
}

/// The items of a comma-separated parameter. An absent parameter has no items.
pub(super) fn items(entry: &Entry, name: &str) -> BTreeSet<String> {
    let items = parameter(entry, name).unwrap_or_default().split(',');
    items.filter(|item| !item.is_empty()).map(str::to_owned).collect()
}

/// The names and regions in the parameter `members`, such as `n1=paris,n2=`.
pub(super) fn members(entry: &Entry) -> impl Iterator<Item = (&str, &str)> {
    let items = parameter(entry, "members").unwrap_or_default().split(',');
    items.filter_map(|item| item.split_once('='))
}
