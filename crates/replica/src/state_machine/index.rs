//! The *blobs* (contents) of the applied records. Every start rebuilds this cache: the snapshot's
//! blobs go into a [`BlobPack`], and all later writes into a sled database.
//!
//! sled's `flush` does not reach the disk on Linux, so durability never depends on the index. Blobs
//! from the index are checked against their digests in memory.
//!
//! The few public records with a fixed id stay in memory instead. They say who is a member and which
//! root keys are valid, which a node must know even when the disk of its cache fails.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use conclave_planted_bugs::Bug;
use conclave_store::{BlobDigest, Kind, ReadError, RecordId, public};
use parking_lot::{Mutex, RwLock};

use super::error::IndexError;
use super::pack::BlobPack;
use super::written::WrittenBlobs;
use crate::disk::OnFile;

/// Enough to show that the disk fails.
const UNREADABLE_MAX: usize = 8;

/// A record and its blob.
pub(crate) type Record = (RecordId, Vec<u8>);

/// A map from record id to blob.
pub(crate) struct BlobIndex {
    /// The records that were written after `pack`. They are erased from it.
    written: WrittenBlobs,
    /// `Some` while the files are being replaced. `pack` does not change then.
    pub(super) rewrite: Option<Arc<Rewrite>>,
    pub(super) pack: Arc<BlobPack>,
    pub(super) dir: PathBuf,
    fixed: RwLock<BTreeMap<RecordId, Arc<[u8]>>>,
    /// The first records whose reads have failed.
    unreadable: Mutex<BTreeSet<RecordId>>,
}

/// The state of an index during a [rewrite](super::rewrite).
pub(super) struct Rewrite {
    /// The former `written`, which no longer changes.
    pub(super) older: WrittenBlobs,
    /// The records that were written or deleted since.
    pub(super) changed: Mutex<BTreeSet<RecordId>>,
}

impl BlobIndex {
    /// Creates an empty index. Deletes any earlier content of `dir`.
    pub(crate) fn create(dir: &Path) -> Result<Self, IndexError> {
        if dir.exists() {
            fs::remove_dir_all(dir).on(dir)?;
        }
        fs::create_dir_all(dir).on(dir)?;
        Self::create_beside(dir)
    }

    /// An empty index beside the one in `dir`. An index deletes its files when it is dropped.
    pub(super) fn create_beside(dir: &Path) -> Result<Self, IndexError> {
        Ok(Self {
            written: WrittenBlobs::create(dir)?,
            rewrite: None,
            pack: Arc::new(BlobPack::create(dir)?),
            dir: dir.to_owned(),
            fixed: RwLock::default(),
            unreadable: Mutex::default(),
        })
    }

    /// Fills an empty index with the records that `read` passes on, in the order of their ids.
    pub(crate) fn fill<T>(
        &mut self,
        read: impl FnOnce(&mut dyn FnMut(Record)) -> T,
    ) -> Result<T, IndexError> {
        let mut loses_key = Bug::SnapshotLosesRecord.is_active();
        let mut stored = Ok(());
        let pack = Arc::get_mut(&mut self.pack).expect("only a rewrite shares the pack");
        let result = read(&mut |(id, blob)| {
            let is_lost = id.kind() == Kind::Key && std::mem::take(&mut loses_key);
            if public::is_fixed(&id) {
                self.fixed.get_mut().insert(id, blob.into());
            } else if stored.is_ok() && !is_lost {
                stored = pack.push(id, &blob);
            }
        });
        stored?;
        pack.flush()?;
        Ok(result)
    }

    /// Sends all later writes to `written`.
    pub(super) fn begin_rewrite(&mut self, written: WrittenBlobs) {
        assert!(self.rewrite.is_none(), "the blobs of the earlier rewrite would be lost");
        let older = std::mem::replace(&mut self.written, written);
        self.rewrite = Some(Arc::new(Rewrite { older, changed: Mutex::default() }));
    }

    /// The files and directories of this index.
    pub(super) fn paths(&self) -> Vec<PathBuf> {
        let older = self.rewrite.as_ref().map(|rewrite| rewrite.older.path());
        [self.written.path(), self.pack.path()].into_iter().chain(older).map(Into::into).collect()
    }

    /// Stores or removes the blob of `record`.
    ///
    /// The lock of the applied state hides half-written rounds. An atomic batch of sled would add
    /// two synced writes to each round, on the disk of the Raft log.
    pub(super) fn set(
        &self,
        record: &RecordId,
        blob: Option<&[u8]>,
        written_at: u64,
    ) -> Result<(), IndexError> {
        if public::is_fixed(record) {
            match blob {
                Some(blob) => self.fixed.write().insert(*record, blob.into()),
                None => self.fixed.write().remove(record),
            };
            return Ok(());
        }
        let may_be_packed = match blob {
            Some(blob) => self.written.insert(record, blob, written_at)?,
            None => self.written.remove(record).map(|()| true)?,
        };
        match &self.rewrite {
            Some(rewrite) => _ = rewrite.changed.lock().insert(*record),
            None if may_be_packed => self.pack.erase(record)?,
            None => {}
        }
        Ok(())
    }

    /// The stored blob of `record`, without a digest check.
    pub(super) fn unchecked_blob(
        &self,
        record: &RecordId,
    ) -> Result<Option<Arc<[u8]>>, IndexError> {
        if public::is_fixed(record) {
            return Ok(self.fixed.read().get(record).cloned());
        }
        if let Some(blob) = self.written.get(record)? {
            return Ok(Some(blob));
        }
        if let Some(rewrite) = &self.rewrite {
            if rewrite.changed.lock().contains(record) {
                return Ok(None);
            }
            if let Some(blob) = rewrite.older.get(record)? {
                return Ok(Some(blob));
            }
        }
        Ok(self.pack.get(record)?)
    }

    /// The blob of `record`, which must have `digest`.
    pub(super) fn blob(
        &self,
        record: &RecordId,
        digest: BlobDigest,
    ) -> Result<Arc<[u8]>, ReadError> {
        let record = *record;
        let error = match self.unchecked_blob(&record) {
            Ok(Some(blob)) if BlobDigest::of(&blob) == digest => return Ok(blob),
            Ok(Some(_)) => ReadError::Damaged { record },
            Ok(None) => ReadError::Missing { record },
            Err(source) => ReadError::Storage { record, source: Box::new(source) },
        };
        let mut unreadable = self.unreadable.lock();
        if unreadable.len() < UNREADABLE_MAX {
            unreadable.insert(record);
        }
        Err(error)
    }

    /// The records whose reads have failed since the last call.
    pub(super) fn take_unreadable(&self) -> BTreeSet<RecordId> {
        std::mem::take(&mut self.unreadable.lock())
    }
}
