//! The task that releases and recreates the reserve of disk space, and shortens the Raft log when space
//! is short.

use std::sync::Arc;
use std::time::Duration;

use crate::core::{Core, stop_replica};
use crate::disk::FREE_BYTES_MIN;
use crate::tasks::run_blocking;

/// Even the busiest node writes only a few megabytes in this time.
const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// This many entries can fill a segment of the Raft log, because each write takes a page.
const SEGMENT_ENTRIES_MIN: u64 = FREE_BYTES_MIN / 4096;

/// Runs until Raft stops.
pub(crate) async fn keep_reserve(core: Arc<Core>) {
    while tokio::time::timeout(POLL_INTERVAL, core.until_stopped()).await.is_err() {
        adjust_reserve(&core).await;
        if core.reserve.status().is_space_short() {
            compact_log(&core).await;
        }
    }
}

/// Creates, grows or releases the reserve.
pub(crate) async fn adjust_reserve(core: &Arc<Core>) {
    let core = core.clone();
    run_blocking(move || adjust_blocking(&core)).await;
}

fn adjust_blocking(core: &Arc<Core>) {
    // An idle node would keep its buffered audit entries, and seem to lack them.
    let audit_lacks_space = match core.applied.write_buffered_audit() {
        Ok(lacks_space) => lacks_space,
        Err(error) => return stop_replica(core, error.to_string()),
    };
    let has_write_failed =
        core.snapshots.lacks_space() || audit_lacks_space || core.log_space.is_lacking();
    core.reserve.adjust(core.snapshots.bytes(), has_write_failed);
}

/// Purges the Raft log up to the snapshot. The entries that it keeps for lagging followers are limited
/// in number, but not in size, so they could fill the disk. They could also hold the space that an
/// archiving has just freed, because a full disk takes no new entries that would push them out.
///
/// When the free space is below half the reserve, also writes snapshots early, because the log would
/// outgrow that space before the next regular one.
async fn compact_log(core: &Core) {
    let metrics = core.metrics();
    let snapshot = metrics.snapshot.map_or(0, |id| id.index);
    let applied = metrics.last_applied.map_or(0, |id| id.index);
    let reserve = core.reserve.status();
    let has_full_segment = applied >= snapshot + SEGMENT_ENTRIES_MIN
        || core.applied.unsnapshotted_bytes() >= FREE_BYTES_MIN;
    // The calls fail only if Raft has stopped.
    if metrics.purged.map_or(0, |id| id.index) < snapshot {
        let _ = core.raft.trigger().purge_log(snapshot).await;
    } else if has_full_segment && reserve.free_bytes < reserve.wanted_bytes / 2 {
        let _ = core.raft.trigger().snapshot().await;
    }
}
