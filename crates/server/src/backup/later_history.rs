//! Looks for a later history in the node's repository.
//!
//! A copy of the domain that somebody has restored with the same `[backup]` supersedes this cluster's
//! backups. A restore would then take the copy, and undo everything that has happened here since.

use std::collections::BTreeMap;
use std::time::Duration;

use conclave_backup::{BackupError, Location, Repository};
use tracing::debug;

use crate::findings::FindingKind;
use crate::node::domain_host::DomainHost;
use crate::tasks::{Job, JobFailure};

const INTERVAL: Duration = Duration::from_secs(30);
/// The pause while the node's records may be old.
const WAIT_INTERVAL: Duration = Duration::from_secs(1);

pub(crate) struct HistoryWatch {
    host: DomainHost,
    /// Kept for its connections and credentials. A directory is opened anew, because a mount can change.
    bucket: Option<Repository>,
    /// The recovery time of each backup that was read.
    known: BTreeMap<String, u64>,
}

impl HistoryWatch {
    pub(crate) fn new(host: DomainHost) -> Self {
        Self { host, bucket: None, known: BTreeMap::new() }
    }

    async fn find_later_backup(
        &mut self,
        location: &Location,
        recovery_ms: u64,
    ) -> Result<Option<String>, BackupError> {
        let repository = match self.bucket.take() {
            Some(bucket) => Some(bucket),
            None => Repository::connect(location).await?,
        };
        let Some(repository) = repository else { return Ok(None) };
        let domain = self.host.hosted.domain_id();
        let later = repository.find_later_backup(domain, recovery_ms, &mut self.known).await?;
        self.bucket = matches!(location, Location::S3 { .. }).then_some(repository);
        Ok(later)
    }
}

impl Job for HistoryWatch {
    const NAME: &'static str = "later histories";
    const RETRY_AFTER: Duration = INTERVAL;

    async fn run_round(&mut self) -> Result<Duration, JobFailure> {
        let DomainHost { node, hosted } = self.host.clone();
        let Some(schedule) = &node.config.backup else { return Ok(Duration::MAX) };
        let is_current =
            hosted.is_open() && hosted.replica.has_quorum() && !hosted.awaits_recovery_txn();
        // An unreadable record has its own finding.
        let Some(roster) = hosted.roster().ok().filter(|_| is_current) else {
            return Ok(WAIT_INTERVAL);
        };
        match self.find_later_backup(&schedule.to, roster.last_recovery().time_ms).await {
            Ok(later) => {
                hosted.journal.set_superseded(later.is_some());
                let detail = later.map(|id| format!("backup {id} in {}", schedule.to));
                node.findings.set(FindingKind::BackupSuperseded, "", detail);
            }
            // The jobs that write to the repository report its outage.
            Err(error) => debug!(%error, "cannot look for a later history"),
        }
        Ok(INTERVAL)
    }
}
