//! Builds a snapshot of the applied state.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use openraft::RaftSnapshotBuilder;

use super::error::SnapshotError;
use super::file::SnapshotWriter;
use super::store::{BUILDING, Current, Snapshot, SnapshotData, SnapshotStore};
use crate::codec;
use crate::counters::Counters;
use crate::disk::{OnFile, open_file};
use crate::readiness::Standings;
use crate::state_machine::{Applied, Frozen};
use crate::types::{SnapshotMeta, Types};

/// The pause between two attempts on a full disk.
const AGAIN_WHEN_FULL: Duration = Duration::from_secs(1);

/// Builds one snapshot.
pub(crate) struct Builder {
    pub(crate) store: Arc<SnapshotStore>,
    pub(crate) applied: Arc<Applied>,
    pub(crate) counters: Arc<Counters>,
    pub(crate) standing: Arc<Standings>,
}

impl RaftSnapshotBuilder<Types> for Builder {
    type SnapshotData = SnapshotData;

    async fn build_snapshot(&mut self) -> Result<Snapshot, std::io::Error> {
        // A sealed node does not know the key of its disk.
        self.standing.until_taking_part().await;
        loop {
            let (store, applied) = (self.store.clone(), self.applied.clone());
            let build = tokio::task::spawn_blocking(move || store.build(&applied));
            match build.await.map_err(std::io::Error::other)? {
                Ok(snapshot) => {
                    self.counters.snapshots_built.one();
                    return Ok(snapshot);
                }
                Err(error) if error.passes() => {
                    tracing::warn!(%error, "disk full or resources exhausted: cannot write a snapshot, trying again");
                    tokio::time::sleep(AGAIN_WHEN_FULL).await;
                }
                Err(error) => return Err(error.into()),
            }
        }
    }
}

impl SnapshotStore {
    /// Writes a durable snapshot of the applied state.
    pub(crate) fn build(&self, applied: &Applied) -> Result<Snapshot, SnapshotError> {
        let _alone = self.alone();
        let unnamed = self.dir.join(BUILDING);
        self.build_at(&unnamed, applied).inspect_err(|_| {
            // Free the space for other writers. The next attempt starts from the beginning.
            let _ = std::fs::remove_file(&unnamed);
        })
    }

    fn build_at(&self, unnamed: &Path, applied: &Applied) -> Result<Snapshot, SnapshotError> {
        let mut writer = SnapshotWriter::create(unnamed)?;
        let meta = write_items(&applied.freeze(), &mut writer)?;
        let unsynced = applied.segments().unsynced()?;
        if let Some(unsynced) = unsynced {
            unsynced.sync()?;
        }
        let fingerprint = writer.finish()?;
        let file = open_file(unnamed).on(unnamed)?;
        let current = Current { meta: meta.clone(), path: unnamed.to_owned(), fingerprint };
        self.adopt(unnamed, current)?;
        Ok(Snapshot { meta, snapshot: SnapshotData { file, fingerprint, received: None } })
    }
}

fn write_items(
    frozen: &Frozen<'_>,
    writer: &mut SnapshotWriter,
) -> Result<SnapshotMeta, SnapshotError> {
    let meta = SnapshotMeta {
        last_log_id: Some(frozen.last_applied.ok_or(SnapshotError::Nothing)?),
        last_membership: frozen.membership.clone(),
    };
    let raft = codec::encode_snapshot_meta(&meta);
    for item in frozen.state.snapshot_items(raft, |id| frozen.blob(id)) {
        writer.write(&item.map_err(|error| SnapshotError::Blob(Box::new(error)))?)?;
    }
    Ok(meta)
}
