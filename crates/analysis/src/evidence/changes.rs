//! The changes of a period, sorted into tables by the class of their action.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use conclave_audit::action::{AuditAction, Class};
use conclave_audit::annotation::{is_annotation, is_result};
use conclave_audit::parameters::{EFFECT, Step, parameter};
use conclave_planted_bugs::Bug;
use conclave_proto::audit::{Entry, Outcome};

use super::html::ROWS_MAX;
use crate::change_list::is_change;
use crate::table::Table;
use crate::text::utc;

/// The notes of a cut table name so many series.
const SERIES_NAMED_MAX: usize = 10;

/// A fold over the entries of the period. Each list has the oldest change first.
#[derive(Default)]
pub(super) struct Changes {
    pub(super) keys: Vec<ChangeRow>,
    pub(super) rights: Vec<ChangeRow>,
    pub(super) custody: Vec<ChangeRow>,
}

pub(super) struct ChangeRow {
    time_ms: u64,
    resources: Vec<String>,
    action: String,
    details: String,
    principal: String,
    index: u64,
}

/// The changes that differ only in their time and their details, such as the tags of a drill.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Series<'a> {
    action: &'a str,
    principal: &'a str,
    resources: &'a [String],
}

impl Changes {
    pub(super) fn add(&mut self, index: u64, entry: &Entry) {
        let change = || ChangeRow::new(index, entry);
        match Class::of(&entry.action) {
            _ if !may_have_effect(entry) => {}
            Class::ChangesKey | Class::MovesKey => self.keys.push(change()),
            Class::ChangesRights | Class::Unknown => self.rights.push(change()),
            Class::ChangesCustody => self.custody.push(change()),
            Class::ReplacesState => {
                self.rights.push(change());
                self.custody.push(change());
            }
            // No restore has to repeat an erasure, but it ends the life of a key.
            Class::Routine if AuditAction::of(entry) == Some(AuditAction::EraseKey) => {
                self.keys.push(change());
            }
            // The report sums these, or has chapters for them.
            Class::UsesKey | Class::Decrypts | Class::Authenticates | Class::CopiesKeys => {}
            Class::Reads | Class::Operates | Class::Routine => {}
        }
    }
}

impl ChangeRow {
    fn new(index: u64, entry: &Entry) -> Self {
        let parameters = entry.parameters.iter().filter(|it| !is_annotation(it) || is_result(it));
        let details: Vec<_> = parameters.map(|it| format!("{}={}", it.name, it.value)).collect();
        // The parameters name an alias too.
        let resources = entry.resources.iter().filter(|arn| !arn.contains(":alias/"));
        Self {
            time_ms: entry.time_ms,
            resources: resources.cloned().collect(),
            action: entry.action.clone(),
            details: details.join(", "),
            principal: entry.principal.clone(),
            index,
        }
    }

    /// The keys that a principal creates are one series, or they would crowd out every deletion.
    fn series(&self) -> Series<'_> {
        let is_creation = self.action == AuditAction::CreateKey.name();
        let resources: &[String] = if is_creation { &[] } else { &self.resources };
        Series { action: &self.action, principal: &self.principal, resources }
    }

    /// The newest change first. Leaves out the rows for which the page has no room.
    /// `name` words a resource.
    pub(super) fn to_table(title: &str, changes: &[Self], name: impl Fn(&str) -> String) -> Table {
        let names = |resources: &[String]| {
            resources.iter().map(|resource| name(resource)).collect::<Vec<_>>().join(", ")
        };
        let ordered = order_for_cut(changes);
        let rows = ordered.iter().take(ROWS_MAX).map(|it| {
            [
                utc(it.time_ms),
                names(&it.resources),
                it.action.clone(),
                it.details.clone(),
                it.principal.clone(),
                it.index.to_string(),
            ]
        });
        let table =
            Table::new(title, ["TIME", "OF", "ACTION", "DETAILS", "PRINCIPAL", "ENTRY"], rows);
        Table { rows_left_out: changes.len().saturating_sub(ROWS_MAX), ..table }
            .with_notes(&describe_left_out(ordered.get(ROWS_MAX..).unwrap_or_default(), names))
    }
}

/// Puts the [`ROWS_MAX`] changes to show first, and the newest of them at the top. The series take
/// turns for these places, so the longest series lose their older changes first. No name counts,
/// because callers choose the names.
fn order_for_cut(changes: &[ChangeRow]) -> Vec<&ChangeRow> {
    let mut lengths: BTreeMap<Series<'_>, usize> = BTreeMap::new();
    let mut turns = Vec::with_capacity(changes.len());
    for (age, change) in changes.iter().rev().enumerate() {
        let length = lengths.entry(change.series()).or_default();
        *length += 1;
        turns.push((*length, age, change));
    }
    turns.sort_by_key(|&(turn, age, _)| (turn, age));
    turns[..changes.len().min(ROWS_MAX)].sort_by_key(|&(_, age, _)| age);
    turns.into_iter().map(|(_, _, change)| change).collect()
}

/// Names the series that lose the most changes. Empty if the table is whole.
fn describe_left_out(left_out: &[&ChangeRow], names: impl Fn(&[String]) -> String) -> Vec<String> {
    if left_out.is_empty() {
        return Vec::new();
    }
    let mut counts: BTreeMap<Series<'_>, usize> = BTreeMap::new();
    for change in left_out {
        *counts.entry(change.series()).or_default() += 1;
    }
    let mut counts = Vec::from_iter(counts);
    counts.sort_by_key(|(_, count)| Reverse(*count));
    let mut notes = vec![
        "Where a principal has repeated an action on the same resources, or has created many keys, the older repeats are left out first.".to_owned(),
    ];
    for (Series { action, principal, resources }, count) in counts.iter().take(SERIES_NAMED_MAX) {
        let target = match resources.is_empty() {
            true => String::new(),
            false => format!(" on {}", names(resources)),
        };
        notes.push(format!("Left out: {count} of {action} by {principal}{target}."));
    }
    let others: usize = counts.iter().skip(SERIES_NAMED_MAX).map(|(_, count)| *count).sum();
    if others > 0 {
        notes.push(format!("Left out: {others} of other changes."));
    }
    notes
}

/// Leaves out denials, refusals without an effect, and the steps that only ask.
fn may_have_effect(entry: &Entry) -> bool {
    match AuditAction::of(entry) {
        Some(
            AuditAction::CreateAccessKey
            | AuditAction::DeleteAccessKey
            | AuditAction::EnrolClient
            | AuditAction::RevokeCertificate,
        ) if Bug::ReportOmitsCredentials.is_active() => false,
        _ if entry.outcome() != Outcome::Success => parameter(entry, EFFECT).is_some(),
        Some(AuditAction::SynchronizeMultiRegionKey) => is_change(entry),
        _ => !matches!(Step::of(entry), Some(Step::Begin | Step::Check)),
    }
}
