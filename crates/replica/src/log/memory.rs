//! The in-memory part of the log: the bounds, the vote, the recent entries, and the disk positions
//! of all entries. Does no I/O.
//!
//! An entry stays in memory at least until it is durable. Beyond [`RECENT_BYTES_MAX`], the oldest
//! entries are evicted, and only a [`Slot`] of 28 bytes remains of each.
//!
//! `LogStore` appends entries here before they are durable. After the write, the writer thread
//! calls `set_slot` and `mark_flushed`. At a start, `replay` rebuilds everything from the log's
//! files (*segments*), in which each entry is one *record*.

use std::collections::VecDeque;
use std::io;
use std::ops::Range;

use super::format::record::{Bounds, LogChange, LogMeta};
use super::slot::Slot;
use crate::types::{Entry, LogId, Vote};

/// The size of the cache of decoded entries, which keeps apply and the replication to healthy
/// followers off the disk. Entries that are not durable yet may exceed the limit.
pub(super) const RECENT_BYTES_MAX: usize = 8 << 20;

/// The sequence number of an append. An entry is durable once its append has been flushed.
pub(super) type AppendNumber = u64;

#[derive(Default)]
pub(super) struct MemoryLog {
    meta: LogMeta,
    /// The disk positions of the entries, beginning with index `slots_from`.
    slots: VecDeque<Slot>,
    /// Equals `meta.bounds.first`, except during the replay of a log whose older segments were
    /// removed.
    slots_from: u64,
    bytes: u64,
    /// The newest entries. The last cached entry belongs to the last slot.
    recent: VecDeque<CachedEntry>,
    recent_bytes: usize,
    appended: AppendNumber,
    durable: AppendNumber,
    /// Counts truncations and purges, so that a disk read can detect a concurrent removal.
    removals: u64,
    failure: Option<String>,
}

struct CachedEntry {
    entry: Entry,
    bytes: usize,
    append: AppendNumber,
}

/// The sources of the entries for one read.
pub(super) struct ReadPlan {
    /// The index of the first entry in `disk`.
    pub(super) start: u64,
    /// The older entries, to be read from the disk.
    pub(super) disk: Vec<Slot>,
    /// The cached entries that follow.
    pub(super) recent: Vec<Entry>,
    /// The value of [`MemoryLog::removals`] at the time of planning.
    pub(super) removals: u64,
}

impl MemoryLog {
    /// Starts a replay with the metadata from the oldest segment's prologue, the record that
    /// summarizes all removed segments.
    pub(super) fn begin_replay(&mut self, meta: LogMeta) {
        self.meta = meta;
        self.slots_from = meta.bounds.end();
    }

    /// Applies a change from the disk. The caller must check that an appended entry continues the
    /// log.
    pub(super) fn replay(&mut self, change: LogChange, slot: Slot) {
        match change {
            LogChange::Append(entry) => {
                self.push(entry, slot);
                self.evict();
            }
            LogChange::Truncate(last) => self.truncate_after(last),
            LogChange::Purge(upto) => self.purge(upto),
            LogChange::Vote(_) | LogChange::Committed(_) => self.meta.apply(&change),
        }
    }

    /// After a replay: the index of the first entry that should be on the disk but is missing.
    pub(super) fn first_missing(&self) -> Option<u64> {
        let bounds = &self.meta.bounds;
        let all = bounds.is_empty() || (!self.slots.is_empty() && self.slots_from == bounds.first);
        (!all).then_some(bounds.first)
    }

    pub(super) fn meta(&self) -> LogMeta {
        self.meta
    }

    pub(super) fn bounds(&self) -> Bounds {
        self.meta.bounds
    }

    pub(super) fn bytes(&self) -> u64 {
        self.bytes
    }

    pub(super) fn removals(&self) -> u64 {
        self.removals
    }

    /// The vote must be durable already.
    pub(super) fn set_vote(&mut self, vote: Option<Vote>) {
        self.meta.vote = vote;
    }

    pub(super) fn set_committed(&mut self, committed: Option<LogId>) {
        self.meta.committed = committed;
    }

    /// Marks the log as failed. Only the first reason is kept.
    pub(super) fn fail(&mut self, reason: String) {
        self.failure.get_or_insert(reason);
    }

    /// Returns an error if the log has failed.
    pub(super) fn check_healthy(&self) -> io::Result<()> {
        match &self.failure {
            None => Ok(()),
            Some(reason) => Err(io::Error::other(format!(
                "the Raft log failed and refuses all operations until the node restarts: {reason}"
            ))),
        }
    }

    /// Makes entries readable. Each entry comes with the length of its record.
    pub(super) fn append(
        &mut self,
        entries: impl IntoIterator<Item = (Entry, usize)>,
    ) -> AppendNumber {
        self.appended += 1;
        for (entry, bytes) in entries {
            self.push(entry, Slot::unplaced(bytes));
        }
        self.appended
    }

    /// Records the disk position of an entry after its write. The entry may have been purged or
    /// truncated meanwhile. If a new entry has taken the index, the position is wrong but harmless:
    /// reads find the new entry in the cache until its own write sets the position again.
    pub(super) fn set_slot(&mut self, index: u64, slot: Slot) {
        let at = index.checked_sub(self.slots_from).and_then(|at| usize::try_from(at).ok());
        if let Some(known) = at.and_then(|at| self.slots.get_mut(at)) {
            *known = Slot { bytes: known.bytes, ..slot };
        }
    }

    /// Records that the appends through `upto` are durable and have their positions.
    pub(super) fn mark_flushed(&mut self, upto: AppendNumber) {
        self.durable = self.durable.max(upto);
        self.evict();
    }

    /// Removes the entries after `last`. The purged prefix does not change.
    pub(super) fn truncate_after(&mut self, last: Option<LogId>) {
        self.meta.apply(&LogChange::Truncate(last));
        let end = self.meta.bounds.end();
        while !self.slots.is_empty() && self.slots_end() > end {
            self.bytes -= self.slots.pop_back().map_or(0, |slot| u64::from(slot.bytes));
            self.recent_bytes -= self.recent.pop_back().map_or(0, |cut| cut.bytes);
        }
        self.slots_from = self.slots_from.min(end);
        self.removals += 1;
    }

    /// Removes the entries through `upto`, which may be beyond the end after a snapshot install.
    pub(super) fn purge(&mut self, upto: LogId) {
        self.meta.apply(&LogChange::Purge(upto));
        while !self.slots.is_empty() && self.slots_from <= upto.index {
            self.bytes -= self.slots.pop_front().map_or(0, |slot| u64::from(slot.bytes));
            self.slots_from += 1;
            if self.recent.len() > self.slots.len() {
                self.recent_bytes -= self.recent.pop_front().map_or(0, |old| old.bytes);
            }
        }
        self.removals += 1;
    }

    /// Plans to read the longest prefix of `range` that fits into `bytes_max`, but at least one
    /// entry.
    pub(super) fn plan(&self, range: Range<u64>, bytes_max: usize) -> ReadPlan {
        let start = range.start.max(self.slots_from);
        let end = range.end.min(self.slots_end());
        let slot = |index: u64| self.slots[(index - self.slots_from) as usize];
        let mut stop = start;
        let mut bytes = 0;
        while stop < end {
            bytes += slot(stop).bytes as usize;
            if bytes > bytes_max && stop > start {
                break;
            }
            stop += 1;
        }
        let recent_start = self.slots_end() - self.recent.len() as u64;
        let split = recent_start.clamp(start, stop);
        let recent = (split..stop)
            .map(|index| self.recent[(index - recent_start) as usize].entry.clone())
            .collect();
        let disk = (start..split).map(slot).collect();
        ReadPlan { start, disk, recent, removals: self.removals }
    }

    /// The durable entries after the committed one. Empty if the first of them is not cached.
    pub(super) fn durable_uncommitted(&self) -> impl Iterator<Item = &Entry> {
        let next = self.meta.committed.map_or(0, |committed| committed.index + 1);
        let count = self.slots_end().saturating_sub(next) as usize;
        let first = self.recent.len().checked_sub(count).unwrap_or(self.recent.len());
        self.recent.range(first..).take_while(|it| it.append <= self.durable).map(|it| &it.entry)
    }

    fn slots_end(&self) -> u64 {
        self.slots_from + self.slots.len() as u64
    }

    fn push(&mut self, entry: Entry, slot: Slot) {
        if self.slots.is_empty() {
            self.slots_from = entry.log_id.index;
        }
        self.slots.push_back(slot);
        self.bytes += u64::from(slot.bytes);
        let bytes = slot.bytes as usize;
        self.recent_bytes += bytes;
        self.meta.bounds.append(entry.log_id);
        self.recent.push_back(CachedEntry { entry, bytes, append: self.appended });
    }

    fn evict(&mut self) {
        while self.recent_bytes > RECENT_BYTES_MAX
            && self.recent.front().is_some_and(|oldest| oldest.append <= self.durable)
            && let Some(oldest) = self.recent.pop_front()
        {
            self.recent_bytes -= oldest.bytes;
        }
    }
}
