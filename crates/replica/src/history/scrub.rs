//! Verifies the older files of the audit log, and stops a replica whose audit log is damaged.
//!
//! Nothing waits for this work: a read verifies its own entries. So the scrub is slow, unless
//! the node lacks the *boundaries* (the chain before each segment), or a survey needs the result.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use tokio::time::{sleep, timeout};

use super::outlines::OutlineWriter;
use crate::audit_log::{AuditLogError, BoundaryFile, Scrub};
use crate::core::{Core, SavedBoundaries, stop_replica};
use crate::disk::{OnFile, is_transient};
use crate::tasks::run_blocking;

/// The longest delay until a waiting scrub notices a reason to hurry.
const HURRY_INTERVAL: Duration = Duration::from_millis(50);
const RETRY_INTERVAL: Duration = Duration::from_secs(1);
/// New boundaries are saved at this interval. After a crash, a scrub finds the newest ones again.
const SAVE_INTERVAL: Duration = Duration::from_secs(1);
/// A longer file is written less often, so that the writes do not grow with the history.
const SAVED_BOUNDARIES_PER_SECOND: u64 = 256;
const FILE_CHECK_INTERVAL: Duration = Duration::from_secs(60);

/// Runs until Raft stops.
pub(crate) async fn keep_history_verified(core: Arc<Core>) {
    tokio::join!(scrub_all(&core), watch_files(&core), save_outlines(&core));
}

/// Stops the replica if `error` means that the audit log is damaged.
pub(crate) fn stop_if_damaged(core: &Arc<Core>, error: &AuditLogError) {
    if error.is_damage() {
        stop_replica(core, error.to_string());
    }
}

/// Saves the boundaries, if they or the disk key have changed. Blocks.
pub(crate) fn save_boundaries(core: &Core) {
    if core.mac.is_pending() {
        return;
    }
    let mut saved = core.saved_boundaries.lock();
    let (key, audit_log) = (core.mac.key(), core.applied.audit_log());
    let revision = audit_log.boundaries_revision();
    if let Some(saved) = &*saved
        && saved.key.as_ref().map(Arc::as_ptr) == key.as_ref().map(Arc::as_ptr)
    {
        let is_due =
            Instant::now() >= saved.next_write || core.is_shutting_down.load(Ordering::Relaxed);
        if saved.revision == revision || !is_due {
            return;
        }
    }
    let boundaries = audit_log.boundaries();
    drop(audit_log);
    let file = BoundaryFile::in_dir(&core.config.data_dir);
    if let Err(error) = file.save(&boundaries, key.as_deref()) {
        tracing::warn!(%error, "cannot save the boundaries of the audit log: check this node's disk");
    }
    // After an error too: the next change tries again, and a start works without the file.
    let pause = Duration::from_secs(boundaries.len() as u64 / SAVED_BOUNDARIES_PER_SECOND);
    *saved = Some(SavedBoundaries { revision, key, next_write: Instant::now() + pause });
}

/// Checks that every full file is still there, with its length. Blocks.
pub(super) fn check_files(core: &Core) -> Result<(), AuditLogError> {
    let files = core.applied.audit_log().full_files();
    for (number, file, bytes) in files {
        let found = match file.metadata() {
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => 0,
            found => found.on(&file)?.len(),
        };
        // An archiving may have removed the file meanwhile.
        if found < bytes && core.applied.audit_log().first_segment() <= number {
            return Err(AuditLogError::Removed { file });
        }
    }
    Ok(())
}

async fn scrub_all(core: &Arc<Core>) {
    let mut files = 0;
    while !core.is_stopped() {
        let applied = core.applied.clone();
        let Some(Some(scrub)) = run_blocking(move || applied.audit_log().next_scrub()).await else {
            if files > 0 {
                tracing::info!(files, "audit log verified");
            }
            return;
        };
        files += run_scrub(core, scrub).await.unwrap_or_default();
        core.outlines_outdated.notify_one();
    }
}

/// Returns the number of verified files. `None` if the scrub has failed or is outdated.
async fn run_scrub(core: &Arc<Core>, mut scrub: Scrub) -> Option<usize> {
    loop {
        wait_for_turn(core, &scrub).await;
        let applied = core.applied.clone();
        let step = move || {
            let is_current = applied.audit_log().is_current(&scrub);
            let (result, mut audit_log) = (is_current.then(|| scrub.step())?, applied.audit_log());
            let has_ended = match result {
                Ok(verified) => Ok(verified.map(|it| audit_log.finish_scrub(it)).is_some()),
                Err(error) => Err(audit_log.is_current(&scrub).then_some(error)?),
            };
            Some((scrub, has_ended))
        };
        let has_ended;
        (scrub, has_ended) = run_blocking(step).await??;
        match has_ended {
            Ok(true) => return Some(scrub.files()),
            Ok(false) if !core.is_stopped() => {}
            Ok(false) => return None,
            Err(AuditLogError::File(error)) if is_transient(&error.source) => {
                tracing::warn!(%error, "cannot verify an audit segment, trying again");
                sleep(RETRY_INTERVAL).await;
            }
            Err(error) => {
                stop_replica(core, error.to_string());
                return None;
            }
        }
    }
}

async fn wait_for_turn(core: &Core, scrub: &Scrub) {
    let seconds = scrub.next_bytes() as f64 / core.config.scrub_bytes_per_second as f64;
    let due = Instant::now() + Duration::from_secs_f64(seconds);
    // Reads wait for a scrub of several files. A sealed node may yet get the saved boundaries.
    let is_urgent = || {
        core.is_history_wanted.load(Ordering::Relaxed)
            || (scrub.files() > 1 && !core.mac.is_pending())
    };
    while Instant::now() < due && !is_urgent() && !core.is_stopped() {
        sleep(HURRY_INTERVAL.min(due.saturating_duration_since(Instant::now()))).await;
    }
}

async fn save_outlines(core: &Arc<Core>) {
    let mut writer = OutlineWriter::default();
    while !core.is_stopped() {
        // Nobody announces a full segment.
        let _ = timeout(SAVE_INTERVAL, core.outlines_outdated.notified()).await;
        let core = core.clone();
        let round = run_blocking(move || {
            if !core.is_stopped() {
                save_boundaries(&core);
                writer.run_round(&core);
            }
            writer
        });
        writer = round.await.unwrap_or_default();
    }
}

async fn watch_files(core: &Arc<Core>) {
    let mut checked = Instant::now();
    while !core.is_stopped() {
        sleep(SAVE_INTERVAL).await;
        if checked.elapsed() < FILE_CHECK_INTERVAL {
            continue;
        }
        checked = Instant::now();
        let watched = core.clone();
        let round = run_blocking(move || check_files(&watched));
        if let Some(Err(error)) = round.await {
            tracing::warn!(%error, "a file of the audit log is not as it was written");
            stop_if_damaged(core, &error);
        }
    }
}
