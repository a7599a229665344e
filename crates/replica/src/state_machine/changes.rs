//! The changes that continuous backup has yet to save. Every replica keeps them, because any may
//! lead next. They are only in memory: after a loss, a new snapshot takes their place.

use std::collections::VecDeque;
use std::sync::Arc;

use conclave_store::{SavedChange, State};

/// Room for about 70,000 new keys.
const BYTES_MAX: usize = 64 << 20;
/// An idle domain keeps renewing its advice, and later writes replace the earlier ones.
const TRAILING_ADVICE_MAX: usize = 64;

/// The newest changes, oldest first.
#[derive(Debug)]
pub struct ChangeBuffer {
    changes: VecDeque<Arc<SavedChange>>,
    bytes: usize,
    complete_after: u64,
}

impl ChangeBuffer {
    /// An empty buffer for the state of a snapshot.
    pub(super) fn after(state: &State) -> Self {
        Self { changes: VecDeque::new(), bytes: 0, complete_after: state.last_change().0 }
    }

    /// The buffer has every essential change after this log index.
    pub fn complete_after(&self) -> u64 {
        self.complete_after
    }

    /// The buffered changes after `log_index`.
    pub fn since(&self, log_index: u64) -> impl Iterator<Item = &Arc<SavedChange>> {
        self.changes.range(self.changes.partition_point(|it| it.log_index() <= log_index)..)
    }

    /// Drops the changes up to `log_index`.
    pub fn forget(&mut self, log_index: u64) {
        while self.changes.front().is_some_and(|it| it.log_index() <= log_index) {
            self.remove(0);
        }
    }

    pub(super) fn push(&mut self, change: SavedChange) {
        self.bytes += change.bytes();
        self.changes.push_back(Arc::new(change));
        let advice = self.changes.iter().rev().take_while(|it| !it.is_essential()).count();
        if advice > TRAILING_ADVICE_MAX {
            self.remove(self.changes.len() - advice);
        }
        while self.bytes > BYTES_MAX {
            self.remove(0);
        }
    }

    fn remove(&mut self, position: usize) {
        let change = self.changes.remove(position).expect("the callers have seen this change");
        self.bytes -= change.bytes();
        if change.is_essential() {
            self.complete_after = change.log_index();
        }
    }
}

#[cfg(test)]
mod tests {
    use conclave_store::limits::MAX_BLOB_BYTES;
    use conclave_store::{FEATURE_LEVEL, MemoryStore, Write, feature_level, public};

    use super::*;

    #[test]
    fn the_buffer_is_bounded_and_only_a_lost_essential_change_is_a_gap() {
        let mut store = MemoryStore::new([1; 16]);
        let mut buffer = ChangeBuffer::after(store.state());
        store.write(vec![feature_level::raise_to(FEATURE_LEVEL)]);
        let mut write = |record, bytes| {
            store.write(vec![Write::put(record, vec![0; bytes])]);
            store.take_changes().remove(0)
        };
        buffer.push(write(public::JOURNAL_SETTINGS.id, 1));
        (0..200).for_each(|_| buffer.push(write(public::SHARE_PROOFS.id, 1)));
        assert_eq!(buffer.since(0).count(), 1 + TRAILING_ADVICE_MAX);
        assert_eq!(buffer.complete_after(), 0);

        for _ in 0..BYTES_MAX / MAX_BLOB_BYTES {
            buffer.push(write(public::DRILLS.id, MAX_BLOB_BYTES));
        }
        assert!(buffer.since(0).map(|it| it.bytes()).sum::<usize>() <= BYTES_MAX);
        assert_eq!(buffer.since(0).next().unwrap().log_index(), buffer.complete_after() + 1);

        buffer.forget(u64::MAX);
        assert_eq!((buffer.bytes, buffer.complete_after()), (0, store.state().last_change().0));
    }
}
