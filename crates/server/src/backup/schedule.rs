//! The node's own backup job, from `[backup]` in the configuration.
//!
//! A backup is due when the repository has no recent backup of this history for the current
//! operator shares. So nodes need no coordination: with a common repository, the first open node
//! does the work, and with a folder on each machine, each node fills its own folder.
//!
//! The leader also makes a backup when the key journal has none to extend: after the journal was
//! turned on, and after new operator shares. If the journal has a gap, a *healing* backup closes it,
//! which rereads no older audit file, and neither deletes nor puts off a scheduled backup.
//! The audit archive asks for the same kind of backup before it trims newer entries.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use conclave_audit::action::AuditAction;
use conclave_audit::parameters::Step;
use conclave_backup::{
    BackupError, BackupSource, Catalog, CreatedBackup, Location, Manifest, Pruned, Repository,
    Segment, SharedSegments,
};
use conclave_history::JournalTerms;
use conclave_proto::Feature;
use conclave_proto::record::{ScheduledRepository, VerifiedBackup};
use conclave_proto::v1::create_backup_response::Chunk;
use futures::StreamExt;
use futures::stream::BoxStream;
use tokio::time::sleep;
use tracing::{error, info, warn};

use crate::backup::access::{AccessError, RepositoryAccess};
use crate::backup::record::{ListUpdate, add_backup, find_data_disk};
use crate::backup::source::{segment_file, stream_backup};
use crate::config::BackupSchedule;
use crate::execute::sweeps::commit_sweeps;
use crate::execute::system_events::{
    SystemEvent, commit_event_without_retry, record_event, record_or_defer_event,
};
use crate::findings::FindingKind;
use crate::node::domain_host::DomainHost;

const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// The pause after a failure doubles between these bounds, unless backups are more frequent.
const RETRY_AFTER_MIN: Duration = Duration::from_secs(10);
const RETRY_AFTER_MAX: Duration = Duration::from_secs(300);
/// How often the job looks whether a repository is back. Unlike a run, a look leaves no audit entry.
const PROBE_INTERVAL: Duration = Duration::from_secs(2);
/// While the key journal waits for a backup, the pause doubles from [`POLL_INTERVAL`] up to this.
const JOURNAL_RETRY_AFTER_MAX: Duration = Duration::from_secs(30);

/// Returns at once on a node without `[backup]`.
pub(crate) async fn run_backup_job(host: DomainHost) {
    let DomainHost { node, hosted } = &host;
    let Some(schedule) = &node.config.backup else { return };
    let access = RepositoryAccess::new(hosted, &schedule.to);
    let mut job = BackupJob {
        host: &host,
        schedule,
        access,
        newest: None,
        owes_retention: false,
        heals: false,
        described: None,
    };
    let mut pause = RETRY_AFTER_MIN;
    let mut journal_pause = POLL_INTERVAL;
    loop {
        sleep(POLL_INTERVAL).await;
        if !job.is_due(job.newest.as_ref().filter(|_| !hosted.journal.wants_backup())) {
            continue;
        }
        let error = match job.run().await {
            Ok(()) => {
                pause = RETRY_AFTER_MIN;
                journal_pause = POLL_INTERVAL;
                node.findings.clear(FindingKind::BackupFailing, "");
                continue;
            }
            Err(AccessError::AwaitsAdoption) => continue,
            Err(error) => error,
        };
        job.report_failure(&error).await;
        tokio::select! {
            () = sleep(pause.min(schedule.every).saturating_sub(POLL_INTERVAL)) => {}
            () = job.wait_for_journal_request(journal_pause) => {}
            () = job.wait_for_end_of_outage() => {}
        }
        pause = (pause * 2).min(RETRY_AFTER_MAX);
        journal_pause = (journal_pause * 2).min(JOURNAL_RETRY_AFTER_MAX);
    }
}

struct BackupJob<'a> {
    host: &'a DomainHost,
    schedule: &'a BackupSchedule,
    access: RepositoryAccess<'a>,
    /// `None` until a run has made or found a recent backup.
    newest: Option<KnownBackup>,
    /// Whether an outage has interrupted the retention, which runs only after a new backup.
    owes_retention: bool,
    /// Whether the running backup is a healing one.
    heals: bool,
    /// The repository of the running backup. `None` below the feature level of erasure.
    described: Option<ScheduledRepository>,
}

/// The last scheduled backup.
#[derive(Clone, Copy)]
struct KnownBackup {
    /// That of a later healing backup, if there is one.
    log_index: u64,
    /// Cluster time.
    time_ms: u64,
    operator_generation: u64,
    first_seen: Instant,
}

impl KnownBackup {
    fn new(manifest: &Manifest, previous: Option<Self>) -> Self {
        let previous = previous.filter(|previous| previous.log_index >= manifest.log_index);
        Self {
            log_index: manifest.log_index,
            time_ms: manifest.checkpoint.time_ms,
            operator_generation: manifest.operator_generation,
            first_seen: previous.map_or_else(Instant::now, |previous| previous.first_seen),
        }
    }

    /// No wrong clock can stop the job: a backup from the future counts as old, and a backup ages
    /// even while the cluster time stands still.
    fn age(&self, cluster_ms: u64, now: Instant) -> Duration {
        Duration::from_millis(cluster_ms.abs_diff(self.time_ms)).max(now - self.first_seen)
    }
}

impl BackupJob<'_> {
    fn is_due(&self, newest: Option<&KnownBackup>) -> bool {
        let hosted = &self.host.hosted;
        // A backup would fail on the same records, which have their own finding.
        let (Ok(roster), Ok(operator)) = (hosted.roster(), hosted.operator_key()) else {
            return false;
        };
        let members = roster.voters();
        let rank = members.iter().position(|member| member.raft_id == hosted.raft_id().0);
        let (Some(rank), Some(now_ms)) = (rank, hosted.replica.now_ms()) else { return false };
        let wait = self.schedule.due_after(rank);
        let generation = operator.map(|operator| operator.generation.0);
        let is_recent = newest.is_some_and(|newest| {
            newest.age(now_ms, Instant::now()) < wait
                && Some(newest.operator_generation) == generation
                && !self.is_outdated(newest.log_index)
        });
        // A partial node has its own finding, and makes its backup once the history is complete.
        let is_complete = hosted.replica.history().missing.is_empty();
        let can_run = hosted.is_open() && hosted.replica.has_quorum() && is_complete;
        can_run && !hosted.is_restoring_keys() && (!is_recent || self.owes_retention)
    }

    /// Whether the key journal or the audit archive needs a newer backup than the one at `log_index`.
    fn is_outdated(&self, log_index: u64) -> bool {
        let hosted = &self.host.hosted;
        hosted.journal.precedes_damage(log_index)
            || log_index < hosted.backup_wanted_from.load(Ordering::Relaxed)
    }

    /// Makes a backup, unless another node was faster. Sets `newest` even if the retention fails.
    async fn run(&mut self) -> Result<(), AccessError> {
        let hosted = &self.host.hosted;
        let location = &self.schedule.to;
        let previous = self.newest.take();
        let _writing = hosted.repository_writes.begin();
        // A backup is rare, and finds a changed CA bundle in this way.
        self.access.close();
        let repository = self.access.open().await?;
        let catalog = repository.catalog().await.unwrap_or_default();
        let scheduled =
            self.find_newest(&catalog, |it| !it.heals).map(|it| KnownBackup::new(it, previous));
        // Apart from a gap, would the last scheduled backup still do?
        let scheduled =
            scheduled.filter(|it| !self.is_due(Some(&KnownBackup { log_index: u64::MAX, ..*it })));
        let newest = self.find_newest(&catalog, |_| true);
        self.heals = false;
        if let Some((scheduled, newest)) = scheduled.zip(newest) {
            self.heals = self.is_outdated(newest.log_index);
            if !self.heals && self.accept(&repository, newest).await? {
                self.newest = Some(KnownBackup { log_index: newest.log_index, ..scheduled });
                hosted.journal.set_wants_backup(false);
                return Ok(());
            }
        }
        let shared = if self.heals { SharedSegments::Trust } else { SharedSegments::Scrub };
        if Feature::Erasure.is_in(hosted.feature_level()) {
            self.described = Some(self.access.describe(&repository, self.schedule).await?);
        }
        let position = hosted.replica.begin_audit_read(0);
        let created = repository.create(&*self, hosted.known_id(), shared).await?;
        drop(position);
        for defect in &created.repaired {
            warn!(%location, %defect, "repaired a damaged file of earlier backups; check the storage");
        }
        self.record(&repository, &created.manifest).await?;
        self.newest = Some(match scheduled.filter(|_| self.heals) {
            Some(scheduled) => KnownBackup { log_index: created.manifest.log_index, ..scheduled },
            None => KnownBackup::new(&created.manifest, None),
        });
        hosted.journal.set_wants_backup(false);
        if self.heals {
            info!(%location, id = created.manifest.id, "wrote an extra backup for the key journal or the audit archive");
            return Ok(());
        }
        let retention = self.apply_retention(&repository, &created).await;
        // Only one further attempt, because credentials without the right to list look like an outage.
        self.owes_retention =
            retention.is_err() && !self.owes_retention && !self.is_repository_up().await;
        Ok(retention?)
    }

    /// Whether the recent backup `found` makes a new one unnecessary. Records it if the journal waits for that.
    async fn accept(&self, repository: &Repository, found: &Manifest) -> Result<bool, AccessError> {
        let replica = &self.host.hosted.replica;
        let journal = JournalTerms::read(&replica.view())?;
        if journal.as_ref().is_some_and(|terms| !terms.accepts(found))
            || repository.verify_own_files(found, &repository.list_segments().await).await.is_err()
        {
            return Ok(false);
        }
        let is_recorded = journal.map(|terms| terms.is_recorded(&replica.view())).transpose()?;
        if is_recorded == Some(false) {
            self.record(repository, found).await?;
        }
        Ok(true)
    }

    /// The only place where a node deletes old backups and journal objects.
    async fn apply_retention(
        &self,
        repository: &Repository,
        created: &CreatedBackup,
    ) -> Result<(), BackupError> {
        let location = &self.schedule.to;
        // Only the older backups have the keys that a wrong time has destroyed.
        if self.host.hosted.replica.is_time_in_doubt() {
            warn!(%location, id = created.manifest.id, "backup written and verified, but no old backup is deleted while this node's clock differs from the cluster time; see `conclave doctor`");
            return Ok(());
        }
        let Pruned { deleted, kept, keeps_versions } =
            repository.prune(created, self.schedule.to_keep()).await?;
        info!(%location, id = created.manifest.id, ?deleted, "backup written and verified");
        for (id, reason) in kept {
            info!(%location, id, reason, "the retention keeps this backup until you delete its manifest");
        }
        if keeps_versions && !deleted.is_empty() {
            info!(%location, "the bucket keeps versions, so deleted backups stay until a lifecycle rule expires them");
        }
        Ok(())
    }

    /// The newest backup of this history. An old group may have written later backups.
    fn find_newest<'c>(
        &self,
        catalog: &'c Catalog,
        is_wanted: fn(&Manifest) -> bool,
    ) -> Option<&'c Manifest> {
        let signed = catalog.backups().iter().rev().filter_map(|it| it.manifest.as_ref().ok());
        let mut authentic =
            signed.filter_map(|it| it.authenticate(self.host.hosted.known_id()).ok());
        authentic.find(|manifest| {
            is_wanted(manifest) && self.host.hosted.is_in_own_history(manifest.log_index)
        })
    }

    /// Tries several times, because other nodes may record their backups at the same moment.
    async fn record(
        &self,
        repository: &Repository,
        manifest: &Manifest,
    ) -> Result<(), AccessError> {
        if manifest.journal.is_some() {
            // The journal may have started or moved since the repository was opened.
            self.access.confirm(repository).await?;
        }
        let location = self.access.label();
        let mut backup =
            VerifiedBackup { journal: manifest.journal, ..manifest.to_record(location) };
        if let Location::Folder(folder) = &self.schedule.to {
            backup.data_disk_of = find_data_disk(&self.host.hosted, &backup, folder).await;
        }
        let mut attempts_left = 10;
        loop {
            let ListUpdate { guards, writes, parameters } =
                add_backup(&self.host.hosted, backup.clone())?;
            match commit_event_without_retry(&self.host.hosted, &event(parameters), &writes, guards)
                .await
            {
                Err(_) if attempts_left > 0 => attempts_left -= 1,
                committed => return Ok(committed.map(drop)?),
            }
        }
    }

    async fn report_failure(&self, error: &AccessError) {
        let DomainHost { node, hosted } = self.host;
        let location = &self.schedule.to;
        node.request_counters.backups_failed.fetch_add(1, Ordering::Relaxed);
        error!(%location, reason = error.to_string(), "the scheduled backup failed");
        let detail = match error {
            AccessError::WrongLocation { .. } => error.to_string(),
            // A store may quote the signed request in its error, so only the log has the reason.
            _ => format!("the last run has failed for {location}"),
        };
        node.findings.raise(FindingKind::BackupFailing, "", detail);
        let refused =
            "the scheduled backup or its retention has failed; see the node's log".to_owned();
        let end = event(vec![Step::End.to_parameter()]);
        record_or_defer_event(hosted, SystemEvent { refused, ..end }).await;
    }

    async fn wait_for_journal_request(&self, pause_min: Duration) {
        sleep(pause_min).await;
        while !self.host.hosted.journal.wants_backup() {
            sleep(POLL_INTERVAL).await;
        }
    }

    /// Never returns if the repository is up already, because the failure then has another cause.
    async fn wait_for_end_of_outage(&self) {
        if tokio::time::timeout(RETRY_AFTER_MIN, self.is_repository_up()).await == Ok(true) {
            return std::future::pending().await;
        }
        while !self.is_repository_up().await {
            sleep(PROBE_INTERVAL).await;
        }
    }

    async fn is_repository_up(&self) -> bool {
        let Ok(repository) = self.access.open_adopted().await else { return false };
        repository.ids().await.is_ok()
    }
}

impl BackupSource for BackupJob<'_> {
    type Error = AccessError;

    async fn create(&self) -> Result<BoxStream<'_, Result<Chunk, AccessError>>, AccessError> {
        let begin = event(vec![Step::Begin.to_parameter()]);
        let hosted = &self.host.hosted;
        let revision = match &self.described {
            None => record_event(hosted, &begin).await?,
            Some(described) => {
                let noted = commit_sweeps(hosted, |state, now_ms| {
                    state.sweeps.note_repository(
                        hosted.raft_id().0,
                        Some(described.clone()),
                        now_ms,
                    );
                    Some(begin.clone())
                });
                noted.await?.expect("the change never declines")
            }
        };
        Ok(stream_backup(Arc::clone(&self.host.hosted), revision.log_index.0, self.heals)
            .map(|chunk| Ok(chunk?))
            .boxed())
    }

    async fn segment(&self, segment: &Segment) -> Result<Vec<u8>, AccessError> {
        Ok(segment_file(&self.host.hosted, segment.number, segment.entries.end).await?)
    }
}

fn event(parameters: Vec<(&'static str, String)>) -> SystemEvent {
    SystemEvent { action: AuditAction::CreateBackup.name(), parameters, ..SystemEvent::default() }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_backup_ages_if_the_cluster_time_runs_stands_still_or_is_behind_it() {
        let first_seen = Instant::now();
        let backup =
            KnownBackup { log_index: 1, time_ms: 60_000, operator_generation: 1, first_seen };
        let later = first_seen + Duration::from_secs(10);
        let ages = [90_000, 60_000, 0].map(|cluster_ms| backup.age(cluster_ms, later).as_secs());
        assert_eq!(ages, [30, 10, 60]);
    }
}
