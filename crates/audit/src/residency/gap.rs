//! The reasons why a report is incomplete.

use std::ops::Range;

use serde::Serialize;

use super::holdings::{Cause, Holding};
use crate::utc::Utc;

/// A reason why a key may have been in a place that the report does not name.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Gap {
    /// The reason, for programs.
    pub kind: GapKind,
    /// The reason, for people.
    pub message: String,
}

/// The kinds of a [`Gap`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum GapKind {
    /// Entries are archived, or in an export that was not given.
    MissingEntries,
    /// An entry lacks a field, or comes from a newer version.
    UnreadableEntry,
    /// The region of a node or of a restore drill is not in the log.
    UnknownRegion,
    /// A node has no entry for its admission.
    UnexplainedNode,
    /// A recovery may have lost entries, or a key has material from entries that the log lacks.
    Recovery,
    /// Operators have declared a node stolen.
    Theft,
    /// Another domain has a copy, and the export of that domain was not given.
    MissingExport,
    /// The export of another domain ends before that domain got material.
    OutdatedExport,
}

impl Gap {
    pub(super) fn missing_entries(missing: &Range<u64>) -> Self {
        let message = format!(
            "entries {} to {} are missing: they are archived, or their export was not given. Give all exports with --history, oldest first, or the archive with --audit-archive",
            missing.start,
            missing.end - 1
        );
        Self { kind: GapKind::MissingEntries, message }
    }

    pub(super) fn unreadable_entry(index: u64, action: &str) -> Self {
        let message = format!(
            "this version cannot interpret entry {index} ({action}); use the version that wrote the log"
        );
        Self { kind: GapKind::UnreadableEntry, message }
    }

    pub(super) fn restored_material(key_id: &str, index: u64) -> Self {
        let message = format!(
            "key {key_id} got material from a backup repository in entry {index}; this log does not show where that material has been"
        );
        Self { kind: GapKind::Recovery, message }
    }

    /// `id` tells the domain from another domain of the same name.
    pub(super) fn missing_export(domain: &str, id: Option<&str>) -> Self {
        let id = id.map(|id| format!(" with the domain id {id}")).unwrap_or_default();
        let message = format!(
            "incomplete without the export of {domain}{id}; give it with --history or --linked-audit-archive, and its audit key with --linked-audit-key"
        );
        Self { kind: GapKind::MissingExport, message }
    }

    pub(super) fn outdated_export(domain: &str, end_ms: u64) -> Self {
        let message = format!(
            "the export of {domain} ends at {}, and a key was sent there later; give a newer export",
            Utc(end_ms)
        );
        Self { kind: GapKind::OutdatedExport, message }
    }

    /// The gap that `holding` causes for the keys in its reach, if any.
    pub(super) fn of(holding: &Holding) -> Option<Self> {
        let (name, index, since) = (&holding.name, holding.since.index, Utc(holding.since.time_ms));
        let (kind, message) = match (holding.cause, holding.region.as_deref()) {
            (Cause::LostEntries, _) => (
                GapKind::Recovery,
                format!(
                    "a recovery continued the log at entry {index}; if the former members went on after {since}, their entries are not in this log"
                ),
            ),
            (Cause::Theft, _) => (
                GapKind::Theft,
                format!(
                    "{name} was declared stolen in entry {index}; the attacker can be anywhere"
                ),
            ),
            (Cause::Unexplained, _) => (
                GapKind::UnexplainedNode,
                format!("{name} appears in entry {index}, but no entry admits {name}"),
            ),
            (Cause::RestoreDrill, None | Some("")) => (
                GapKind::UnknownRegion,
                format!("the restore drill of {name} in entry {index} names no region"),
            ),
            (_, None) => (
                GapKind::UnknownRegion,
                format!(
                    "{name} could get the root key in entry {index}, and no entry has its region"
                ),
            ),
            (_, Some("")) => (
                GapKind::UnknownRegion,
                format!("{name} had a certificate without a region, from entry {index} on"),
            ),
            (_, Some(_)) => return None,
        };
        Some(Self { kind, message })
    }
}
