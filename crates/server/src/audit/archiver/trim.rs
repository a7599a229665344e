//! The leader's loop that keeps the window at its size, and scrubs the window's files in between.

use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use conclave_api::error::{RequestError, unavailable};
use conclave_archive::keep::{Host, KeepError, Scrub, find_goal};
use conclave_store::{AuditStart, View, public};
use tracing::{debug, warn};

use super::context::{Archiver, failed};
use super::watch::LOOK_INTERVAL;
use crate::audit::limits::{backup_limit, find_full_segments, limit_to_cursors};
use crate::findings::FindingKind;
use crate::links::leader::is_open_leader;

const POLL_INTERVAL: Duration = Duration::from_millis(500);
const RETRY_INTERVAL_MAX: Duration = Duration::from_secs(10);
/// A shorter wait, as for a small backup, is no finding.
const BLOCKED_TIME_MAX: Duration = Duration::from_secs(20);
/// Keeps the reread recent. Fewer segments would cost more snapshots, one for each step.
const SEGMENTS_PER_STEP: usize = 64;
/// A backup that was written but never recorded needs another one.
const BACKUP_REQUEST_INTERVAL: Duration = Duration::from_secs(300);
/// A full file every ten minutes.
const SCRUBBED_ENTRIES_PER_SECOND: u64 = 100;

/// Lasts while this node leads.
#[derive(Default)]
struct WindowKeeper {
    /// The running trim goes up to this entry.
    goal: u64,
    blocked_since: Option<Instant>,
    logged_cause: String,
    backup_requested: Option<Instant>,
    scrub: Scrub,
    next_look: Option<Instant>,
    next_scrub: Option<Instant>,
}

pub(super) async fn keep_window(archiver: Archiver) {
    let mut keeper = WindowKeeper::default();
    loop {
        let blocked = keeper.blocked_since.map_or(Duration::ZERO, |since| since.elapsed());
        tokio::time::sleep((blocked / 8).clamp(POLL_INTERVAL, RETRY_INTERVAL_MAX)).await;
        if !is_open_leader(&archiver.hosted) {
            keeper = WindowKeeper::default();
            keeper.want_backup(&archiver, false);
            keeper.report(&archiver, None);
            continue;
        }
        let failure = keeper.trim(&archiver).await.err();
        keeper.report(&archiver, failure);
        if let Err(error) = keeper.scrub(&archiver).await {
            // The other loops report a location that is down.
            debug!(%error, "cannot scrub the audit archive");
        }
    }
}

impl WindowKeeper {
    /// Takes one step towards nine tenths of the window, once the log has exceeded it.
    async fn trim(&mut self, archiver: &Archiver) -> Result<(), KeepError> {
        let cursor = archiver.read_cursor()?;
        let Some(start) = self.find_start(archiver, &cursor.start).await.map_err(failed)? else {
            return Ok(());
        };
        archiver.archivist(&archiver.open(false).await?).trim(&cursor, &start).await
    }

    /// The start of the window after the next step. `None` while the log fits.
    async fn find_start(
        &mut self,
        archiver: &Archiver,
        present: &AuditStart,
    ) -> Result<Option<AuditStart>, RequestError> {
        let hosted = &archiver.hosted;
        let window_bytes = archiver.location.settings.window_bytes;
        self.goal = self.goal.max(find_goal(&archiver.window()?, window_bytes));
        if self.goal <= present.head.size {
            self.want_backup(archiver, false);
            return Ok(None);
        }
        hosted.require_complete_history()?;
        let (segment, _) = self.find_step(archiver, present)?;
        if let Some(survey) = hosted.find_too_few_copies(hosted.roster()?.voters()).await {
            return Err(unavailable(format!(
                "no majority of the voters has the complete, verified audit history: {survey}"
            )));
        }
        let head = hosted.replica.audit_head_before(segment);
        let head = head.ok_or_else(|| unavailable("this node has yet to verify its audit log"))?;
        Ok(Some(AuditStart { segment, head }))
    }

    /// The number and the first index of the segment that the next step makes the oldest.
    fn find_step(
        &mut self,
        archiver: &Archiver,
        start: &AuditStart,
    ) -> Result<(u64, u64), RequestError> {
        let hosted = &archiver.hosted;
        let mut removable = find_full_segments(hosted, start);
        removable.limit_to(self.goal, String::new());
        limit_to_cursors(&mut removable, hosted, &archiver.node.config.audit, &[])?;
        let backups = hosted.public_record(&public::VERIFIED_BACKUPS)?.unwrap_or_default();
        let limit = backup_limit(&backups, hosted.roster()?.last_recovery());
        let (backed_up, reason) =
            limit.unwrap_or_else(|| (0, "the domain has no backup yet".to_owned()));
        self.want_backup(
            archiver,
            removable.starts.last().is_some_and(|(_, end)| *end > backed_up),
        );
        removable.limit_to(backed_up, reason);
        removable.starts.truncate(SEGMENTS_PER_STEP);
        removable.starts.pop().ok_or_else(|| unavailable(removable.limit))
    }

    fn want_backup(&mut self, archiver: &Archiver, is_wanted: bool) {
        let hosted = &archiver.hosted;
        let backups = hosted.public_record(&public::VERIFIED_BACKUPS);
        let wanted_from = hosted.backup_wanted_from.load(Ordering::Relaxed);
        let is_served = backups.is_ok_and(|it| {
            it.unwrap_or_default().backups.iter().any(|it| it.log_index >= wanted_from)
        });
        if !is_wanted {
            self.backup_requested = None;
            hosted.backup_wanted_from.store(0, Ordering::Relaxed);
        } else if is_served
            || self.backup_requested.is_none_or(|at| at.elapsed() >= BACKUP_REQUEST_INTERVAL)
        {
            self.backup_requested = Some(Instant::now());
            hosted.backup_wanted_from.store(hosted.replica.view().applied().0, Ordering::Relaxed);
        }
    }

    fn report(&mut self, archiver: &Archiver, failure: Option<KeepError>) {
        let Some(error) = failure else {
            self.blocked_since = None;
            self.logged_cause.clear();
            return archiver.node.findings.clear(FindingKind::ArchiveBlocked, "");
        };
        let cause = archiver.describe(&error);
        if self.blocked_since.get_or_insert_with(Instant::now).elapsed() >= BLOCKED_TIME_MAX {
            archiver.node.findings.raise(FindingKind::ArchiveBlocked, "", &cause);
            if self.logged_cause != cause {
                warn!(%error, "cannot trim the audit log, which grows beyond audit.local_gib");
                self.logged_cause = cause;
            }
        }
    }

    /// Looks for the newest summary, and now and then rereads one file.
    async fn scrub(&mut self, archiver: &Archiver) -> Result<(), KeepError> {
        let now = Instant::now();
        if self.next_look.is_some_and(|due| now < due) {
            return Ok(());
        }
        self.next_look = Some(now + LOOK_INTERVAL);
        if archiver.read_cursor()?.newest().is_none() {
            return Ok(());
        }
        let files = archiver.open(false).await?;
        Scrub::look(archiver.archivist(&files)).await?;
        if self.next_scrub.is_none_or(|due| due <= now) {
            let entries = self.scrub.reread_next(archiver.archivist(&files)).await?;
            self.next_scrub =
                Some(now + Duration::from_secs(entries / SCRUBBED_ENTRIES_PER_SECOND));
        }
        Ok(())
    }
}
