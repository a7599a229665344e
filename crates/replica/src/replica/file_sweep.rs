//! Rewrites a replica's files, so that they no longer hold deleted records. Apply continues meanwhile.

use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use conclave_planted_bugs::Bug;
use futures::FutureExt;
use futures::future::BoxFuture;
use tokio::task::spawn_blocking;
use tokio::time::{sleep, timeout};

use super::Replica;
use crate::core::Core;
use crate::log::FreshSegment;

const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// The limit for each wait. Sending a large snapshot may take this long.
const STEP_TIMEOUT: Duration = Duration::from_secs(600);
/// How long the leader keeps its log for a member that lags or restarts. Afterwards the member needs a
/// snapshot.
const FOLLOWER_WAIT_MAX: Duration = Duration::from_secs(180);

/// Why a replica's files may still hold deleted records.
#[derive(Debug, thiserror::Error)]
pub enum SweepError {
    /// A step has taken ten minutes.
    #[error("timed out waiting for {0}")]
    Timeout(&'static str),
    /// A disk has failed or is full, or the replica has stopped.
    #[error(transparent)]
    Io(#[from] io::Error),
}

impl Replica {
    /// Replaces the Raft log's segments, the snapshot and the blob index. Afterwards none of them,
    /// and no open file, has a record that was deleted or replaced before the call.
    pub fn sweep_files(&self) -> BoxFuture<'_, Result<(), SweepError>> {
        async move {
            let core = &self.core;
            let mut unfinished = core.sweep_lock.lock().await;
            let _slow = core.applied.pace.slow_down();
            // Otherwise each attempt that fails would leave a further segment.
            if let Some(fresh) = *unfinished {
                self.replace_log_before(fresh).await?;
                *unfinished = None;
            }
            run_blocking(core, check_cache_space).await?;
            let fresh = within("disk space for the Raft log", self.begin_segment()).await??;
            *unfinished = Some(fresh);
            self.replace_log_before(fresh).await?;
            *unfinished = None;
            if !Bug::SweepKeepsCache.is_active() {
                run_blocking(core, rewrite_index).await?;
            }
            within("the transfer of a snapshot", self.wait_for_transfers()).await?;
            let remove = |core: &Core| Ok(core.snapshots.remove_older_files()?);
            Ok(run_blocking(core, remove).await?)
        }
        .boxed()
    }

    async fn begin_segment(&self) -> io::Result<FreshSegment> {
        loop {
            if let Some(fresh) = self.core.log.open()?.begin_segment().await? {
                return Ok(fresh);
            }
            sleep(10 * POLL_INTERVAL).await;
        }
    }

    /// Replaces the older segments by a snapshot.
    async fn replace_log_before(&self, fresh: FreshSegment) -> Result<(), SweepError> {
        let snapshot =
            self.wait_for_snapshot(fresh.last_index, Instant::now() + STEP_TIMEOUT).await;
        drop(snapshot.map_err(|_| SweepError::Timeout("a new snapshot"))?);
        let _ = timeout(FOLLOWER_WAIT_MAX, self.wait_for_followers(fresh.last_index)).await;
        Ok(within("the removal of old Raft log segments", self.remove_segments(fresh)).await??)
    }

    /// Returns at once unless this node leads.
    async fn wait_for_followers(&self, index: u64) {
        let lags = || {
            let mut matched = self.core.metrics().replication.into_iter().flatten();
            matched.any(|(_, last)| last.is_none_or(|last| last.index < index))
        };
        while lags() {
            sleep(POLL_INTERVAL).await;
        }
    }

    async fn remove_segments(&self, fresh: FreshSegment) -> io::Result<()> {
        let is_done = move |core: &Core| core.log.open()?.begins_with(fresh);
        while !Bug::SweepKeepsSegment.is_active() && !run_blocking(&self.core, is_done).await? {
            // Raft ignores the request until it has heard of the snapshot.
            self.purge_log(fresh.last_index).await.map_err(io::Error::other)?;
            sleep(POLL_INTERVAL).await;
        }
        Ok(())
    }

    /// A deleted snapshot stays on the disk while a transfer or a backup has it open.
    async fn wait_for_transfers(&self) {
        self.core.snapshots.readers.wait_for_older().await;
        while self.core.is_receiving_snapshot.load(Ordering::Acquire) {
            sleep(POLL_INTERVAL).await;
        }
    }
}

fn check_cache_space(core: &Core) -> io::Result<()> {
    core.applied.check_space_for_rewrite(core.snapshots.bytes()).map_err(io::Error::other)
}

fn rewrite_index(core: &Core) -> io::Result<()> {
    check_cache_space(core)?;
    core.applied.rewrite_index().map_err(io::Error::other)?;
    let _no_install = core.snapshots.lock_exclusive();
    core.applied.remove_index_leftovers().map_err(io::Error::other)
}

async fn within<T>(awaited: &'static str, step: impl Future<Output = T>) -> Result<T, SweepError> {
    timeout(STEP_TIMEOUT, step).await.map_err(|_| SweepError::Timeout(awaited))
}

async fn run_blocking<T: Send + 'static>(
    core: &Arc<Core>,
    work: impl FnOnce(&Core) -> io::Result<T> + Send + 'static,
) -> io::Result<T> {
    let core = Arc::clone(core);
    spawn_blocking(move || work(&core)).await.map_err(io::Error::other)?
}
