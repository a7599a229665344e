//! An entry of a listing, as a row of the table and as JSON.

pub(crate) use conclave_analysis::audit::{entry_json as to_json, outcome};
use conclave_audit::parameters::{ALERT, CALLER_REASON, REVIVED_BY, parameter};
use conclave_audit::rejected;
use conclave_proto::{audit::Entry, v1::ListAuditResponse};

use crate::{output::or_dash, time::utc};

pub(super) const HEADER: [&str; 8] =
    ["INDEX", "TIME", "PRINCIPAL", "ACTION", "RESOURCES", "OUTCOME", "REASON", "REQUEST ID"];

/// The width of the column REASON, enough for the usual causes of a denial.
const REASON_CHARS_MAX: usize = 50;

pub(super) fn to_row(item: &ListAuditResponse) -> [String; 8] {
    let entry = item.entry.clone().unwrap_or_default();
    [
        item.index.to_string(),
        utc(item.time_ms),
        principal_cell(&entry),
        entry.action.clone(),
        or_dash(&entry.resources.join(", ")),
        outcome(&entry).to_owned(),
        or_dash(&short_reason(&reason_cell(&entry))),
        or_dash(&entry.request_id),
    ]
}

/// A node writes rejections and revivals in its own name, so their rows name the person here.
fn reason_cell(entry: &Entry) -> String {
    let revival = || parameter(entry, REVIVED_BY).map(|by| format!("revived by {by}"));
    let by_node = entry.reason.is_empty() && entry.principal.starts_with("node/");
    let note = by_node.then(|| rejected::summarize(entry).or_else(revival));
    let alert = || parameter(entry, ALERT).map(|statements| format!("ALERT: {statements}"));
    let claim = || {
        let text = parameter(entry, CALLER_REASON).or_else(|| parameter(entry, "Reason"));
        text.filter(|_| entry.reason.is_empty() && !by_node).map(|text| format!("says: {text}"))
    };
    note.flatten().or_else(alert).or_else(claim).unwrap_or_else(|| entry.reason.clone())
}

/// The first sentence of a reason, cut to the width of the column. A denial begins at its cause,
/// because other columns show the principal, the action and the resource.
fn short_reason(reason: &str) -> String {
    let denial = reason.split_once(" on resource: ").and_then(|(_, rest)| rest.split_once(' '));
    let cause = denial.map_or(reason, |(_, cause)| cause);
    let sentence = cause.split_once(". ").map_or(cause, |(first, _)| first);
    if sentence.chars().count() <= REASON_CHARS_MAX {
        return sentence.to_owned();
    }
    sentence.chars().take(REASON_CHARS_MAX - 1).chain(['…']).collect()
}

/// The principal, with a conspicuous mark if the principal held temporary roles.
fn principal_cell(entry: &Entry) -> String {
    if entry.temporary_roles.is_empty() {
        return or_dash(&entry.principal);
    }
    let roles: Vec<&str> = entry.temporary_roles.iter().map(|role| role.name.as_str()).collect();
    format!("{} (EMERGENCY: {})", entry.principal, roles.join(", "))
}

#[cfg(test)]
mod tests {
    use conclave_proto::audit::Pair;

    use super::*;

    #[test]
    fn a_long_reason_is_cut_between_characters() {
        assert_eq!(short_reason(&"é".repeat(50)), "é".repeat(50));
        assert_eq!(short_reason(&"é".repeat(51)), "é".repeat(49) + "…");
    }

    #[test]
    fn temporary_roles_stand_out_in_the_table() {
        let mut entry = Entry { principal: "alice".into(), ..Entry::default() };
        assert_eq!(principal_cell(&entry), "alice");
        entry.temporary_roles.push(Pair { name: "key-user".into(), value: "outage".into() });
        assert_eq!(principal_cell(&entry), "alice (EMERGENCY: key-user)");
    }
}
