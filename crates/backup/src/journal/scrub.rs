//! Rereads what a restore needs for the keys: the newest backup's manifest and snapshot, and each
//! confirmed object since.

use conclave_pki::domain::DomainId;
use conclave_proto::record::LogRange;

use super::coverage::JournalCoverage;
use super::object::ObjectName;
use super::problem::{JournalFault, JournalProblem};
use crate::error::{BackupError, Defect};
use crate::manifest::Manifest;
use crate::repository::{Repository, parse_id};
use crate::root::Root;

/// How much a scrub has read.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Scrubbed {
    /// The length of the snapshot.
    pub snapshot_bytes: u64,
    /// The objects of the key journal.
    pub objects: u64,
}

/// Why a restore would fail, or lose keys. The message has no text from the store.
#[derive(Debug, thiserror::Error)]
#[expect(missing_docs, reason = "the messages explain the variants and fields")]
pub enum Damage {
    #[error("the newest backup of this history is gone")]
    NoBackup,
    #[error("the newest backup, {id}, is unusable")]
    Backup { id: String, defect: Defect },
    #[error("{} is {}", .0.object, .0.fault.code())]
    Object(JournalProblem),
}

impl Repository {
    /// Checks the newest backup whose log index `is_own` accepts, and the chain of objects from
    /// `confirmed` back to it. A file of a newer format ends the check.
    ///
    /// # Errors
    /// If the store fails, which is no damage.
    pub async fn scrub(
        &self,
        domain: DomainId,
        is_own: impl Fn(u64) -> bool,
        confirmed: Option<ObjectName>,
    ) -> Result<Result<Scrubbed, Damage>, BackupError> {
        let listed = self.list_manifests(&[Root::Given]).await?;
        let backups = listed.into_iter().filter_map(|(id, _)| Some((parse_id(&id)?.1, id)));
        let Some((covered, id)) = backups.filter(|(log_index, _)| is_own(*log_index)).max() else {
            return Ok(Err(Damage::NoBackup));
        };
        let mut read = Scrubbed::default();
        match self.scrub_snapshot(&id, domain).await {
            Ok(manifest) => read.snapshot_bytes = manifest.snapshot_bytes,
            Err(BackupError::Invalid { defect: Defect::Format(_), .. }) => return Ok(Ok(read)),
            Err(BackupError::Invalid { id, defect }) => {
                return Ok(Err(Damage::Backup { id, defect }));
            }
            Err(error) => return Err(error),
        }
        let mut next = confirmed;
        while let Some(name) = next.filter(|name| name.log_index > covered) {
            next = match self.read_journal_object(name, domain).await {
                Ok(object) => object.previous,
                Err(JournalFault::Newer) => None,
                Err(fault @ JournalFault::Unreachable(_)) => {
                    return Err(self.location.failed("read", fault.of(name)));
                }
                Err(fault) => return Ok(Err(Damage::Object(fault.of(name)))),
            };
            read.objects += 1;
        }
        Ok(Ok(read))
    }

    /// The cluster time that the newest intact backup in the log range `history` and its objects reach.
    /// `None` without such a backup.
    ///
    /// # Errors
    /// If a listing fails.
    pub async fn find_restorable_ms(
        &self,
        domain: DomainId,
        history: LogRange,
    ) -> Result<Option<u64>, BackupError> {
        for (id, _) in self.list_manifests(&[Root::Given]).await?.into_iter().rev() {
            if !parse_id(&id)
                .is_some_and(|(_, index)| (history.first..=history.last).contains(&index))
            {
                continue;
            }
            let backup = match self.scrub_snapshot(&id, domain).await {
                Err(BackupError::Invalid { .. }) => continue,
                backup => backup?,
            };
            let covered =
                JournalCoverage::outside(LogRange { first: backup.log_index + 1, ..history });
            let journal = self.outline_journal(domain, &covered).await?;
            return match journal.find_unreachable() {
                Some(problem) => Err(self.location.failed("read", problem)),
                None => Ok(Some(journal.reach_ms(&backup))),
            };
        }
        Ok(None)
    }

    async fn scrub_snapshot(&self, id: &str, domain: DomainId) -> Result<Manifest, BackupError> {
        let signed = self.manifest_under(Root::Given, id).await.map_err(|defect| defect.of(id))?;
        let manifest = signed.authenticate(domain).map_err(|defect| defect.of(id))?;
        self.copy_snapshot(manifest, None).await?;
        Ok(manifest.clone())
    }
}
