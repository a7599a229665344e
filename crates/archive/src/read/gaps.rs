//! The entries that a question has needed in vain.

use std::collections::BTreeMap;
use std::fmt;
use std::ops::Range;

use conclave_audit::Utc;
use conclave_audit::archive::Link;

use crate::files::Absence;

/// Consecutive entries that were not read. It displays as a clause.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Gap {
    /// Never empty.
    pub entries: Range<u64>,
    /// `None` at the start of the log.
    pub first_ms: Option<u64>,
    /// `None` just before the entries that the nodes keep.
    pub last_ms: Option<u64>,
    /// What has happened to their files, or to the summaries that lead to them.
    pub cause: Absence,
}

/// By their first index.
#[derive(Default)]
pub(super) struct Gaps(BTreeMap<u64, Gap>);

impl Gap {
    pub(super) fn of(link: &Link, cause: Absence) -> Self {
        let entries = link.entries.clone();
        Self { entries, first_ms: Some(link.first_ms), last_ms: Some(link.last_ms), cause }
    }

    /// The time from which on a period is free of the gap.
    pub fn end_ms(&self) -> u64 {
        self.last_ms.unwrap_or(u64::MAX)
    }
}

impl Gaps {
    pub(super) fn add(&mut self, gap: Gap) {
        self.0.insert(gap.entries.start, gap);
    }

    /// Oldest first. Neighbours with the same cause become one gap.
    pub(super) fn joined(&self) -> Vec<Gap> {
        let mut joined = Vec::<Gap>::new();
        for gap in self.0.values() {
            match joined.last_mut() {
                Some(last) if last.entries.end >= gap.entries.end => {}
                Some(last) if last.entries.end >= gap.entries.start && last.cause == gap.cause => {
                    last.entries.end = gap.entries.end;
                    last.last_ms = gap.last_ms;
                }
                _ => joined.push(gap.clone()),
            }
        }
        joined
    }
}

impl fmt::Display for Gap {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let from = self.first_ms.map_or("the start".to_owned(), |ms| Utc(ms).to_string());
        let to = self.last_ms.map_or("the oldest kept entry".to_owned(), |ms| Utc(ms).to_string());
        let (state, advice) = match self.cause {
            Absence::Missing => ("are missing in the archive", ""),
            Absence::Expired => ("have expired in the archive", ""),
            Absence::ExpiredOrMissing => ("are expired or missing in the archive", ""),
            Absence::Hidden => (
                "are hidden by delete markers in the archive",
                "; both an expiry and a deletion leave such markers",
            ),
            Absence::Cold => ("are in a cold storage class", "; restore their files there"),
            Absence::Linked => ("are behind symbolic links", "; copy the archive with `cp -L`"),
            Absence::Unpacked => ("are in unpacked files", "; compress those again with gzip"),
            Absence::Unlinked => (
                "are missing in the archive",
                "; they were archived by hand, or given up in a recovery",
            ),
        };
        let Range { start, end } = self.entries;
        write!(
            f,
            "the entries {start} to {}, from {from} to {to}, {state}, and were not read{advice}",
            end - 1
        )
    }
}
