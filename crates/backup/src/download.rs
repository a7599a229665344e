//! Copies a backup for a restore. A damaged audit file costs audit entries, and never the keys.

use std::io;
use std::ops::Range;

use conclave_replica::recovery::mark_audit_missing;
use conclave_store::AuditStart;

use crate::error::{BackupError, Defect};
use crate::manifest::{Manifest, Segment};
use crate::repository::Repository;
use crate::verify::DownloadedBackup;

/// The part of a backup's audit log that a restore must give up.
#[derive(Debug)]
pub struct AuditLoss {
    /// A log has no holes, so these entries begin with the oldest one.
    pub entries: Range<u64>,
    /// What is wrong with the newest unusable file.
    pub defect: Defect,
}

impl Repository {
    /// Copies and verifies a whole backup, so that later changes of the repository have no effect.
    ///
    /// # Errors
    /// See [`Repository::verify`].
    pub async fn download(&self, manifest: &Manifest) -> Result<DownloadedBackup, BackupError> {
        match self.download_what_is_left(manifest).await? {
            (backup, None) => Ok(backup),
            (_, Some(loss)) => Err(loss.defect.of(&manifest.id)),
        }
    }

    /// Like [`Repository::download`], but the copy's audit log begins after any unusable file.
    ///
    /// # Errors
    /// If the snapshot is unusable, or the copy cannot be written.
    pub async fn download_what_is_left(
        &self,
        manifest: &Manifest,
    ) -> Result<(DownloadedBackup, Option<AuditLoss>), BackupError> {
        let mut backup = self.download_snapshot(manifest).await?;
        for segment in manifest.segments.iter().rev() {
            let path = backup.audit_dir().join(format!("{:016x}.seg", segment.number));
            match self.segment_file(manifest, segment).await {
                // Blocking: only commands download a whole backup.
                Ok(file) => tokio::fs::write(path, file).await?,
                Err(BackupError::Invalid { defect, .. } | BackupError::Unread { defect, .. }) => {
                    let entries = backup.begin_log_after(manifest, segment)?;
                    return Ok((backup, Some(AuditLoss { entries, defect })));
                }
                Err(error) => return Err(error),
            }
        }
        Ok((backup, None))
    }
}

impl DownloadedBackup {
    /// Returns the lost entries. The Merkle tree can only go on from a known frontier: one in the
    /// manifest, or else that of the snapshot, at the end of the log.
    fn begin_log_after(
        &mut self,
        manifest: &Manifest,
        damaged: &Segment,
    ) -> Result<Range<u64>, BackupError> {
        let first = AuditStart::read(&manifest.domain.0, &self.keys)?;
        let state = self.keys.state();
        let end = AuditStart { segment: state.segment().number + 1, head: state.head().clone() };
        let kept =
            manifest.audit_starts.iter().find(|it| it.segment > damaged.number).unwrap_or(&end);
        self.snapshot =
            mark_audit_missing(&self.snapshot, &first, kept).map_err(io::Error::other)?;
        Ok(first.head.size..kept.head.size)
    }
}
