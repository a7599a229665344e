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
use std::sync::atomic::{AtomicU64, Ordering};

use bincode::config::{Configuration, standard};
use conclave_planted_bugs::Bug;
use conclave_store::{BlobDigest, Kind, ReadError, RecordId, public};
use parking_lot::{Mutex, RwLock};
use rustix::fs::{FallocateFlags, fallocate};

use super::pack::BlobPack;
use crate::disk::{FileError, OnFile, free_bytes, no_follow};

const CACHE_BYTES: u64 = 32 << 20;
const ENCODING: Configuration = standard();

/// The prefix of each blob. The format needs no version, because the index does not outlive the
/// process.
#[derive(bincode::Encode, bincode::Decode)]
struct ValueHeader {
    /// The index of the log entry that wrote the blob.
    written_at: u64,
}

/// Disk space reserved beyond the end of sled's file, because a full disk is fatal for sled. A Raft
/// log on the same disk stops accepting entries before the reserve is used up.
const RESERVED_BYTES: u64 = 64 << 20;
/// The reserve is renewed after this many written bytes.
const RESERVE_EVERY: u64 = 4 << 20;

/// Enough to show that the disk fails.
const UNREADABLE_MAX: usize = 8;

/// An index and its successor take turns with these trees of sled.
const TREES: [&str; 2] = ["even", "odd"];

/// A record and its blob.
pub(crate) type Record = (RecordId, Vec<u8>);

/// A map from record id to blob.
pub(crate) struct BlobIndex {
    db: sled::Db,
    /// The records that were written after the snapshot. They are erased from `pack`.
    written: sled::Tree,
    pack: BlobPack,
    dir: PathBuf,
    /// Bytes written since the last reservation.
    unreserved: AtomicU64,
    fixed: RwLock<BTreeMap<RecordId, Arc<[u8]>>>,
    /// The first records whose reads have failed.
    unreadable: Mutex<BTreeSet<RecordId>>,
}

impl BlobIndex {
    /// Creates an empty index. Deletes any earlier content of `dir`.
    pub(crate) fn create(dir: &Path) -> Result<Self, IndexError> {
        if dir.exists() {
            fs::remove_dir_all(dir).on(dir)?;
        }
        let config = sled::Config::new().path(dir).cache_capacity(CACHE_BYTES);
        let index = Self::in_tree(config.open()?, TREES[0], dir)?;
        index.reserve();
        Ok(index)
    }

    /// An empty index beside this one, for a received snapshot. [`Self::discard`] one of the two.
    pub(crate) fn successor(&self) -> Result<Self, IndexError> {
        let other = TREES[usize::from(self.written.name() == TREES[0])];
        Self::in_tree(self.db.clone(), other, &self.dir)
    }

    fn in_tree(db: sled::Db, tree: &str, dir: &Path) -> Result<Self, IndexError> {
        Ok(Self {
            written: db.open_tree(tree)?,
            db,
            pack: BlobPack::create(dir)?,
            dir: dir.to_owned(),
            unreserved: AtomicU64::new(0),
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
        let result = read(&mut |(id, blob)| {
            let is_lost = id.kind() == Kind::Key && std::mem::take(&mut loses_key);
            if public::is_fixed(&id) {
                self.fixed.get_mut().insert(id, blob.into());
            } else if stored.is_ok() && !is_lost {
                stored = self.pack.push(id, &blob);
            }
        });
        stored?;
        self.pack.flush()?;
        Ok(result)
    }

    /// Reserves disk space in advance. A failure is no error, because the Raft log reports a full
    /// disk.
    fn reserve(&self) {
        // On a shared disk that is full, the logs need the rest.
        let bytes = free_bytes(&self.dir).map_or(RESERVED_BYTES, |it| RESERVED_BYTES.min(it / 2));
        let reserved = no_follow().write(true).open(self.dir.join("db")).and_then(|file| {
            let end = file.metadata()?.len();
            Ok(fallocate(&file, FallocateFlags::KEEP_SIZE, end, bytes)?)
        });
        if let Err(error) = reserved {
            tracing::debug!(%error, "cannot reserve disk space for the blob index");
        }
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
        let key = record.to_bytes();
        let Some(blob) = blob else {
            self.written.remove(key)?;
            return Ok(self.pack.erase(record)?);
        };
        let mut value = bincode::encode_to_vec(ValueHeader { written_at }, ENCODING)
            .map_err(|error| IndexError::Value(error.to_string()))?;
        value.extend_from_slice(blob);
        let bytes = (key.len() + value.len()) as u64;
        if self.written.insert(key, value)?.is_none() {
            self.pack.erase(record)?;
        }
        if self.unreserved.fetch_add(bytes, Ordering::Relaxed) > RESERVE_EVERY {
            self.unreserved.store(0, Ordering::Relaxed);
            self.reserve();
        }
        Ok(())
    }

    pub(super) fn discard(self) -> Result<(), IndexError> {
        Ok(self.written.clear()?)
    }

    /// The stored blob of `record`, without a digest check.
    pub(super) fn unchecked_blob(
        &self,
        record: &RecordId,
    ) -> Result<Option<Arc<[u8]>>, IndexError> {
        if public::is_fixed(record) {
            return Ok(self.fixed.read().get(record).cloned());
        }
        match self.written.get(record.to_bytes())? {
            Some(value) => Ok(blob_of(&value).map(Arc::from)),
            None => Ok(self.pack.get(record)?),
        }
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

fn blob_of(value: &[u8]) -> Option<&[u8]> {
    let (_, read) = bincode::decode_from_slice::<ValueHeader, _>(value, ENCODING).ok()?;
    value.get(read..)
}

/// A failure of the blob index. The node stops, and rebuilds the index at the next start.
#[derive(Debug, thiserror::Error)]
#[expect(missing_docs, reason = "the messages describe the variants and their fields")]
pub enum IndexError {
    #[error("blob index: {0}")]
    File(#[from] FileError),
    #[error("blob index: {0}")]
    Sled(#[from] sled::Error),
    #[error("blob index: {0}")]
    Value(String),
}
