//! Tells the node's catalog of keys what has changed, so that a write does not cost a pass over all keys.

use std::collections::BTreeSet;

use conclave_store::{Kind, RecordId};

/// Many seconds of writes at the highest rate.
const RECORDS_MAX: usize = 65_536;

/// The keys, aliases and key policies that were written or deleted.
#[derive(Debug, Default)]
pub struct WrittenKeys {
    /// The ids since the last [`AppliedView::take_written_keys`](super::AppliedView::take_written_keys).
    pub records: BTreeSet<RecordId>,
    /// Grows whenever ids are lost: through a received snapshot, or because there were too many.
    pub losses: u64,
}

impl WrittenKeys {
    pub(super) fn note(&mut self, record: RecordId) {
        if matches!(record.kind(), Kind::Key | Kind::Alias | Kind::KeyPolicy) {
            self.records.insert(record);
        }
        if self.records.len() > RECORDS_MAX {
            self.note_loss();
        }
    }

    pub(super) fn note_loss(&mut self) {
        self.records.clear();
        self.losses += 1;
    }

    pub(super) fn take(&mut self) -> Self {
        Self { records: std::mem::take(&mut self.records), losses: self.losses }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn too_many_writes_count_as_a_loss() {
        let mut written = WrittenKeys::default();
        for (count, kept, losses) in [(2, 2, 0), (RECORDS_MAX as u64 + 2, 1, 1), (0, 0, 1)] {
            written.note(RecordId::numbered(Kind::Principal, 1));
            (0..count).for_each(|number| written.note(RecordId::numbered(Kind::Key, number)));
            let taken = written.take();
            assert_eq!((taken.records.len(), taken.losses), (kept, losses));
        }
    }
}
