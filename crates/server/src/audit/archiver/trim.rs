//! The leader's loop that keeps the window at its size, and scrubs the window's files in between.

use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use conclave_audit::action::AuditAction;
use conclave_audit::archive::Link;
use conclave_input::time::DAY_MS;
use conclave_store::{AuditStart, View, public};
use tracing::{debug, info, warn};

use super::context::{ArchiveCursor, ArchiveError, Archiver};
use super::reread::last_links_before;
use super::watch::LOOK_INTERVAL;
use crate::audit::archive::{RESOURCE, Removable, backup_limit};
use crate::execute::system_events::SystemEvent;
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
/// A lifecycle rule may have expired an older file, which is then written again only for its trim.
const SCRUBBED_AGE_MS_MAX: u64 = 30 * DAY_MS;

/// Lasts while this node leads.
#[derive(Default)]
struct WindowKeeper {
    /// The running trim goes up to this entry.
    goal: u64,
    blocked_since: Option<Instant>,
    logged_cause: String,
    backup_requested: Option<Instant>,
    /// The rest of the scrub's pass, oldest first.
    unscrubbed: Vec<Link>,
    /// The last damage that the pass knows of. After a later one, its links may be void.
    scrubbed_damage_ms: u64,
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
            keeper.unscrubbed.clear();
        }
    }
}

impl WindowKeeper {
    /// Takes one step towards nine tenths of the window, once the log has exceeded it.
    async fn trim(&mut self, archiver: &Archiver) -> Result<(), ArchiveError> {
        let hosted = &archiver.hosted;
        self.goal = self.goal.max(find_goal(&archiver.window()?, archiver.settings.window_bytes));
        let cursor = archiver.read_cursor()?;
        let first = cursor.start.head.size;
        if self.goal <= first {
            self.want_backup(archiver, false);
            return Ok(());
        }
        hosted.require_complete_history()?;
        let (segment, end) = self.find_step(archiver, &cursor.start)?;
        if let Some(survey) = hosted.find_too_few_copies(hosted.roster()?.voters()).await {
            return Err(ArchiveError::because(format!(
                "no majority of the voters has the complete, verified audit history: {survey}"
            )));
        }
        let head = hosted.replica.audit_head_before(segment);
        let start = AuditStart {
            segment,
            head: head.ok_or_else(|| {
                ArchiveError::because("this node has yet to verify its audit log")
            })?,
        };

        let store = archiver.open(false).await?;
        let mut links = archiver.read_links(&store, &cursor).await?;
        let trimmed = last_links_before(&cursor.trimmed, &links, end);
        links.retain(|link| first < link.entries.end && link.entries.start < end);
        let reached = links
            .iter()
            .try_fold(first, |next, link| (link.entries.start == next).then_some(link.entries.end));
        if reached != Some(end) {
            return Err(ArchiveError::because(format!(
                "the archive's files do not cover the entries {first} to {}",
                end - 1
            )));
        }
        archiver.reread_with_second_voter(&store, &links).await?;
        let parameters = vec![
            ("first", first.to_string()),
            ("end", end.to_string()),
            ("segments", format!("{}-{}", cursor.start.segment, segment - 1)),
            ("root", hex::encode(start.head.root())),
            ("archive", archiver.settings.to.to_string()),
        ];
        let action = AuditAction::ArchiveAudit.name();
        let event = SystemEvent {
            action,
            resources: vec![RESOURCE.to_owned()],
            parameters,
            ..SystemEvent::default()
        };
        let advance = |present: &mut ArchiveCursor| {
            // After any damage, the next step reads the files again.
            let is_unmoved = present.start == cursor.start
                && present.state.damage_ms == cursor.state.damage_ms
                && present.head.size >= end;
            present.start = start.clone();
            present.trimmed.clone_from(&trimmed);
            is_unmoved && is_open_leader(hosted)
        };
        archiver.update_cursor(&event, advance).await?;
        info!(first, end, "trimmed the audit log; the archive has these entries");
        Ok(())
    }

    /// The number and the first index of the segment that the next step makes the oldest.
    fn find_step(
        &mut self,
        archiver: &Archiver,
        start: &AuditStart,
    ) -> Result<(u64, u64), ArchiveError> {
        let hosted = &archiver.hosted;
        let mut removable = Removable::after(hosted, start);
        removable.limit_to(self.goal, String::new());
        removable.limit_to_cursors(hosted, &archiver.node.config.audit, &[])?;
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
        removable.starts.pop().ok_or_else(|| ArchiveError::because(removable.limit))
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

    fn report(&mut self, archiver: &Archiver, failure: Option<ArchiveError>) {
        let Some(error) = failure else {
            self.blocked_since = None;
            self.logged_cause.clear();
            return archiver.node.findings.clear(FindingKind::ArchiveBlocked, "");
        };
        let cause = archiver.note_failure(&error);
        if self.blocked_since.get_or_insert_with(Instant::now).elapsed() >= BLOCKED_TIME_MAX {
            archiver.node.findings.raise(FindingKind::ArchiveBlocked, "", &cause);
            if self.logged_cause != cause {
                warn!(%error, "cannot trim the audit log, which grows beyond audit.local_gib");
                self.logged_cause = cause;
            }
        }
    }

    /// Looks for the newest summary, and now and then rereads one file. A small domain may take
    /// years to fill its window, and must learn of damage sooner.
    async fn scrub(&mut self, archiver: &Archiver) -> Result<(), ArchiveError> {
        let now = Instant::now();
        if self.next_look.is_some_and(|due| now < due) {
            return Ok(());
        }
        self.next_look = Some(now + LOOK_INTERVAL);
        let cursor = archiver.read_cursor()?;
        let Some(newest) = cursor.newest() else { return Ok(()) };
        let store = archiver.open(false).await?;
        if !store.has(&newest.path()).await? {
            archiver.read_summary_or_rewind(&store, newest).await?;
        }
        if self.next_scrub.is_some_and(|due| now < due) {
            return Ok(());
        }
        if self.unscrubbed.is_empty() || self.scrubbed_damage_ms != cursor.state.damage_ms {
            self.unscrubbed = archiver.read_links(&store, &cursor).await?;
            self.scrubbed_damage_ms = cursor.state.damage_ms;
        }
        let since_ms = newest.last_ms.saturating_sub(SCRUBBED_AGE_MS_MAX);
        self.unscrubbed.retain(|link| {
            link.entries.start >= cursor.start.head.size && link.last_ms >= since_ms
        });
        let Some(link) = self.unscrubbed.pop() else { return Ok(()) };
        self.next_scrub = Some(
            now + Duration::from_secs(
                (link.entries.end - link.entries.start) / SCRUBBED_ENTRIES_PER_SECOND,
            ),
        );
        archiver
            .check_and_repair(&store, &archiver.read_summary_or_rewind(&store, &link).await?)
            .await?;
        self.scrubbed_damage_ms = archiver.read_cursor()?.state.damage_ms;
        Ok(())
    }
}

/// The first entry that stays after a trim, or 0 if the `segments` fit. The newest one always stays.
fn find_goal(segments: &[(u64, u64)], window_bytes: u64) -> u64 {
    let mut kept_bytes: u64 = segments.iter().map(|(_, bytes)| bytes).sum();
    if kept_bytes <= window_bytes {
        return 0;
    }
    for (first, bytes) in segments {
        if kept_bytes <= window_bytes / 10 * 9 || kept_bytes == *bytes {
            return *first;
        }
        kept_bytes -= bytes;
    }
    0
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_full_window_loses_its_oldest_tenth_and_never_its_newest_segment() {
        let segments = |count| Vec::from_iter((0..count).map(|number| (number * 7, 10)));
        assert_eq!(find_goal(&segments(100), 1_000), 0);
        assert_eq!(find_goal(&segments(101), 1_000), 11 * 7);
        assert_eq!(find_goal(&segments(300), 1_000), 210 * 7);
        assert_eq!(find_goal(&segments(3), 5), 2 * 7);
    }
}
