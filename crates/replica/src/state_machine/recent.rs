//! The newest chain entries of the audit log, in memory for the node's indexer.
//!
//! Reading an entry from the disk and verifying its hashes costs more than indexing the entry.

use std::collections::VecDeque;
use std::ops::Range;

use conclave_proto::audit::ChainEntry;

/// About 6,000 ordinary entries. An indexer that falls further behind reads from the disk.
const BYTES_MAX: usize = 4 << 20;
/// The memory of a chain entry without its ciphertext, roughly.
const BYTES_PER_ENTRY: usize = 256;

/// Applied chain entries in ascending order. A snapshot leaves a gap.
#[derive(Default)]
pub(super) struct RecentEntries {
    entries: VecDeque<ChainEntry>,
    bytes: usize,
}

impl RecentEntries {
    pub(super) fn push(&mut self, entry: ChainEntry) {
        self.bytes += memory_of(&entry);
        self.entries.push_back(entry);
        while self.bytes > BYTES_MAX {
            self.pop_oldest();
        }
    }

    /// Takes the entries `range` if all of them are here. Forgets the older entries.
    pub(super) fn take(&mut self, range: Range<u64>) -> Option<Vec<ChainEntry>> {
        while self.entries.front()?.index < range.start {
            self.pop_oldest();
        }
        let count = range.end.checked_sub(range.start)? as usize;
        let last = self.entries.get(count.checked_sub(1)?)?;
        let is_complete = last.index + 1 == range.end;
        is_complete.then(|| (0..count).filter_map(|_| self.pop_oldest()).collect())
    }

    fn pop_oldest(&mut self) -> Option<ChainEntry> {
        self.entries.pop_front().inspect(|entry| self.bytes -= memory_of(entry))
    }
}

fn memory_of(entry: &ChainEntry) -> usize {
    BYTES_PER_ENTRY + entry.entry.as_ref().map_or(0, |entry| entry.ciphertext.len())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn recent(indexes: impl IntoIterator<Item = u64>) -> RecentEntries {
        let mut recent = RecentEntries::default();
        indexes
            .into_iter()
            .for_each(|index| recent.push(ChainEntry { index, ..Default::default() }));
        recent
    }

    #[test]
    fn only_a_complete_range_is_taken() {
        let mut recent = recent([3, 4, 5, 6, 9, 10]);
        let mut take = |range| Some(recent.take(range)?.iter().map(|it| it.index).collect());
        assert_eq!(take(2..4), None);
        assert_eq!(take(4..6), Some(vec![4, 5]));
        assert_eq!(take(6..8), None);
        assert_eq!(take(9..12), None);
        assert_eq!(take(9..11), Some(vec![9, 10]));
    }

    #[test]
    fn the_oldest_entries_leave_at_the_limit() {
        let capacity = (BYTES_MAX / BYTES_PER_ENTRY) as u64;
        let mut recent = recent(0..=capacity);
        assert!(recent.take(0..1).is_none() && recent.take(1..capacity + 1).is_some());
        assert_eq!(recent.bytes, 0);
    }
}
