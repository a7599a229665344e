//! Fills the blob index with the records of a snapshot.

use std::panic::resume_unwind;
use std::sync::mpsc;
use std::{mem, thread};

use conclave_planted_bugs::Bug;
use conclave_store::Kind;

use super::content::Record;
use super::error::{ApplyError, RecordError};
use super::index::BlobIndex;

/// Single records would wake the other thread too often.
const RECORDS_PER_BATCH: usize = 128;
const BATCHES_QUEUED_MAX: usize = 4;

impl BlobIndex {
    pub(crate) fn fill(
        &self,
        records: impl Iterator<Item = Result<Record, RecordError>>,
    ) -> Result<(), ApplyError> {
        let mut loses_key = Bug::SnapshotLosesRecord.is_active();
        for record in records {
            let (id, blob) = record?;
            if id.kind() == Kind::Key && mem::take(&mut loses_key) {
                continue;
            }
            self.set(&id, Some(&blob), 0)?;
        }
        Ok(())
    }

    /// Stores the records that `read` passes on. A second thread does so, because storing takes about
    /// as long as verifying the snapshot.
    pub(crate) fn fill_during<T>(
        &self,
        read: impl FnOnce(&mut dyn FnMut(Record)) -> T,
    ) -> Result<T, ApplyError> {
        thread::scope(|scope| {
            let (sender, batches) = mpsc::sync_channel::<Vec<Record>>(BATCHES_QUEUED_MAX);
            let writer = scope.spawn(|| self.fill(batches.into_iter().flatten().map(Ok)));
            let mut batch = Vec::new();
            let result = read(&mut |record| {
                batch.push(record);
                if batch.len() == RECORDS_PER_BATCH {
                    // Sending fails only after an error, which the writer returns.
                    let _ = sender.send(mem::take(&mut batch));
                }
            });
            let _ = sender.send(batch);
            drop(sender);
            writer.join().unwrap_or_else(|panic| resume_unwind(panic)).map(|()| result)
        })
    }
}

#[cfg(test)]
mod tests {
    use conclave_store::RecordId;

    use super::*;

    #[test]
    fn full_batches_and_the_rest_are_all_stored() {
        let dir = tempfile::tempdir().unwrap();
        let index = BlobIndex::create(dir.path()).unwrap();
        let records =
            (0..1_000).map(|it| (RecordId::numbered(Kind::Key, it), it.to_be_bytes().to_vec()));
        index.fill_during(|store| records.clone().for_each(store)).unwrap();
        for (id, blob) in records {
            assert_eq!(index.unchecked_blob(&id).unwrap(), Some(blob.into()));
        }
    }
}
