//! The findings about the archive. Every open node looks, because any of them may have to lead,
//! and a leader would miss its own hanging write.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use conclave_archive::keep::{Cursor, Host, KeepError};
use conclave_audit::Utc;
use conclave_audit::archive::ARCHIVE_TARGET;
use conclave_input::time::DAY_MS;
use conclave_store::limits::SEGMENT_BYTES;
use tracing::{debug, warn};

use super::context::Archiver;
use super::write::FileSchedule;
use crate::findings::{FindingKind, Findings};
use crate::hosted::HostedDomain;

/// How often a node looks for the newest summary.
pub(super) const LOOK_INTERVAL: Duration = Duration::from_secs(10);
const LOOK_TIMEOUT: Duration = Duration::from_secs(20);
const REPORT_INTERVAL: Duration = Duration::from_secs(1);
/// The limit while this node's own writes fail.
const FAILING_TIME_MAX: Duration = Duration::from_secs(10);
/// The limit without a known cause. A new leader first reads the requests of two minutes.
const WAITING_TIME_MAX: Duration = Duration::from_secs(180);
/// How long the finding about a renewed file lasts.
const RENEWAL_WARNING_MS: u64 = 7 * DAY_MS;

/// For a node without `audit.archive_to`.
pub(super) async fn report_missing_setting((findings, hosted): (Findings, Arc<HostedDomain>)) {
    let cursors = hosted.shipping_cursors([]).unwrap_or_default();
    let has_archive = cursors.iter().any(|cursor| cursor.target == ARCHIVE_TARGET);
    let problem = has_archive.then_some(
        "the domain has an archive, but this node's configuration lacks audit.archive_to",
    );
    findings.set(FindingKind::ArchiveUnreachable, "", problem);
}

pub(super) async fn look_at_location(archiver: Archiver) {
    let findings = &archiver.node.findings;
    // An unreadable record has its own finding, and a sealed node may have an outdated one.
    let cursor = archiver
        .read_cursor()
        .ok()
        .filter(|it| !it.takes_any_location() && archiver.hosted.is_open());
    let Some(cursor) = cursor else { return findings.clear(FindingKind::ArchiveUnreachable, "") };
    let look = async { cursor.check_location(&archiver.open(false).await?).await };
    let problem = match tokio::time::timeout(LOOK_TIMEOUT, look).await {
        Ok(Ok(())) => None,
        Ok(Err(error)) => {
            if findings.subjects(FindingKind::ArchiveUnreachable).is_empty() {
                warn!(%error, "this node does not see the audit archive");
            }
            Some(archiver.describe(&error))
        }
        Err(_) => Some(format!("{} does not answer", archiver.location.settings.to)),
    };
    findings.set(FindingKind::ArchiveUnreachable, "", problem);
}

/// Never waits for the location.
pub(super) async fn keep_reporting(archiver: Archiver) {
    let mut watcher = ArchiveWatcher::default();
    loop {
        tokio::time::sleep(REPORT_INTERVAL).await;
        if let Err(error) = watcher.report(&archiver).await {
            debug!(%error, "cannot tell the state of the audit archive");
        }
    }
}

#[derive(Default)]
struct ArchiveWatcher {
    schedule: FileSchedule,
    /// The first entry of a complete file that is not archived yet, and when this node saw that.
    waiting: Option<(u64, Instant)>,
}

impl ArchiveWatcher {
    async fn report(&mut self, archiver: &Archiver) -> Result<(), KeepError> {
        let Archiver { node, hosted, location, .. } = archiver;
        let settings = &location.settings;
        let findings = &node.findings;
        let cursor = archiver.read_cursor()?;
        let is_recent = hosted.best_time_ms().abs_diff(cursor.state.damage_ms) < DAY_MS;
        findings.set(FindingKind::ArchiveDamaged, "", is_recent.then_some(&cursor.state.damage));
        let is_unstated = settings.expires_days.is_none()
            && hosted.best_time_ms().abs_diff(cursor.state.renewed_ms) < RENEWAL_WARNING_MS;
        let renewal = is_unstated.then(|| format!("last at {}", Utc(cursor.state.renewed_ms)));
        findings.set(FindingKind::ArchiveExpiryUnknown, "", renewal);
        let stall = self.find_stall(archiver, &cursor).await;
        findings.set(FindingKind::ShippingStalled, ARCHIVE_TARGET, stall.as_ref());

        // The log exceeds the window while a trim waits for a backup.
        let reserve = hosted.replica.reserve();
        let needed = settings.window_bytes / 4 * 5 + reserve.needed_free_bytes();
        let on_disk: u64 =
            hosted.replica.audit_segment_sizes().iter().map(|(_, bytes)| bytes).sum();
        let room = reserve.free_bytes.saturating_add(on_disk);
        let lack = (room < needed).then(|| {
            format!("the log has room for {} MiB, and needs {}", room >> 20, needed >> 20)
        });
        findings.set(FindingKind::ArchiveWindowTooLarge, "", lack);

        // Covers an archive that works, but too slowly, and a leader that hangs in a trim.
        let is_overfull = on_disk > settings.window_bytes / 4 * 5 + 4 * SEGMENT_BYTES;
        let excess = is_overfull.then(|| format!("the log has {} MiB; if the leader names no cause, the archive is slower than the requests", on_disk >> 20));
        findings.set(FindingKind::ArchiveBlocked, "size", excess);
        let problems = [
            FindingKind::ShippingStalled,
            FindingKind::ArchiveBlocked,
            FindingKind::ArchiveUnreachable,
            FindingKind::ArchiveWindowTooLarge,
        ];
        let is_bounded = problems.into_iter().all(|kind| findings.subjects(kind).is_empty());
        hosted.is_log_bounded.store(is_bounded, Ordering::Relaxed);
        Ok(())
    }

    async fn find_stall(&mut self, archiver: &Archiver, cursor: &Cursor) -> Option<String> {
        let hosted = &archiver.hosted;
        let next = cursor.head.size;
        let is_serving = hosted.is_open() && hosted.replica.has_quorum();
        // A log that cannot be read must not hide a stall.
        let is_waiting =
            is_serving && !matches!(self.schedule.find_end(archiver, cursor).await, Ok(None));
        let known = self.waiting.filter(|(first, _)| *first == next);
        self.waiting = is_waiting.then(|| known.unwrap_or_else(|| (next, Instant::now())));
        let failing = hosted.shipping_failures.lock().get(ARCHIVE_TARGET).map(Instant::elapsed);
        let cause = if failing >= Some(FAILING_TIME_MAX) {
            archiver.write_failure.lock().clone()
        } else if self.waiting?.1.elapsed() >= WAITING_TIME_MAX {
            "read the leader's log, and check that every node has audit.archive_to".to_owned()
        } else {
            return None;
        };
        Some(format!("has not acknowledged entry {next}: {cause}"))
    }
}
