//! Which repositories a restore, a recovery and a promotion read, and up to which time.

use std::path::Path;

use clap::Args;
use conclave_backup::{Location, Repository};
use conclave_history::JournalOptions;
use conclave_pki::domain::DomainId;
use conclave_server::recovery::{ConfiguredRepository, RecoveryOptions, SourceSummary};

use crate::error::CliError;
use crate::time::PastTime;

/// The moment to go back to.
#[derive(Debug, Args)]
pub(crate) struct TimeLimit {
    /// Go back to this time: reject the later changes and keys in the key journal, and hold clients.
    /// `conclave backup import-keys` can add those keys afterwards.
    #[arg(long, value_name = "TIME")]
    until: Option<PastTime>,
    /// Like --until, but holds no clients, and does not choose an older backup.
    #[arg(long, value_name = "TIME", conflicts_with = "until", hide = true)]
    keys_until: Option<PastTime>,
}

/// The journal for a source that is a disk or a snapshot.
#[derive(Debug, Args)]
pub(crate) struct JournalFlags {
    /// Read the key journal in this repository too, besides that in the node's [backup]: a directory,
    /// or s3://BUCKET/PREFIX.
    #[arg(long, value_name = "LOCATION")]
    keys_from: Option<Location>,
    #[command(flatten)]
    limit: TimeLimit,
}

/// The repositories for a disk or a snapshot.
pub(crate) struct JournalSource {
    repositories: Vec<Repository>,
    pub(crate) options: JournalOptions,
}

impl TimeLimit {
    /// The time of `--until`.
    pub(crate) fn until_ms(&self) -> Result<Option<u64>, CliError> {
        self.until.map(|time| time.checked_ms("--until")).transpose()
    }

    pub(crate) fn options(&self, recovery: &RecoveryOptions) -> Result<JournalOptions, CliError> {
        let keys_until_ms =
            self.keys_until.map(|time| time.checked_ms("--keys-until")).transpose()?;
        Ok(JournalOptions {
            until_ms: self.until_ms()?.or(keys_until_ms),
            holds_clients: self.until.is_some(),
            add_region: recovery.add_region.clone(),
            ..JournalOptions::default()
        })
    }
}

impl JournalFlags {
    /// `None` if the source has no journal, and no flag names one.
    pub(crate) async fn open(
        &self,
        config: &Path,
        source: &SourceSummary,
        recovery: &RecoveryOptions,
    ) -> Result<Option<JournalSource>, CliError> {
        let mut options = self.limit.options(recovery)?;
        if !source.terms.has_journal() && self.keys_from.is_none() {
            return match options.until_ms {
                Some(_) => Err(CliError::Usage("the time limit applies to the key journal, which is off in this source; give --keys-from, or go back with `conclave backup restore --until`".to_owned())),
                None => Ok(None),
            };
        }
        let domain = DomainId(source.domain_id);
        let mut repositories = Vec::new();
        if let Some(location) = &self.keys_from {
            repositories.push(open_own_repository(location, domain).await?);
        }
        let configured =
            ConfiguredRepository::open(config, domain, self.keys_from.as_ref()).await?;
        repositories.extend(configured.repository);
        options.unread_reason = configured.failure;
        options.empty_location = configured.empty;
        Ok(Some(JournalSource { repositories, options }))
    }
}

impl JournalSource {
    pub(crate) fn repositories(&self) -> Vec<&Repository> {
        self.repositories.iter().collect()
    }
}

/// Opens a repository of the domain with the first id `domain`.
///
/// # Errors
/// If the repository cannot be listed, or is not the domain's. Either would look like a journal
/// without newer keys.
pub(crate) async fn open_own_repository(
    location: &Location,
    domain: DomainId,
) -> Result<Repository, CliError> {
    let repository = Repository::open_to_read(location).await?;
    let catalog = repository.catalog().await?;
    let mut manifests = catalog.backups().iter().filter_map(|it| it.manifest.as_ref().ok());
    let has_backup = manifests.any(|it| it.unauthenticated().domain == domain);
    if repository.journal_names().await?.is_empty() && !has_backup {
        return Err(CliError::NotDone(format!(
            "{location} has neither a backup of this domain nor a key journal; give the value of `to` in the nodes' section [backup]"
        )));
    }
    Ok(repository)
}
