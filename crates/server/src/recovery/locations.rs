//! The repositories that a recovery reads: the given one, and that in the node's `[backup]`.

use std::fmt;
use std::path::Path;
use std::time::Duration;

use conclave_backup::{
    BackupError, Catalog, Journal, JournalCoverage, Location, Repository, SignedManifest,
    read_restores,
};
use conclave_proto::record::LogRange;
use conclave_seal::DomainId;
use conclave_store::{MemoryStore, public};

use crate::config::Config;
use crate::recovery::error::RecoverError;

/// How long a configured location may delay a recovery before it has answered. It may have been lost
/// together with the nodes.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(15);

/// The location in the `[backup]` of a recovering node.
#[derive(Debug, Default)]
pub struct ConfiguredRepository {
    /// `None` unless it answers, and has a backup of the domain.
    pub repository: Option<Repository>,
    /// Why it cannot be read.
    pub failure: Option<String>,
    /// The location, if it has no backup of the domain: it is new, or not mounted.
    pub empty: Option<String>,
}

impl ConfiguredRepository {
    /// Opens the location in `config`, unless that is the `given` one. `domain` is the first id.
    ///
    /// # Errors
    /// If the configuration is invalid.
    pub async fn open(
        config: &Path,
        domain: DomainId,
        given: Option<&Location>,
    ) -> Result<Self, RecoverError> {
        let location = Config::load(config)?.backup.map(|schedule| schedule.to);
        let Some(location) = location.filter(|it| Some(it) != given) else {
            return Ok(Self::default());
        };
        let failure = match tokio::time::timeout(ANSWER_TIMEOUT, connect(&location, domain)).await {
            Ok(Ok(None)) => {
                return Ok(Self { empty: Some(location.to_string()), ..Self::default() });
            }
            Ok(Ok(repository)) => return Ok(Self { repository, ..Self::default() }),
            Ok(Err(error)) => error.to_string(),
            Err(_) => format!("{location} has not answered within {} s", ANSWER_TIMEOUT.as_secs()),
        };
        Ok(Self { failure: Some(failure), ..Self::default() })
    }
}

async fn connect(location: &Location, domain: DomainId) -> Result<Option<Repository>, BackupError> {
    let Some(repository) = Repository::connect(location).await? else { return Ok(None) };
    let has_backup = repository.newest_backup(domain, |_| true).await?.is_some();
    Ok(has_backup.then_some(repository))
}

/// An authentic backup in one of the repositories.
pub(super) struct FoundBackup<'a> {
    pub(super) repository: &'a Repository,
    pub(super) signed: SignedManifest,
    /// Names the history.
    pub(super) recovery_ms: u64,
}

impl FoundBackup<'_> {
    /// The log indexes that the history of this backup has rejected. The record needs no key.
    pub(super) async fn read_rejected(&self) -> Result<Vec<LogRange>, RecoverError> {
        let snapshot = self.repository.download_snapshot(self.signed.unauthenticated()).await?;
        Ok(read_restores(&snapshot.keys)?.rejected)
    }
}

impl fmt::Display for FoundBackup<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} in {}", self.signed.unauthenticated().id, self.repository.location())
    }
}

/// Reads several copies of a repository as one, and keeps the failures for the operators.
pub(super) struct Repositories<'a> {
    pub(super) all: &'a [&'a Repository],
    /// Only this identity key and its successors count.
    pub(super) signer: DomainId,
    pub(super) failure: Option<String>,
}

impl<'a> Repositories<'a> {
    /// The objects outside `coverage`.
    pub(super) async fn read_journal(&mut self, coverage: &JournalCoverage) -> Journal {
        let mut journal = Journal::default();
        for repository in self.all {
            match repository.read_journal(self.signer, coverage).await {
                Ok(read) => journal.merge(read),
                Err(error) => self.failure = Some(error.to_string()),
            }
        }
        journal
    }

    /// The backups of all histories, oldest first.
    pub(super) async fn read_backups(&mut self) -> Vec<FoundBackup<'a>> {
        let mut found = Vec::new();
        for &repository in self.all {
            let catalog = repository.catalog().await.unwrap_or_else(|error| {
                self.failure = Some(error.to_string());
                Catalog::default()
            });
            for listed in catalog.backups() {
                if let (Ok(signed), Some(recovery_ms)) = (&listed.manifest, listed.recovery_ms)
                    && signed.authenticate(self.signer).is_ok()
                {
                    found.push(FoundBackup { repository, signed: signed.clone(), recovery_ms });
                }
            }
        }
        found.sort_by_key(|it| (it.recovery_ms, it.signed.unauthenticated().log_index));
        found
    }

    /// The recorded location of the journal, unless a repository shows that it is from there.
    pub(super) async fn find_unread_location(
        &self,
        records: &MemoryStore,
    ) -> Result<Option<String>, RecoverError> {
        let adopted = public::JOURNAL_REPOSITORY.read(records)?.unwrap_or_default();
        // The repositories of version 0.4 have no identity.
        let backups = public::VERIFIED_BACKUPS.read(records)?.unwrap_or_default().backups;
        let scheduled =
            backups.into_iter().rfind(|it| it.journal.is_some() && adopted.id.is_empty());
        for repository in self.all {
            let is_read = match &scheduled {
                Some(backup) => repository.manifest(&backup.id).await.is_ok(),
                None => repository.has_identity(&adopted.id).await.unwrap_or(false),
            };
            if is_read {
                return Ok(None);
            }
        }
        Ok(Some(scheduled.map_or(adopted.location, |it| it.location)).filter(|it| !it.is_empty()))
    }
}
