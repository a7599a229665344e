//! Reads every byte of a backup, and compares the bytes with the manifest.

use std::collections::HashSet;
use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

use aws_lc_rs::digest::{Context, SHA256};
use conclave_audit::check_chain_entry;
use conclave_audit::segment::{FrameError, Header, HeaderError, Reader};
use conclave_proto::audit::ChainEntry;
use conclave_replica::recovery::read_keys;
use conclave_seal::membership::{LastRecovery, Roster};
use conclave_store::limits::SEGMENT_BYTES;
use conclave_store::{AuditStart, MemoryStore, ReadError};
use tempfile::TempDir;
use tokio::io::AsyncBufReadExt;

use crate::error::{BackupError, Defect};
use crate::journal::JournalCoverage;
use crate::manifest::{Manifest, Segment};
use crate::neighbours::NODE_WAIT_MAX;
use crate::repository::{Repository, describe_failure};
use crate::scratch::{ScratchDir, ScratchFile, scratch_neighbour};
use crate::storage::blocking;

/// A segment has up to [`SEGMENT_BYTES`] of frames, and a header.
pub(crate) const SEGMENT_FILE_BYTES_MAX: u64 = 2 * SEGMENT_BYTES;

/// Far below the speed at which even a busy machine decodes a snapshot.
const DECODE_BYTES_PER_SECOND_MIN: u64 = 64 << 10;

/// The segments that have passed verification. Backups share most of their segments.
pub type VerifiedSegments = HashSet<Segment>;

/// A verified copy of a backup in a private temporary folder, which ends with the value.
#[derive(Debug)]
pub struct DownloadedBackup {
    dir: TempDir,
    pub(crate) snapshot: PathBuf,
    /// The records that a keyring needs.
    pub keys: MemoryStore,
    last_recovery: LastRecovery,
    journal_coverage: JournalCoverage,
}

impl DownloadedBackup {
    /// The snapshot file.
    pub fn snapshot(&self) -> PathBuf {
        self.snapshot.clone()
    }

    /// The recovery that began the history of the backup.
    pub fn last_recovery(&self) -> LastRecovery {
        self.last_recovery
    }

    /// The objects of the key journal that a restore of the backup does not need.
    pub fn journal_coverage(&self) -> JournalCoverage {
        self.journal_coverage.clone()
    }

    /// The folder with the segments, named as on a node's disk.
    pub fn audit_dir(&self) -> &Path {
        self.dir.path()
    }
}

/// What a verified snapshot says about its domain.
pub(crate) struct SnapshotContents {
    keys: MemoryStore,
    pub(crate) last_recovery: LastRecovery,
    pub(crate) journal_coverage: JournalCoverage,
}

impl Repository {
    /// Verifies the snapshot, and all segments that are not in `verified` yet.
    ///
    /// # Errors
    /// [`BackupError::Invalid`] with the first defect.
    pub async fn verify(
        &self,
        manifest: &Manifest,
        verified: &mut VerifiedSegments,
    ) -> Result<(), BackupError> {
        self.verify_snapshot(manifest).await?;
        for segment in &manifest.segments {
            if !verified.contains(segment) {
                self.segment_file(manifest, segment).await?;
                verified.insert(segment.clone());
            }
        }
        Ok(())
    }

    /// Like [`Repository::download`], without the audit log.
    ///
    /// # Errors
    /// See [`Repository::verify`].
    pub async fn download_snapshot(
        &self,
        manifest: &Manifest,
    ) -> Result<DownloadedBackup, BackupError> {
        let (dir, contents) = self.copy_and_check_snapshot(manifest).await?;
        let SnapshotContents { keys, last_recovery, journal_coverage } = contents;
        let snapshot = dir.snapshot();
        Ok(DownloadedBackup {
            dir: dir.into_temp_dir(),
            snapshot,
            keys,
            last_recovery,
            journal_coverage,
        })
    }

    /// Like [`Repository::download_snapshot`], but keeps no copy, and so is safe in a running node.
    pub(crate) async fn verify_snapshot(
        &self,
        manifest: &Manifest,
    ) -> Result<SnapshotContents, BackupError> {
        let (dir, contents) = self.copy_and_check_snapshot(manifest).await?;
        dir.remove().await;
        Ok(contents)
    }

    async fn copy_and_check_snapshot(
        &self,
        manifest: &Manifest,
    ) -> Result<(ScratchDir, SnapshotContents), BackupError> {
        let (dir, file) = ScratchDir::create(&self.scratch).await?;
        let checked = async {
            self.copy_snapshot(manifest, Some(file)).await?;
            self.check_snapshot(manifest, dir.snapshot()).await
        };
        match checked.await {
            Ok(contents) => Ok((dir, contents)),
            Err(error) => {
                dir.remove().await;
                Err(error)
            }
        }
    }

    pub(crate) async fn check_snapshot(
        &self,
        manifest: &Manifest,
        path: PathBuf,
    ) -> Result<SnapshotContents, BackupError> {
        let domain = manifest.domain.0;
        let object = manifest.snapshot_object();
        let decoding = Duration::from_secs(manifest.snapshot_bytes / DECODE_BYTES_PER_SECOND_MIN);
        let neighbour = scratch_neighbour(&self.scratch);
        let keys =
            neighbour.call_within(NODE_WAIT_MAX + decoding, move || read_keys(&path, domain));
        let keys = keys.await.map_err(io::Error::from)?;
        let keys = keys.map_err(|error| Defect::unreadable(&object, error).of(&manifest.id))?;
        let (state, checkpoint) = (keys.state(), &manifest.checkpoint);
        let found = (state.applied().0, state.head().size, state.head().hash, state.head().root());
        if found != (manifest.log_index, checkpoint.size, checkpoint.head, checkpoint.root) {
            let evidence = "the snapshot does not end at the audit checkpoint";
            return Err(Defect::altered(&object, evidence).of(&manifest.id));
        }
        let start = AuditStart::read(&domain, &keys).ok().map(|it| (it.segment, it.head.hash));
        if start != manifest.segments.first().map(|first| (first.number, first.hash_before)) {
            return Err(Defect::Archived.of(&manifest.id));
        }
        let unreadable = |error: ReadError| Defect::unreadable(&object, error).of(&manifest.id);
        let last_recovery =
            Roster::read(&keys).map_err(unreadable)?.unwrap_or_default().last_recovery();
        let journal_coverage =
            JournalCoverage::read(&keys, manifest.log_index).map_err(unreadable)?;
        Ok(SnapshotContents { keys, last_recovery, journal_coverage })
    }

    /// Reads and verifies a segment.
    ///
    /// # Errors
    /// See [`Repository::verify`].
    pub async fn segment_file(
        &self,
        manifest: &Manifest,
        segment: &Segment,
    ) -> Result<Vec<u8>, BackupError> {
        let file = self.read(&segment.object(), SEGMENT_FILE_BYTES_MAX).await;
        let file = file.map_err(|defect| defect.of(&manifest.id))?;
        verify_segment(manifest, segment, file).await.map_err(|defect| defect.of(&manifest.id))
    }

    pub(crate) async fn copy_snapshot(
        &self,
        manifest: &Manifest,
        mut copy: Option<ScratchFile>,
    ) -> Result<(), BackupError> {
        let (object, invalid) =
            (manifest.snapshot_object(), |defect: Defect| defect.of(&manifest.id));
        let (mut reader, bytes) = self.reader(&object).await.map_err(invalid)?;
        if bytes < manifest.snapshot_bytes {
            return Err(invalid(Defect::Truncated { object, bytes }));
        }
        if bytes > manifest.snapshot_bytes {
            return Err(invalid(Defect::altered(&object, "the file has grown")));
        }
        let mut sha256 = Context::new(&SHA256);
        loop {
            let chunk = reader.fill_buf().await;
            let chunk = chunk.map_err(|error| invalid(describe_failure(&object, &error)))?;
            let len = chunk.len();
            if len == 0 {
                break;
            }
            sha256.update(chunk);
            if let Some(file) = &mut copy {
                file.append(chunk).await?;
            }
            reader.consume(len);
        }
        if let Some(file) = &mut copy {
            file.flush().await?;
        }
        if sha256.finish().as_ref() != manifest.snapshot_sha256 {
            return Err(invalid(Defect::altered(&object, "the SHA-256 differs from the manifest")));
        }
        Ok(())
    }
}

/// Verifies a segment file on a blocking thread, and returns it.
pub(crate) async fn verify_segment(
    manifest: &Manifest,
    segment: &Segment,
    file: Vec<u8>,
) -> Result<Vec<u8>, Defect> {
    let domain = manifest.domain.0;
    let segment = segment.clone();
    blocking(move || read_segment(domain, &segment, &file, drop).map(|()| file)).await
}

/// Verifies a segment file, and gives each entry to `take`.
///
/// # Errors
/// Unless the file has exactly the entries of `segment`. `take` may have got forged entries then.
pub fn read_segment(
    domain: [u8; 16],
    segment: &Segment,
    file: &[u8],
    mut take: impl FnMut(ChainEntry),
) -> Result<(), Defect> {
    let object = segment.object();
    let truncated = || Defect::Truncated { object: object.clone(), bytes: file.len() as u64 };
    let (header, mut frames) = match Reader::open(file) {
        Err(HeaderError::Torn) => return Err(truncated()),
        opened => opened.map_err(|error| Defect::altered(&object, error))?,
    };
    if header != (Header { number: segment.number, first_index: segment.entries.start, domain }) {
        return Err(Defect::altered(&object, "the header is of another segment"));
    }
    let mut hash = segment.hash_before;
    for index in segment.entries.clone() {
        let entry = match frames.next_frame() {
            Ok(Some(frame)) => frame.chain_entry,
            Ok(None) | Err(FrameError::Torn { .. }) => return Err(truncated()),
            Err(damage) => return Err(Defect::altered(&object, damage)),
        };
        hash = check_chain_entry(&hash, index, &entry)
            .map_err(|error| Defect::altered(&object, error))?;
        take(entry);
    }
    if hash != segment.hash || frames.offset() != file.len() as u64 {
        return Err(Defect::altered(&object, "the entries differ from the manifest"));
    }
    Ok(())
}
