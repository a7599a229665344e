//! The blobs that were written since the pack was made, in a sled database of their own.
//!
//! sled keeps removed values in its files, so only a new database is free of them.

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use bincode::config::{Configuration, standard};
use conclave_store::RecordId;
use rustix::fs::{FallocateFlags, fallocate};
use tempfile::TempDir;

use super::error::IndexError;
use crate::disk::{OnFile, free_bytes, no_follow};

const CACHE_BYTES: u64 = 32 << 20;
const ENCODING: Configuration = standard();

/// Disk space reserved beyond the end of sled's file, because a full disk is fatal for sled. A Raft
/// log on the same disk stops accepting entries before the reserve is used up.
const RESERVED_BYTES: u64 = 64 << 20;
/// The reserve is renewed after this many written bytes.
const RESERVE_EVERY: u64 = 4 << 20;

/// The prefix of each blob. The format needs no version, because the index does not outlive the
/// process.
#[derive(bincode::Encode, bincode::Decode)]
struct ValueHeader {
    /// The index of the log entry that wrote the blob.
    written_at: u64,
}

/// Deletes its files when it is dropped.
pub(super) struct WrittenBlobs {
    db: sled::Db,
    /// Comes after `db`, which must close first.
    dir: TempDir,
    /// Bytes written since the last reservation.
    unreserved: AtomicU64,
}

impl WrittenBlobs {
    pub(super) fn create(parent: &Path) -> Result<Self, IndexError> {
        let dir = TempDir::with_prefix_in("written-", parent).on(parent)?;
        let db = sled::Config::new().path(dir.path()).cache_capacity(CACHE_BYTES).open()?;
        let written = Self { db, dir, unreserved: AtomicU64::new(0) };
        written.reserve();
        Ok(written)
    }

    pub(super) fn path(&self) -> &Path {
        self.dir.path()
    }

    pub(super) fn get(&self, record: &RecordId) -> Result<Option<Arc<[u8]>>, IndexError> {
        self.db.get(record.to_bytes())?.map(|value| blob_of(&value).map(Arc::from)).transpose()
    }

    /// Returns whether the record is new here.
    pub(super) fn insert(
        &self,
        record: &RecordId,
        blob: &[u8],
        written_at: u64,
    ) -> Result<bool, IndexError> {
        let mut value = bincode::encode_to_vec(ValueHeader { written_at }, ENCODING)
            .map_err(|error| IndexError::Value(error.to_string()))?;
        value.extend_from_slice(blob);
        let bytes = (RecordId::LEN + value.len()) as u64;
        let is_new = self.db.insert(record.to_bytes(), value)?.is_none();
        if self.unreserved.fetch_add(bytes, Ordering::Relaxed) > RESERVE_EVERY {
            self.unreserved.store(0, Ordering::Relaxed);
            self.reserve();
        }
        Ok(is_new)
    }

    pub(super) fn remove(&self, record: &RecordId) -> Result<(), IndexError> {
        self.db.remove(record.to_bytes())?;
        Ok(())
    }

    /// All records, in the order of their ids.
    pub(super) fn iter(&self) -> impl Iterator<Item = Result<(RecordId, Vec<u8>), IndexError>> {
        self.db.iter().map(|item| {
            let (key, value) = item?;
            let id = RecordId::parse(&key).map_err(|error| IndexError::Value(error.to_string()))?;
            Ok((id, blob_of(&value)?.to_vec()))
        })
    }

    /// Reserves disk space in advance. A failure is no error, because the Raft log reports a full
    /// disk.
    fn reserve(&self) {
        // On a shared disk that is full, the logs need the rest.
        let bytes = free_bytes(self.path()).map_or(RESERVED_BYTES, |it| RESERVED_BYTES.min(it / 2));
        let reserved = no_follow().write(true).open(self.path().join("db")).and_then(|file| {
            let end = file.metadata()?.len();
            Ok(fallocate(&file, FallocateFlags::KEEP_SIZE, end, bytes)?)
        });
        if let Err(error) = reserved {
            tracing::debug!(%error, "cannot reserve disk space for the blob index");
        }
    }
}

fn blob_of(value: &[u8]) -> Result<&[u8], IndexError> {
    let (_, read) = bincode::decode_from_slice::<ValueHeader, _>(value, ENCODING)
        .map_err(|error| IndexError::Value(error.to_string()))?;
    Ok(&value[read..])
}
