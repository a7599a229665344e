//! The repositories that a recovery reads: the given one, and that in the node's `[backup]`.

use std::path::Path;
use std::time::Duration;

use conclave_backup::{BackupError, Journal, JournalCoverage, Location, Manifest, Repository};
use conclave_history::{JournalHome, JournalSummary, PlanError, Query, RepositoryFiles, Snapshot};
use conclave_replica::recovery::{Source, read_keeping};
use conclave_seal::DomainId;
use conclave_store::{MemoryStore, ReadError};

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
    let repository = repository.reveal().await;
    let has_backup = repository.newest_backup(domain, |_| true).await?.is_some();
    Ok(has_backup.then_some(repository))
}

/// Reads several copies of a repository as one.
pub(super) struct Repositories<'a>(pub(super) &'a [&'a Repository]);

impl Repositories<'_> {
    /// A repository that fails is named in the result.
    pub(super) async fn read(&self, query: &Query) -> RepositoryFiles {
        let mut found = RepositoryFiles::default();
        found.locations = self.0.iter().map(|it| it.location().to_string()).collect();
        // The domain may still be writing, and a backup that is newer than the objects looks like a gap.
        for (position, repository) in self.0.iter().enumerate() {
            match repository.catalog().await {
                Ok(catalog) => found.add_backups(position, &catalog, query.signer),
                Err(error) => found.failure = Some(error.to_string()),
            }
        }
        let journal = self.read_journal(query.signer, &query.known, &mut found.failure).await;
        found.set_journal(journal, query);
        if let Some(confirmed) = &query.confirmed {
            let Journal { mut objects, hidden, .. } =
                self.read_journal(query.signer, confirmed, &mut found.failure).await;
            objects.retain(|object| !hidden.contains_key(&object.name));
            found.unconfirmed = objects;
        }
        found
    }

    /// Adds what the reads so far have found behind delete markers, or could not see there.
    pub(super) fn note_hidden(&self, found: &RepositoryFiles, summary: &mut JournalSummary) {
        for repository in self.0 {
            summary.hidden.extend(repository.hidden_objects(&found.journal));
            summary.unseen.extend(repository.describe_unseen());
        }
        summary.hidden.sort_unstable();
        summary.hidden.dedup();
    }

    /// Calls `plan` until it has all the snapshots that it needs.
    pub(super) async fn plan<Plan>(
        &self,
        found: &mut RepositoryFiles,
        plan: impl Fn(&RepositoryFiles) -> Result<Plan, PlanError>,
    ) -> Result<Plan, PlanError> {
        loop {
            let need = match plan(found) {
                Err(PlanError::Needs(need)) => need,
                planned => return planned,
            };
            let backup = &found.backups()[need.backup];
            let read = read_snapshot(self.0[backup.repository], backup.manifest(), need.with_keys);
            let records = read.await.map_err(|error| error.to_string());
            found.add_snapshot(need, Snapshot { records, has_keys: need.with_keys });
        }
    }

    /// The recorded location of the journal, unless a repository shows that it is from there.
    pub(super) async fn find_unread_location(
        &self,
        records: &MemoryStore,
    ) -> Result<Option<String>, ReadError> {
        let home = JournalHome::read(records)?;
        for repository in self.0 {
            let is_read = match &home.backup {
                Some(id) => repository.manifest(id).await.is_ok(),
                None => repository.has_identity(&home.identity).await.unwrap_or(false),
            };
            if is_read {
                return Ok(None);
            }
        }
        Ok(Some(home.location).filter(|it| !it.is_empty()))
    }

    async fn read_journal(
        &self,
        signer: DomainId,
        coverage: &JournalCoverage,
        failure: &mut Option<String>,
    ) -> Journal {
        let mut journal = Journal::default();
        for repository in self.0 {
            match repository.read_journal(signer, coverage).await {
                Ok(read) => journal.merge(read),
                Err(error) => *failure = Some(error.to_string()),
            }
        }
        journal
    }
}

pub(super) async fn read_snapshot(
    repository: &Repository,
    manifest: &Manifest,
    with_keys: bool,
) -> Result<MemoryStore, RecoverError> {
    let copy = repository.download_snapshot(manifest).await?;
    if !with_keys {
        return Ok(copy.keys);
    }
    let source = Source::Snapshot { file: copy.snapshot(), audit: copy.audit_dir().to_owned() };
    Ok(read_keeping(&source, Snapshot::has_blobs_of).await?.keys)
}
