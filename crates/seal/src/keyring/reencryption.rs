//! Re-encrypts records under the newest domain key, page by page, and proves that no stale record
//! is left.
//!
//! The *domain key* encrypts the replicated records, and each rotation adds an *epoch* of the key.
//! A record under an older epoch is *stale*. After a rotation, the leader repeats `read_page`,
//! `reencrypt_records`, a commit and `advance`. A later scan that finds no stale record yields
//! `NoStaleRecords`, which permits the deletion of the older keys.
//!
//! The records alone determine the remaining work, so a scan can stop at any point and restart on
//! any node. Concurrent scans waste work but are safe, because every write is *guarded*: the write
//! commits only if the record still has the blob that was read.

#![expect(clippy::disallowed_methods, reason = "re-encrypts records under a new domain key")]

use std::sync::Arc;

use conclave_crypto::entropy::Entropy;
use conclave_proto::record;
use conclave_store::{GuardDigest, Kind, MAX_GUARDS_PER_TXN, ReadError, RecordId, View, Write};
use prost::Message;

use super::key_epochs::DomainKeyEpochs;
use super::{Keyring, RecordError};

/// The maximum number of records per page. Reading a page blocks the application of log entries, and
/// a txn needs one more guard, for the domain keys.
pub const PAGE_RECORDS_MAX: usize = MAX_GUARDS_PER_TXN - 1;

/// The maximum size of the stale records on a page, in bytes. The writes of a page then fit easily
/// into a txn.
pub const PAGE_BYTES_MAX: usize = 256 << 10;

/// A scan over all encrypted records, ordered by kind and id.
#[derive(Debug, Clone)]
pub struct RecordScan {
    /// Records under a lower epoch are stale.
    newest: u32,
    /// The last scanned record of `kind`.
    after: Option<RecordId>,
    /// The kind of record in progress. `None` after the last kind.
    kind: Option<Kind>,
    stale: u64,
    scanned: u64,
}

/// A page of a scan, read from a single view.
#[derive(Debug)]
pub struct ScanPage {
    /// The records under older domain keys.
    pub stale: Vec<StaleRecord>,
    scanned: u64,
    after: Option<RecordId>,
    kind: Option<Kind>,
}

/// A record under an older domain key.
#[derive(Debug, Clone)]
pub struct StaleRecord {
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
pub struct NoStaleRecords(u32);

impl NoStaleRecords {
    /// The lowest epoch that a record can have.
    pub fn epoch_min(self) -> u32 {
        self.0
    }
}

impl RecordScan {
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
            stale: 0,
            scanned: 0,
        }))
    }

    /// The current domain key epoch at the start of the scan.
    pub fn newest(&self) -> u32 {
        self.newest
    }

    /// The number of scanned records that were stale when read.
    pub fn stale(&self) -> u64 {
        self.stale
    }

    /// The number of scanned records.
    pub fn scanned(&self) -> u64 {
        self.scanned
    }

    /// Whether the scan has advanced past the last page.
    pub fn is_finished(&self) -> bool {
        self.kind.is_none()
    }

    /// Reads the next page without advancing, so a page can be read again after a txn conflict.
    /// `view` must not be older than the views of earlier pages.
    ///
    /// # Errors
    /// [`RecordScanError`] if a blob cannot be read or is not an encrypted record.
    pub fn read_page(&self, view: &dyn View) -> Result<ScanPage, RecordScanError> {
        let mut page =
            ScanPage { stale: Vec::new(), scanned: 0, after: self.after, kind: self.kind };
        let Some(kind) = self.kind else { return Ok(page) };
        let ids = view.list(kind, self.after.as_ref(), PAGE_RECORDS_MAX);
        let is_last = ids.len() < PAGE_RECORDS_MAX;
        let mut bytes = 0;
        for id in ids {
            let Some(blob) = view.blob(&id)? else { continue };
            let epoch = record_epoch(&blob).ok_or(RecordScanError::NotEncrypted { record: id })?;
            if epoch < self.newest {
                if bytes + blob.len() > PAGE_BYTES_MAX && !page.stale.is_empty() {
                    return Ok(page);
                }
                bytes += blob.len();
                page.stale.push(StaleRecord { id, guard: view.guard(&id), blob });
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
    pub fn advance(&mut self, page: &ScanPage) {
        self.stale += page.stale.len() as u64;
        self.scanned += page.scanned;
        (self.after, self.kind) = (page.after, page.kind);
    }

    /// Returns the proof if the scan has finished without finding a stale record.
    pub fn no_stale_records(&self) -> Option<NoStaleRecords> {
        (self.is_finished() && self.stale == 0).then_some(NoStaleRecords(self.newest))
    }
}

impl Keyring {
    /// Re-encrypts records under the current domain key. Commit the writes with the records' guards
    /// and [`Keyring::domain_keys_guard`].
    ///
    /// # Errors
    /// [`RecordError`] if a record cannot be decrypted.
    pub fn reencrypt_records(
        &self,
        stale: &[StaleRecord],
        entropy: &mut dyn Entropy,
    ) -> Result<Vec<Write>, RecordError> {
        let mut writes = Vec::with_capacity(stale.len());
        for StaleRecord { id, blob, .. } in stale {
            let plaintext = self.decrypt_record(id, blob)?;
            writes.push(Write::put(*id, self.encrypt_record(id, plaintext.expose(), entropy)));
        }
        Ok(writes)
    }
}

/// The domain key epoch in the header of an encrypted record, or `None` for a malformed blob.
pub fn record_epoch(blob: &[u8]) -> Option<u32> {
    record::EncryptedRecord::decode(blob).ok().map(|blob| blob.epoch)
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
