//! The objects of the key journal whose keys a state of the domain has already.
//!
//! A restore must not read these objects, or deleted imported material would return. A state covers
//! its own history up to its log index. Each recovery also notes, in a public record, how far the
//! new history continues the earlier histories.

use conclave_proto::record::{Backups, JournalRestores, LogRange};
use conclave_replica::recovery::INDEX_GAP;
use conclave_seal::membership::Roster;
use conclave_store::{ReadError, View, Write, public};
use prost::Message;

/// Enough for dozens of recoveries. A dropped range only makes a restore read more objects.
const RANGES_MAX: usize = 128;

/// Ranges of Raft log indexes, oldest first.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct JournalCoverage(Vec<LogRange>);

impl JournalCoverage {
    /// The coverage of `records`, whose log is committed up to `committed_index`. A leader may
    /// have replaced the later entries of a disk, so these cover nothing.
    pub fn read(records: &impl View, committed_index: u64) -> Result<Self, ReadError> {
        let mut coverage = Self(read_restores(records)?.covered);
        let first = Roster::read(records)?.unwrap_or_default().last_recovery().log_index;
        // The log of an unfinished recovery has jumped ahead of the history in its records.
        if committed_index.checked_sub(first).is_some_and(|entries| entries < INDEX_GAP) {
            coverage.extend([LogRange { first, last: committed_index }]);
        }
        Ok(coverage)
    }

    /// Covers everything but `range`, so that a reader takes only the objects in `range`.
    pub fn outside(range: LogRange) -> Self {
        let before = range.first.checked_sub(1).map(|last| LogRange { first: 0, last });
        let after = range.last.checked_add(1).map(|first| LogRange { first, last: u64::MAX });
        Self(before.into_iter().chain(after).collect())
    }

    /// Whether the state has the keys of an object with this log index.
    pub fn covers(&self, log_index: u64) -> bool {
        self.range_of(log_index).is_some()
    }

    /// The range with this log index.
    pub fn range_of(&self, log_index: u64) -> Option<LogRange> {
        self.0.iter().copied().find(|range| (range.first..=range.last).contains(&log_index))
    }

    /// The ranges for the record of a new history.
    pub fn into_ranges(self) -> Vec<LogRange> {
        self.0
    }
}

impl From<Vec<LogRange>> for JournalCoverage {
    fn from(ranges: Vec<LogRange>) -> Self {
        Self(ranges)
    }
}

impl Extend<LogRange> for JournalCoverage {
    fn extend<T: IntoIterator<Item = LogRange>>(&mut self, ranges: T) {
        for range in ranges {
            match self
                .0
                .iter_mut()
                .find(|it| (it.first..=it.last.saturating_add(1)).contains(&range.first))
            {
                Some(continued) => {
                    continued.last = continued.last.max(range.last);
                    let LogRange { first, last } = *continued;
                    self.0.retain(|it| it.first <= first || last < it.last);
                }
                None => self.0.push(range),
            }
        }
        self.0.drain(..self.0.len().saturating_sub(RANGES_MAX));
    }
}

/// What earlier recoveries have taken over. Empty if the record is absent.
pub fn read_restores(records: &impl View) -> Result<JournalRestores, ReadError> {
    Ok(public::JOURNAL_RESTORES.read(records)?.unwrap_or_default())
}

/// Written by the sole member of a recovered domain before it serves, and by an import of keys.
pub fn write_restores(restores: JournalRestores) -> Write {
    let record = Backups { restores: Some(restores), ..Backups::default() };
    Write::put(public::JOURNAL_RESTORES.id, record.encode_to_vec())
}
