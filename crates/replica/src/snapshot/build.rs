//! Builds a snapshot of the applied state, when openraft asks for one. Apply continues meanwhile,
//! because the builder reads a frozen copy of the state.

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use openraft::RaftSnapshotBuilder;

use super::error::SnapshotError;
use super::file::SnapshotWriter;
use super::store::{BUILDING, CheckedSnapshot, Snapshot, SnapshotData, SnapshotStore};
use crate::codec;
use crate::counters::Counters;
use crate::disk::{OnFile, open_file};
use crate::readiness::ReadinessTracker;
use crate::state_machine::{AppliedState, FrozenState, PacedTask};
use crate::types::{SnapshotMeta, Types};

/// The pause between two attempts on a full disk.
const RETRY_INTERVAL: Duration = Duration::from_secs(1);

/// Builds one snapshot.
pub(crate) struct SnapshotBuilder {
    pub(crate) store: Arc<SnapshotStore>,
    pub(crate) applied: Arc<AppliedState>,
    pub(crate) counters: Arc<Counters>,
    pub(crate) readiness: Arc<ReadinessTracker>,
}

impl RaftSnapshotBuilder<Types> for SnapshotBuilder {
    type SnapshotData = SnapshotData;

    async fn build_snapshot(&mut self) -> Result<Snapshot, std::io::Error> {
        // The snapshot's name contains a MAC. A sealed node (without the root key) may not know the
        // MAC key yet.
        self.readiness.wait_until_participating().await;
        loop {
            let (store, applied) = (self.store.clone(), self.applied.clone());
            let build = tokio::task::spawn_blocking(move || store.build(&applied));
            match build.await.map_err(std::io::Error::other)? {
                Ok(snapshot) => {
                    self.counters.snapshots_built.increment();
                    return Ok(snapshot);
                }
                Err(error) if error.is_transient() => {
                    tracing::warn!(%error, "disk full or resources exhausted: cannot write a snapshot, trying again");
                    tokio::time::sleep(RETRY_INTERVAL).await;
                }
                Err(error) => return Err(error.into()),
            }
        }
    }
}

impl SnapshotStore {
    /// Writes a durable snapshot of the applied state.
    pub(crate) fn build(&self, applied: &AppliedState) -> Result<Snapshot, SnapshotError> {
        let _exclusive = self.lock_exclusive();
        let temp_path = self.dir.join(BUILDING);
        let built = self.build_at(&temp_path, applied);
        let lacks_space = built.as_ref().is_err_and(SnapshotError::is_out_of_space);
        self.lacks_space.store(lacks_space, Ordering::Relaxed);
        built.inspect_err(|_| {
            // Free the space for other writers. The next attempt starts from the beginning.
            let _ = std::fs::remove_file(&temp_path);
        })
    }

    fn build_at(
        &self,
        temp_path: &Path,
        applied: &AppliedState,
    ) -> Result<Snapshot, SnapshotError> {
        let mut writer = SnapshotWriter::create(temp_path)?;
        let frozen = applied.freeze();
        let meta = write_items(&frozen, &mut writer, applied.pace.begin_task())?;
        let start = frozen.audit_start().map_err(|error| SnapshotError::Blob(Box::new(error)))?;
        drop(frozen);
        // The snapshot lets openraft purge the log entries from which a replay would restore the
        // audit log. So the audit log must be durable first.
        let unsynced = applied.audit_log().unsynced()?;
        if let Some(unsynced) = unsynced {
            unsynced.sync()?;
        }
        let fingerprint = writer.finish()?;
        let file = open_file(temp_path).on(temp_path)?;
        let (path, gaps) = (temp_path.to_owned(), applied.audit_log().gaps().to_vec());
        let current = CheckedSnapshot { meta: meta.clone(), path, fingerprint, gaps };
        self.make_current(temp_path, current)?;
        if applied.audit_readers.permit_removal(start.head.size, std::time::Instant::now()) {
            let archived = applied.audit_log().advance_start(start)?;
            archived.remove();
        }
        Ok(Snapshot {
            meta,
            snapshot: SnapshotData { file, fingerprint, received: None, _reader: None },
        })
    }
}

fn write_items(
    frozen: &FrozenState<'_>,
    writer: &mut SnapshotWriter,
    mut task: PacedTask<'_>,
) -> Result<SnapshotMeta, SnapshotError> {
    let meta = SnapshotMeta {
        last_log_id: Some(frozen.last_applied.ok_or(SnapshotError::NothingApplied)?),
        last_membership: frozen.membership.clone(),
    };
    let raft = codec::encode_snapshot_meta(&meta);
    for item in frozen.state.snapshot_items(raft, |id| frozen.blob(id)) {
        task.rest_if_due();
        writer.write(&item.map_err(|error| SnapshotError::Blob(Box::new(error)))?)?;
    }
    Ok(meta)
}
