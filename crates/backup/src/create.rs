//! Makes a backup: fetches the data from a node, stores the data, and reads everything back.

use std::io::Cursor;

use conclave_pki::domain::DomainId;
use conclave_proto::v1::create_backup_response::Chunk;
use conclave_seal::membership::LastRecovery;
use futures::TryStreamExt;
use futures::future::{FutureExt, join, ready};
use futures::stream::BoxStream;

use crate::error::{BackupError, Defect};
use crate::journal::JournalCoverage;
use crate::manifest::{MANIFEST_BYTES_MAX, Manifest, Segment, SignedManifest};
use crate::repository::{Repository, manifest_object};
use crate::root::Root;
use crate::scratch::{ScratchDir, ScratchFile, ScratchReader};
use crate::shared_segments::SharedSegments;
use crate::verify::{DownloadedBackup, SEGMENT_FILE_BYTES_MAX, SnapshotContents, verify_segment};

/// An open node: in this process for a scheduled backup, or behind the gRPC API.
pub trait BackupSource: Sync {
    /// A failure of the node or of the repository.
    type Error: From<BackupError> + Send;

    /// Streams a new snapshot, and then the signed manifest.
    fn create(
        &self,
    ) -> impl Future<Output = Result<BoxStream<'_, Result<Chunk, Self::Error>>, Self::Error>> + Send;

    /// Returns the file of a segment.
    fn segment(
        &self,
        segment: &Segment,
    ) -> impl Future<Output = Result<Vec<u8>, Self::Error>> + Send;
}

/// A stored and verified backup.
#[derive(Debug)]
pub struct CreatedBackup {
    /// The authenticated manifest.
    pub manifest: Manifest,
    /// The length of the snapshot and of the segments that the repository lacked.
    pub written_bytes: u64,
    /// The defects of segments from earlier backups. These segments were written again.
    pub repaired: Vec<Defect>,
    /// The recovery that began the history of the backup.
    pub history: LastRecovery,
    /// The log indexes whose keys the backup has, in all histories.
    pub coverage: JournalCoverage,
}

impl Repository {
    /// Stores only a new snapshot, for a command that needs the present records. No backup results.
    ///
    /// # Errors
    /// If the node or the store fails.
    pub async fn fetch_snapshot<S: BackupSource>(
        &self,
        source: &S,
        domain: DomainId,
    ) -> Result<(SignedManifest, DownloadedBackup), S::Error> {
        let file = ScratchFile::create(std::env::temp_dir()).await.map_err(BackupError::Scratch)?;
        let (snapshot, manifest_file) = receive(source, file).await?;
        let signed = SignedManifest::parse(&manifest_file).map_err(BackupError::InvalidSource)?;
        let manifest = signed.authenticate(domain).map_err(BackupError::InvalidSource)?;
        self.write(&manifest.snapshot_object(), snapshot).await?;
        let copy = self.download_snapshot(manifest).await?;
        Ok((signed, copy))
    }

    /// Adds a backup that `domain` has signed. The manifest is written last, so an interrupted
    /// backup is invisible.
    ///
    /// # Errors
    /// If the node or the store fails.
    pub async fn create<S: BackupSource>(
        &self,
        source: &S,
        domain: DomainId,
        shared: SharedSegments,
    ) -> Result<CreatedBackup, S::Error> {
        let (dir, file) = ScratchDir::create(&self.scratch).await.map_err(BackupError::Scratch)?;
        let received = receive(source, file).await.and_then(|(snapshot, manifest_file)| {
            let signed =
                SignedManifest::parse(&manifest_file).map_err(BackupError::InvalidSource)?;
            let manifest = signed.authenticate(domain).map_err(BackupError::InvalidSource)?.clone();
            Ok((snapshot, manifest_file, manifest))
        });
        let (snapshot, manifest_file, manifest) = match received {
            Ok(received) => received,
            Err(error) => {
                dir.remove().await;
                return Err(error);
            }
        };
        let manifest = &manifest;
        let check = async {
            let contents = self.check_snapshot(manifest, dir.snapshot()).await;
            // The open file stays readable.
            dir.remove().await;
            contents
        };
        let (contents, segments) =
            join(check, self.store_segments(source, manifest, domain, shared)).await;
        let StoredSegments { bytes, repaired } = segments?;
        let SnapshotContents { last_recovery: history, journal_coverage: coverage, .. } = contents?;
        // After the segments, so that their failures leave no large files behind.
        self.write(&manifest.snapshot_object(), snapshot).await?;
        self.copy_snapshot(manifest, None).await?;
        let written_bytes = manifest.snapshot_bytes + bytes;
        let id = &manifest.id;
        self.write(&manifest_object(Root::Given, id), Cursor::new(&manifest_file)).await?;
        // Until now, the retention of another writer was free to delete a shared object.
        if let Err(error) = self.require_objects(manifest, &self.list_segments().await).await {
            self.delete(&manifest_object(Root::Given, id)).await?;
            return Err(error.into());
        }
        let stored = self.manifest_under(Root::Given, id).await.map_err(|defect| defect.of(id))?;
        let manifest = stored.authenticate(domain).map_err(|defect| defect.of(id))?.clone();
        Ok(CreatedBackup { manifest, written_bytes, repaired, history, coverage })
    }

    /// The node reads each segment while the one before is verified and stored.
    async fn store_segments<S: BackupSource>(
        &self,
        source: &S,
        manifest: &Manifest,
        domain: DomainId,
        shared: SharedSegments,
    ) -> Result<StoredSegments, S::Error> {
        let mut stored = StoredSegments::default();
        let trusted = self.find_trusted_segments(manifest, domain, shared).await;
        let mut segments = Vec::from_iter(&manifest.segments);
        segments.sort_by_key(|segment| trusted.contains(&segment.number));
        let mut storing = ready(Ok::<_, BackupError>(())).boxed();
        for segment in segments {
            // A store that has spoilt one file may have spoilt others.
            if trusted.contains(&segment.number) && stored.repaired.is_empty() {
                break;
            }
            match self.segment_file(manifest, segment).await {
                Ok(_) => continue,
                // A store may fail on one spoilt file for ever, and a further write does no harm.
                Err(
                    BackupError::Invalid { defect: Defect::Missing { .. }, .. }
                    | BackupError::Unread { .. },
                ) => {}
                Err(BackupError::Invalid { defect, .. }) => stored.repaired.push(defect),
                Err(error) => return Err(error.into()),
            }
            let (earlier, file) = join(storing, source.segment(segment)).await;
            earlier?;
            let file = file?;
            stored.bytes += file.len() as u64;
            storing = self.store_segment(manifest, segment, file).boxed();
        }
        storing.await?;
        Ok(stored)
    }

    /// Verifies a segment before it gets a name that other backups share. After a failover, the node
    /// that sends the segment may be of another history than the manifest.
    async fn store_segment(
        &self,
        manifest: &Manifest,
        segment: &Segment,
        file: Vec<u8>,
    ) -> Result<(), BackupError> {
        let invalid = |defect: Defect| defect.of(&manifest.id);
        let file =
            verify_segment(manifest, segment, file).await.map_err(BackupError::InvalidSource)?;
        self.write(&segment.object(), Cursor::new(&file)).await?;
        let stored = self.read(&segment.object(), SEGMENT_FILE_BYTES_MAX).await.map_err(invalid)?;
        // Equal bytes need no second pass over the hashes. Otherwise that pass names the defect.
        if stored != file {
            verify_segment(manifest, segment, stored).await.map_err(invalid)?;
        }
        Ok(())
    }
}

#[derive(Default)]
struct StoredSegments {
    bytes: u64,
    repaired: Vec<Defect>,
}

/// Receives the snapshot into a temporary file, and the manifest into memory.
async fn receive<S: BackupSource>(
    source: &S,
    mut snapshot: ScratchFile,
) -> Result<(ScratchReader, Vec<u8>), S::Error> {
    let scratch = |error| S::Error::from(BackupError::Scratch(error));
    let mut manifest = Vec::new();
    let mut chunks = source.create().await?;
    while let Some(chunk) = chunks.try_next().await? {
        match chunk {
            Chunk::Snapshot(bytes) => snapshot.append(&bytes).await.map_err(scratch)?,
            Chunk::Manifest(bytes) => manifest.extend(bytes),
        }
        if manifest.len() as u64 > MANIFEST_BYTES_MAX {
            return Err(
                BackupError::InvalidSource(Defect::Malformed("the file is too long")).into()
            );
        }
    }
    Ok((snapshot.into_reader().await.map_err(scratch)?, manifest))
}
