//! The parts of a backup: a fresh snapshot, and the layout of the audit log.

use std::io;
use std::ops::Range;
use std::time::{Duration, Instant};

use conclave_proto::store::SnapshotHeader;
use futures::FutureExt;
use futures::future::BoxFuture;

use super::{Replica, remaining};
use crate::leader::Unavailable;
use crate::snapshot::{SnapshotData, parse_header};

const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// An open snapshot file, which stays readable after a newer snapshot has replaced it.
pub struct SnapshotFile(SnapshotData);

impl SnapshotFile {
    /// Gives all bytes to `take`, and then returns the header and their SHA-256. Blocks.
    ///
    /// # Errors
    /// If the file has changed since the replica wrote it, or if `take` returns false.
    pub fn read(
        self,
        mut take: impl FnMut(Vec<u8>) -> bool,
    ) -> io::Result<(SnapshotHeader, [u8; 32])> {
        let mut header = None;
        let sha256 = self.0.read_chunks(|chunk| {
            header.get_or_insert_with(|| parse_header(&chunk));
            take(chunk)
        })?;
        header.flatten().zip(sha256).ok_or(io::ErrorKind::Interrupted.into())
    }
}

impl Replica {
    /// Waits for a snapshot that includes the log entry `index`.
    pub fn snapshot_from(
        &self,
        index: u64,
        deadline: Instant,
    ) -> BoxFuture<'_, Result<SnapshotFile, Unavailable>> {
        self.core.applied.pace.hurry();
        self.wait_for_snapshot(index, deadline)
    }

    pub(super) fn wait_for_snapshot(
        &self,
        index: u64,
        deadline: Instant,
    ) -> BoxFuture<'_, Result<SnapshotFile, Unavailable>> {
        async move {
            self.wait_applied(index, deadline).await?;
            while self.core.snapshots.index() < Some(index) {
                remaining(deadline)?;
                // Raft ignores the request while a snapshot is being built.
                self.trigger_snapshot().await?;
                tokio::time::sleep(POLL_INTERVAL).await;
            }
            let snapshot = self.core.snapshots.get().ok().flatten().ok_or(Unavailable)?;
            Ok(SnapshotFile(snapshot.snapshot))
        }
        .boxed()
    }

    /// The number and the entries of each segment of the audit log, oldest first. All replicas
    /// begin a segment at the same entry.
    pub fn audit_segments(&self) -> Vec<(u64, Range<u64>)> {
        self.core.applied.audit_log().segment_ranges()
    }
}
