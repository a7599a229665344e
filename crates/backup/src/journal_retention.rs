//! The key journal's part of the retention.

use std::collections::BTreeSet;

use conclave_pki::domain::DomainId;
use conclave_proto::record::LogRange;
use conclave_replica::recovery::INDEX_GAP;
use conclave_seal::membership::LastRecovery;

use crate::catalog::Catalog;
use crate::create::CreatedBackup;
use crate::error::BackupError;
use crate::journal::{JournalCoverage, JournalFault};
use crate::manifest::SignedManifest;
use crate::repository::Repository;

/// The objects that may go after a new backup, and the backups that must stay.
///
/// An object of another history stays unless the new history has taken it over, because it may have
/// keys that no backup has. If it has only keys, it also needs the backup with its domain key.
pub(crate) struct JournalRetention {
    domain: DomainId,
    history: LastRecovery,
    /// Every staying backup covers the objects of `history` up to this log index. `None` if a backup
    /// of another history stays, and only the objects could give it the later keys.
    covered_index: Option<u64>,
    /// What the new backup has of all histories. `None` without continuous backup.
    taken_over: Option<JournalCoverage>,
    /// The lowest log index among the staying backups of other histories.
    earliest_other_index: u64,
    /// The ids of the backups that open uncovered objects of other histories.
    needed_backups: BTreeSet<String>,
}

impl JournalRetention {
    /// # Errors
    /// If an object of another history is unreadable, and so may need any backup.
    pub(crate) async fn read(
        repository: &Repository,
        new: &CreatedBackup,
    ) -> Result<Self, BackupError> {
        let domain = new.manifest.domain;
        let mut own = new.coverage.clone();
        // The objects after the new backup are of this history too, up to the next possible recovery.
        let first = new.history.log_index;
        own.extend([LogRange { first, last: first.saturating_add(INDEX_GAP - 1) }]);
        let others = repository.outline_journal(domain, &own).await?;
        let mut problems = others.problems.iter();
        if let Some(problem) = problems
            .find(|it| matches!(it.fault, JournalFault::Unreadable(_) | JournalFault::Newer))
        {
            return Err(repository.location.failed("delete old backups in", problem));
        }
        Ok(Self {
            domain,
            history: new.history,
            covered_index: Some(new.manifest.log_index),
            taken_over: new
                .manifest
                .journal
                .is_some_and(|it| it.continuous)
                .then(|| new.coverage.clone()),
            earliest_other_index: u64::MAX,
            needed_backups: others
                .objects
                .into_iter()
                .filter(|it| it.span.is_none())
                .map(|object| object.backup)
                .collect(),
        })
    }

    pub(crate) fn needs_backup(&self, id: &str) -> bool {
        self.needed_backups.contains(id)
    }

    /// Keeps the objects that a restore of the `staying` backup would read.
    pub(crate) fn keep_for(&mut self, staying: &SignedManifest, catalog: &Catalog) {
        let Ok(backup) = staying.authenticate(self.domain) else { return };
        let recovery_ms = backup.recovery_ms.or_else(|| catalog.get(&backup.id)?.recovery_ms);
        let is_same_history = recovery_ms == Some(self.history.time_ms);
        if is_same_history || self.taken_over.is_none() {
            self.covered_index =
                self.covered_index.min(is_same_history.then_some(backup.log_index));
        } else {
            // A rejected backup stays for ever, and must not keep every later change too.
            self.earliest_other_index = self.earliest_other_index.min(backup.log_index);
        }
    }

    /// The paths of the objects that no staying backup needs. Another cluster may use the same
    /// location and the same log indexes, so only the signature shows that an object is ours.
    ///
    /// # Errors
    /// If the listing fails.
    pub(crate) async fn released_objects(
        &self,
        repository: &Repository,
    ) -> Result<BTreeSet<String>, BackupError> {
        let Some(last) = self.covered_index else { return Ok(BTreeSet::new()) };
        let first = if self.taken_over.is_some() { 0 } else { self.history.log_index };
        let others = JournalCoverage::outside(LogRange { first, last });
        let mut objects = repository.outline_journal(self.domain, &others).await?.objects;
        objects.retain(|object| {
            let index = object.name.log_index;
            let is_taken_over = self.taken_over.as_ref().is_some_and(|it| it.covers(index));
            self.history.precedes(index) || is_taken_over && index <= self.earliest_other_index
        });
        Ok(objects.iter().map(|object| object.name.to_string()).collect())
    }
}
