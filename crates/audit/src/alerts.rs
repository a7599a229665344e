//! The parameter [`ALERT`], which names the statements that have raised an alert.
//!
//! The names are those of `decided_by`, joined by commas. The statement of a key that belongs to
//! another account than the caller begins with that account and a slash.

use conclave_proto::audit::{Entry, Pair};

use crate::parameters::{ALERT, parameter};

/// Keeps the entry small. It applies to each account's keys and to the caller's roles separately, so
/// that nobody can crowd out the alerts of somebody else's policy.
const NAMES_MAX: usize = 4;
/// Follows the start of the names that are left out.
const MORE: &str = "(more)";

/// The name of a statement in the policy of a key of `account`, for a caller of another account.
pub fn foreign_alert(account: &str, statement: &str) -> String {
    format!("{account}/{statement}")
}

/// The parameter for these statements. `None` without any.
pub fn alert_parameter<'a>(names: impl IntoIterator<Item = &'a str>) -> Option<Pair> {
    let mut names: Vec<_> = names.into_iter().map(|name| name.replace(',', " ")).collect();
    names.sort();
    names.dedup();
    let mut kept = Vec::new();
    for group in names.chunk_by(|a, b| source_of(a) == source_of(b)) {
        kept.extend(group.iter().take(NAMES_MAX).cloned());
        kept.extend(group.get(NAMES_MAX).map(|name| [source_of(name), MORE].concat()));
    }
    to_parameter(&kept.join(","))
}

/// The statements that have raised an alert in `entry`.
pub fn alerts_of(entry: &Entry) -> impl Iterator<Item = &str> {
    parameter(entry, ALERT).into_iter().flat_map(|names| names.split(','))
}

/// The parameter with only the statements of the keys of `account`, or with `None`, of the caller's
/// own account.
pub(crate) fn alerts_of_account(entry: &Entry, account: Option<&str>) -> Option<Pair> {
    let names: Vec<_> = alerts_of(entry).filter(|name| account_of(name) == account).collect();
    to_parameter(&names.join(","))
}

fn to_parameter(names: &str) -> Option<Pair> {
    (!names.is_empty()).then(|| Pair { name: ALERT.to_owned(), value: names.to_owned() })
}

/// `role:`, `key-policy#` or `ACCOUNT/key-policy#`.
fn source_of(name: &str) -> &str {
    name.split_inclusive([':', '#']).next().unwrap_or_default()
}

fn account_of(name: &str) -> Option<&str> {
    let (start, _) = name.split_once('/')?;
    start.bytes().all(|byte| byte.is_ascii_digit()).then_some(start)
}
