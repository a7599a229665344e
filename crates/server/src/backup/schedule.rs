//! The node's own backup job, from `[backup]` in the configuration.
//!
//! A backup is due when the repository has no recent backup of this history for the current
//! operator shares. So nodes need no coordination: with a common repository, the first open node
//! does the work, and with a folder on each machine, each node fills its own folder.
//!
//! The leader also makes a backup when the key journal has none to extend: after the journal was
//! turned on, and after a change of the domain key or of the operator shares.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use conclave_api::error::RequestError;
use conclave_audit::action::AuditAction;
use conclave_audit::parameters::Step;
use conclave_backup::{
    BackupError, BackupSource, Catalog, Location, Manifest, Pruned, Repository, Segment,
    VerifiedSegments,
};
use conclave_proto::record::VerifiedBackup;
use conclave_proto::v1::create_backup_response::Chunk;
use conclave_store::ReadError;
use futures::StreamExt;
use futures::stream::BoxStream;
use tracing::{error, info, warn};

use crate::backup::record::{ListUpdate, add_backup};
use crate::backup::source::{segment_file, stream_backup};
use crate::config::BackupSchedule;
use crate::execute::system_events::{
    SystemEvent, commit_event_without_retry, record_event, record_or_defer_event,
};
use crate::findings::FindingKind;
use crate::hosted::HostedDomain;
use crate::key_journal::JournalTerms;
use crate::node::domain_host::DomainHost;

const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// The pause after a failure, unless backups are more frequent.
const RETRY_AFTER: Duration = Duration::from_secs(300);
/// While the key journal waits for a backup, the pause doubles from [`POLL_INTERVAL`] up to this.
const JOURNAL_RETRY_AFTER_MAX: Duration = Duration::from_secs(30);
/// The longest head start of each member over the next member.
const STAGGER_MAX: Duration = Duration::from_secs(300);

/// Returns at once on a node without `[backup]`.
pub(crate) async fn run_backup_job(DomainHost { node, hosted }: DomainHost) {
    let Some(schedule) = &node.config.backup else { return };
    let job = BackupJob { hosted, schedule };
    let mut newest = None;
    let mut journal_pause = POLL_INTERVAL;
    loop {
        tokio::time::sleep(POLL_INTERVAL).await;
        if job.hosted.journal.wants_backup() {
            newest = None;
        }
        if !job.is_due(newest.as_ref()) {
            continue;
        }
        let Err(error) = job.run(&mut newest).await else {
            journal_pause = POLL_INTERVAL;
            node.findings.clear(FindingKind::BackupFailing, "");
            continue;
        };
        node.request_counters.backups_failed.fetch_add(1, Ordering::Relaxed);
        error!(location = %schedule.to, reason = error.to_string(), "the scheduled backup failed");
        // A store may quote the signed request in its error, so only the log has the reason.
        node.findings.raise(FindingKind::BackupFailing, "", "the last run has failed");
        let refused =
            "the scheduled backup or its retention has failed; see the node's log".to_owned();
        let end = event(vec![Step::End.to_parameter()]);
        record_or_defer_event(&job.hosted, SystemEvent { refused, ..end }).await;
        job.pause_after_failure(journal_pause).await;
        journal_pause = (journal_pause * 2).min(JOURNAL_RETRY_AFTER_MAX);
    }
}

struct BackupJob<'a> {
    hosted: Arc<HostedDomain>,
    schedule: &'a BackupSchedule,
}

impl BackupJob<'_> {
    fn is_due(&self, newest: Option<&Manifest>) -> bool {
        let (hosted, every) = (&self.hosted, self.schedule.every);
        // A backup would fail on the same records, which have their own finding.
        let (Ok(roster), Ok(operator)) = (hosted.roster(), hosted.operator_key()) else {
            return false;
        };
        let members = roster.voters();
        let rank = members.iter().position(|member| member.raft_id == hosted.raft_id().0);
        let (Some(rank), Some(now_ms)) = (rank, hosted.replica.now_ms()) else { return false };
        let wait = every + STAGGER_MAX.min(every / 10) * rank as u32;
        let generation = operator.map(|operator| operator.generation.0);
        // A backup from the future does not count, so a wrong clock cannot stop the job.
        let is_recent = newest.is_some_and(|newest| {
            Duration::from_millis(now_ms.abs_diff(newest.checkpoint.time_ms)) < wait
                && Some(newest.operator_generation) == generation
        });
        // A partial node has its own finding, and makes its backup once the history is complete.
        let is_complete = hosted.replica.history().missing.is_empty();
        let can_run = hosted.is_open() && hosted.replica.has_quorum() && is_complete;
        can_run && !hosted.is_restoring_keys() && !is_recent
    }

    /// Ends early, after `journal_pause`, if the key journal waits for a backup.
    async fn pause_after_failure(&self, journal_pause: Duration) {
        let pause = RETRY_AFTER.min(self.schedule.every).saturating_sub(POLL_INTERVAL);
        let began = Instant::now();
        while let Some(left) = pause.checked_sub(began.elapsed())
            && !(self.hosted.journal.wants_backup() && began.elapsed() >= journal_pause)
        {
            tokio::time::sleep(left.min(POLL_INTERVAL)).await;
        }
    }

    /// Makes a backup, unless another node was faster. Sets `newest` even if the retention fails.
    async fn run(&self, newest: &mut Option<Manifest>) -> Result<(), JobError> {
        let (hosted, location) = (&self.hosted, &self.schedule.to);
        let repository = Repository::open_or_create(location)?;
        let catalog = repository.catalog().await.unwrap_or_default();
        let journal = JournalTerms::read(&hosted.replica.view())?;
        if let Some(found) = self.find_newest(&catalog)
            && !self.is_due(Some(found))
            && journal.as_ref().is_none_or(|terms| terms.accepts(found))
            && repository.verify_hashes(found, &mut VerifiedSegments::new()).await.is_ok()
        {
            let is_recorded = journal.map(|terms| terms.is_recorded(&hosted.replica.view()));
            if is_recorded.transpose()? == Some(false) {
                self.record(found).await?;
            }
            *newest = Some(found.clone());
            hosted.journal.set_wants_backup(false);
            return Ok(());
        }
        let created = repository.create(self, hosted.known_id()).await?;
        for defect in &created.repaired {
            warn!(%location, %defect, "repaired a damaged file of earlier backups; check the storage");
        }
        self.record(&created.manifest).await?;
        *newest = Some(created.manifest.clone());
        hosted.journal.set_wants_backup(false);
        let Pruned { deleted, keeps_versions } =
            repository.prune(&created, self.schedule.keep).await?;
        info!(%location, id = created.manifest.id, ?deleted, "backup written and verified");
        if keeps_versions && !deleted.is_empty() {
            info!(%location, "the bucket keeps versions, so deleted backups stay until a lifecycle rule expires them");
        }
        Ok(())
    }

    /// The newest backup of this history. An old group may have written later backups.
    fn find_newest<'c>(&self, catalog: &'c Catalog) -> Option<&'c Manifest> {
        let signed = catalog.backups().iter().rev().filter_map(|it| it.manifest.as_ref().ok());
        let mut authentic = signed.filter_map(|it| it.authenticate(self.hosted.known_id()).ok());
        authentic.find(|manifest| self.hosted.is_in_own_history(manifest.log_index))
    }

    /// Tries several times, because other nodes may record their backups at the same moment.
    async fn record(&self, manifest: &Manifest) -> Result<(), RequestError> {
        let location = match &self.schedule.to {
            Location::Folder(path) => format!("{}:{}", self.hosted.name, path.display()),
            bucket @ Location::S3 { .. } => bucket.to_string(),
        };
        let backup = VerifiedBackup { journal: manifest.journal, ..manifest.to_record(location) };
        let mut attempts_left = 10;
        loop {
            let ListUpdate { guards, writes, parameters } =
                add_backup(&self.hosted, backup.clone())?;
            match commit_event_without_retry(&self.hosted, &event(parameters), &writes, guards)
                .await
            {
                Err(_) if attempts_left > 0 => attempts_left -= 1,
                committed => return committed.map(drop),
            }
        }
    }
}

impl BackupSource for BackupJob<'_> {
    type Error = JobError;

    async fn create(&self) -> Result<BoxStream<'_, Result<Chunk, JobError>>, JobError> {
        let begin = event(vec![Step::Begin.to_parameter()]);
        let revision = record_event(&self.hosted, &begin).await?;
        Ok(stream_backup(Arc::clone(&self.hosted), revision.log_index.0)
            .map(|chunk| Ok(chunk?))
            .boxed())
    }

    async fn segment(&self, segment: &Segment) -> Result<Vec<u8>, JobError> {
        Ok(segment_file(&self.hosted, segment.number, segment.entries.end).await?)
    }
}

fn event(parameters: Vec<(&'static str, String)>) -> SystemEvent {
    SystemEvent { action: AuditAction::CreateBackup.name(), parameters, ..SystemEvent::default() }
}

/// A failure of the node or of the repository.
#[derive(Debug, thiserror::Error)]
enum JobError {
    #[error(transparent)]
    Record(#[from] ReadError),
    #[error(transparent)]
    Node(#[from] RequestError),
    #[error(transparent)]
    Repository(#[from] BackupError),
}
