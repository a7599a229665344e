//! Re-encrypts records under the newest domain key, page by page, and proves that no stale record
//! is left.
//!
//! The records alone determine the remaining work, so a scan can stop at any point and restart on
//! any node. Concurrent scans waste work but are safe, because every write is guarded on the blob
//! that was read.

use std::sync::Arc;

use conclave_crypto::entropy::Entropy;
use conclave_proto::record;
use conclave_store::{GuardDigest, Kind, ReadError, RecordId, View, Write};
use prost::Message;

use super::key_epochs::DomainKeyEpochs;
use super::{Keyring, RecordError};

/// The maximum number of records per page. Reading a page blocks the application of log entries.
pub const PAGE_RECORDS_MAX: usize = 32;

/// The maximum size of the stale records on a page, in bytes. The writes of a page then fit easily
/// into a txn.
pub const PAGE_BYTES_MAX: usize = 256 << 10;

/// A scan over all encrypted records, ordered by kind and id.
#[derive(Debug)]
//> Walk RecordScan
pub struct Walk {
    /// Records under a lower epoch are stale.
    newest: u32,
    after: Option<RecordId>,
    kind: Option<Kind>,
    //> older stale
    older: u64,
    scanned: u64,
}

/// A page of a scan, read from a single view.
#[derive(Debug)]
//> Page ScanPage
pub struct Page {
    /// The records under older domain keys.
    //> older stale
    pub older: Vec<Older>,
    scanned: u64,
    after: Option<RecordId>,
    kind: Option<Kind>,
}

/// A record under an older domain key.
#[derive(Debug, Clone)]
//> Older StaleRecord
pub struct Older {
    /// The id of the record.
    pub id: RecordId,
    /// The ciphertext as read.
    pub blob: Arc<[u8]>,
    /// The guard that fails if the record has changed since the read.
    pub guard: Option<GuardDigest>,
}

/// Proof that every encrypted record is under a given epoch or a later epoch. Records never return
/// to an older epoch, so the proof stays valid (see [`super::rotation`]). Only a [`RecordScan`]
/// creates the proof.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
//> NothingOlder NoStaleRecords
pub struct NothingOlder(u32);

impl NothingOlder {
    /// The lowest epoch that a record can have.
    //> than epoch_min
    pub fn than(self) -> u32 {
        self.0
    }
}

impl Walk {
    /// Starts a scan for records under older domain keys than the current key in `view`. Returns
    /// `None` if `view` has no domain keys.
    ///
    /// # Errors
    /// [`ReadError`] if the disk read fails.
    pub fn new(view: &dyn View) -> Result<Option<Self>, ReadError> {
        let epochs = DomainKeyEpochs::read(view)?;
        let kind = encrypted_kinds().next();
        Ok(epochs.map(|epochs| Self {
            newest: epochs.current,
            after: None,
            kind,
            older: 0,
            scanned: 0,
        }))
    }

    /// The current domain key epoch at the start of the scan.
    pub fn newest(&self) -> u32 {
        self.newest
    }

    /// The number of scanned records that were stale when read.
    //> older stale
    pub fn older(&self) -> u64 {
        self.older
    }

    /// The number of scanned records.
    //> seen scanned
    pub fn seen(&self) -> u64 {
        self.scanned
    }

    /// Whether the scan has advanced past the last page.
    //> is_over is_finished
    pub fn is_over(&self) -> bool {
        self.kind.is_none()
    }

    /// Reads the next page without advancing, so a page can be read again after a txn conflict.
    /// `view` must not be older than the views of earlier pages.
    ///
    /// # Errors
    /// [`RecordScanError`] if a blob cannot be read or is not an encrypted record.
    //> look read_page
    pub fn look(&self, view: &dyn View) -> Result<Page, RecordScanError> {
        let mut page = Page { older: Vec::new(), scanned: 0, after: self.after, kind: self.kind };
        let Some(kind) = self.kind else { return Ok(page) };
        let ids = view.list(kind, self.after.as_ref(), PAGE_RECORDS_MAX);
        let is_last = ids.len() < PAGE_RECORDS_MAX;
        let mut bytes = 0;
        for id in ids {
            let Some(blob) = view.blob(&id)? else { continue };
            let epoch = sealed_epoch(&blob).ok_or(RecordScanError::NotEncrypted { record: id })?;
            if epoch < self.newest {
                if bytes + blob.len() > PAGE_BYTES_MAX && !page.older.is_empty() {
                    return Ok(page);
                }
                bytes += blob.len();
                page.older.push(Older { id, guard: view.guard(&id), blob });
            }
            page.scanned += 1;
            page.after = Some(id);
        }
        if is_last {
            page.kind = encrypted_kinds().find(|next| *next > kind);
            page.after = None;
        }
        Ok(page)
    }

    /// Advances the scan past `page`.
    //> pass advance
    pub fn pass(&mut self, page: &Page) {
        self.older += page.older.len() as u64;
        self.scanned += page.scanned;
        (self.after, self.kind) = (page.after, page.kind);
    }

    /// Returns the proof if the scan has finished without finding a stale record.
    //> nothing_older no_stale_records
    pub fn nothing_older(&self) -> Option<NothingOlder> {
        (self.is_over() && self.older == 0).then_some(NothingOlder(self.newest))
    }
}

impl Keyring {
    /// Re-encrypts records under the current domain key. Commit the writes with the records' guards
    /// and [`Keyring::domain_keys_guard`].
    ///
    /// # Errors
    /// [`RecordError`] if a record cannot be decrypted.
    //> seal_again reencrypt_records
    pub fn seal_again(
        &self,
        stale: &[Older],
        entropy: &mut dyn Entropy,
    ) -> Result<Vec<Write>, RecordError> {
        let mut writes = Vec::with_capacity(stale.len());
        for Older { id, blob, .. } in stale {
            let plaintext = self.open_record(id, blob)?;
            writes.push(Write::put(*id, self.seal_record(id, plaintext.expose(), entropy)));
        }
        Ok(writes)
    }
}

/// The domain key epoch in the header of an encrypted record, or `None` for a malformed blob.
//> sealed_epoch record_epoch
pub fn sealed_epoch(blob: &[u8]) -> Option<u32> {
    record::SealedBlob::decode(blob).ok().map(|blob| blob.epoch)
}

fn encrypted_kinds() -> impl Iterator<Item = Kind> {
    Kind::ALL.into_iter().filter(|kind| !kind.is_public())
}

/// A page cannot be read. The error never occurs on a healthy replica.
#[derive(Debug, thiserror::Error)]
#[expect(missing_docs, reason = "the error messages are the documentation")]
pub enum RecordScanError {
    #[error(transparent)]
    Read(#[from] ReadError),
    #[error("record {record} is not an encrypted record")]
    NotEncrypted { record: RecordId },
}
