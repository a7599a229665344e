//! Replaces the files of the blob index while apply continues, so that no deleted blob stays in them.
//!
//! 1. Apply switches to a new database. The old database and the pack no longer change.
//! 2. Both are merged into a new pack, without a lock.
//! 3. The new pack takes their place.

use std::fs;
use std::sync::Arc;

use super::apply::{AppliedState, UNPOISONED};
use super::error::IndexError;
use super::pace::PacedTask;
use super::pack::BlobPack;
use super::written::WrittenBlobs;
use crate::disk::{OnFile, free_bytes, sync_dir};

/// The space that a rewrite leaves to sled, for which a full disk is fatal.
const SPARE_BYTES: u64 = 8 << 20;

impl AppliedState {
    /// `records_bytes` is about the size of all blobs.
    pub(crate) fn check_space_for_rewrite(&self, records_bytes: u64) -> Result<(), IndexError> {
        let dir = self.read(|content| content.index.dir.clone());
        let needed = 2 * (records_bytes + SPARE_BYTES);
        match free_bytes(&dir).is_some_and(|free| free < needed) {
            true => Err(IndexError::NoSpace { dir, needed }),
            false => Ok(()),
        }
    }

    /// Afterwards the index has no blob that was deleted or replaced before the call. Blocks the
    /// thread. One call at a time.
    pub(crate) fn rewrite_index(&self) -> Result<(), IndexError> {
        let dir = self.read(|content| content.index.dir.clone());
        // An earlier attempt may have failed after its first step.
        self.merge_older_blobs()?;
        let written = WrittenBlobs::create(&dir)?;
        self.content.write().expect(UNPOISONED).index.begin_rewrite(written);
        self.merge_older_blobs()
    }

    /// Durably removes what replaced indexes have left. No snapshot may be installed meanwhile.
    pub(crate) fn remove_index_leftovers(&self) -> Result<(), IndexError> {
        let (dir, used) = self.read(|content| (content.index.dir.clone(), content.index.paths()));
        for entry in fs::read_dir(&dir).on(&dir)? {
            let entry = entry.on(&dir)?;
            let path = entry.path();
            if used.iter().any(|used| used.file_name() == path.file_name()) {
                continue;
            }
            match entry.file_type().on(&path)?.is_dir() {
                true => fs::remove_dir_all(&path).on(&path)?,
                false => fs::remove_file(&path).on(&path)?,
            }
        }
        Ok(sync_dir(&dir).on(&dir)?)
    }

    fn merge_older_blobs(&self) -> Result<(), IndexError> {
        let source = self.read(|content| {
            let index = &content.index;
            Some((index.rewrite.clone()?, Arc::clone(&index.pack), index.dir.clone()))
        });
        let Some((rewrite, old_pack, dir)) = source else { return Ok(()) };
        let pack =
            merge(&old_pack, &rewrite.older, BlobPack::create(&dir)?, self.pace.begin_task())?;
        // Most of the erasing needs no lock.
        let mut erased = rewrite.changed.lock().clone();
        erased.iter().try_for_each(|record| pack.erase(record))?;
        let mut content = self.content.write().expect(UNPOISONED);
        let index = &mut content.index;
        // A received snapshot brings an index of its own.
        if index.rewrite.as_ref().is_some_and(|current| Arc::ptr_eq(current, &rewrite)) {
            for record in rewrite.changed.lock().iter().filter(|record| erased.insert(**record)) {
                pack.erase(record)?;
            }
            index.pack = Arc::new(pack);
            index.rewrite = None;
        }
        // The old files close after this, because that takes too long for the lock.
        drop(content);
        Ok(())
    }
}

fn merge(
    old: &BlobPack,
    written: &WrittenBlobs,
    mut new: BlobPack,
    mut task: PacedTask<'_>,
) -> Result<BlobPack, IndexError> {
    let mut written = written.iter();
    let mut next = written.next().transpose()?;
    old.for_each(|id, blob| {
        task.rest_if_due();
        let mut is_replaced = false;
        while let Some((written_id, written_blob)) = next.take_if(|(next_id, _)| *next_id <= id) {
            is_replaced = written_id == id;
            new.push(written_id, &written_blob)?;
            next = written.next().transpose()?;
        }
        if !is_replaced {
            new.push(id, blob)?;
        }
        Ok::<(), IndexError>(())
    })?;
    for item in next.map(Ok).into_iter().chain(written) {
        task.rest_if_due();
        let (id, blob) = item?;
        new.push(id, &blob)?;
    }
    new.flush()?;
    Ok(new)
}
