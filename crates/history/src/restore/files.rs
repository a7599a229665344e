//! What a plan asks of the repositories, and what they have.

use std::fmt;

use conclave_backup::{
    Catalog, Journal, JournalCoverage, JournalObject, JournalStart, Manifest, SignedManifest,
    read_restores,
};
use conclave_seal::DomainId;
use conclave_store::{Kind, MemoryStore, ReadError, public};

use crate::error::{Need, PlanError};
use crate::restore::source::Source;
use crate::restore::waiting_keys::find_unconfirmed_range;

/// The records that make up a saved key.
pub(super) const KEY_KINDS: [Kind; 5] =
    [Kind::Key, Kind::StoredKey, Kind::KeyPolicy, Kind::Alias, Kind::Account];

/// What to read from the repositories.
#[derive(Debug)]
pub struct Query {
    /// Only this identity key and its successors count.
    pub signer: DomainId,
    /// The plan needs the objects outside these log indexes.
    pub known: JournalCoverage,
    /// If material of the source waits for the journal: all log indexes but those that may have saved it.
    pub confirmed: Option<JournalCoverage>,
    /// The state that a replay continues. `None` if the plan only salvages.
    pub start: Option<JournalStart>,
}

/// The contents of one or more copies of a repository.
#[derive(Debug, Default)]
pub struct RepositoryFiles {
    /// The repositories that were read.
    pub locations: Vec<String>,
    /// The objects outside [`Query::known`].
    pub journal: Journal,
    /// The objects outside [`Query::confirmed`].
    pub unconfirmed: Vec<JournalObject>,
    /// Why a repository could not be read.
    pub failure: Option<String>,
    /// The location of the [`JournalHome`], unless one of the repositories is from there.
    pub unread_location: Option<String>,
    /// The backups of all histories, oldest first.
    backups: Vec<FoundBackup>,
}

/// An authentic backup in one of the repositories.
#[derive(Debug)]
pub struct FoundBackup {
    /// The position of the repository in [`RepositoryFiles::locations`].
    pub repository: usize,
    pub(super) signed: SignedManifest,
    /// Names the history.
    pub(crate) recovery_ms: u64,
    location: String,
    position: usize,
    snapshot: Option<Snapshot>,
}

/// The answer to a [`Need`].
#[derive(Debug)]
pub struct Snapshot {
    /// The verified records, or why they cannot be read.
    pub records: Result<MemoryStore, String>,
    /// Whether the records have the blobs of the keys.
    pub has_keys: bool,
}

/// How to recognize the repository in which the nodes of a source have kept the key journal.
#[derive(Debug)]
pub struct JournalHome {
    /// The location, as the records have it. Empty if they have none.
    pub location: String,
    /// The identity of the repository.
    pub identity: Vec<u8>,
    /// The id of a backup there. Only for a repository of version 0.4, which has no identity.
    pub backup: Option<String>,
}

impl Query {
    /// The objects that `source` neither covers nor has rejected. A node that was stolen before the
    /// source's operator shares were made can forge none of them.
    ///
    /// # Errors
    /// If a record is unreadable.
    pub fn for_restore(source: Source<'_>) -> Result<Self, PlanError> {
        let covered = JournalCoverage::read(source.records, source.committed_index)?;
        let rejected = read_restores(source.records)?.rejected;
        Ok(Self {
            signer: source.identity()?,
            known: JournalCoverage::from([covered.into_ranges(), rejected].concat()),
            confirmed: find_unconfirmed_range(source)?.map(JournalCoverage::outside),
            start: Some(JournalStart {
                recovery_ms: source.history()?.time_ms,
                log_index: source.last_index,
            }),
        })
    }

    /// The objects that `live` does not cover, also the rejected ones, under any identity key.
    ///
    /// # Errors
    /// If a record is unreadable.
    pub fn for_import(live: Source<'_>) -> Result<Self, PlanError> {
        let known = JournalCoverage::read(live.records, live.last_index)?;
        Ok(Self { signer: live.domain, known, confirmed: None, start: None })
    }

    /// All objects, under any identity key.
    pub fn for_revival(live: Source<'_>) -> Self {
        Self {
            signer: live.domain,
            known: JournalCoverage::default(),
            confirmed: None,
            start: None,
        }
    }
}

impl RepositoryFiles {
    /// Adds the backups that `signer` has signed in the `repository`, a position in [`Self::locations`].
    pub fn add_backups(&mut self, repository: usize, catalog: &Catalog, signer: DomainId) {
        for listed in catalog.backups() {
            if let (Ok(signed), Some(recovery_ms)) = (&listed.manifest, listed.recovery_ms)
                && signed.authenticate(signer).is_ok()
            {
                self.backups.push(FoundBackup {
                    repository,
                    signed: signed.clone(),
                    recovery_ms,
                    location: self.locations[repository].clone(),
                    position: 0,
                    snapshot: None,
                });
            }
        }
        self.backups.sort_by_key(|it| (it.recovery_ms, it.manifest().log_index));
        for (position, backup) in self.backups.iter_mut().enumerate() {
            backup.position = position;
        }
    }

    /// Sets the objects outside [`Query::known`], without the hidden ones that must not count. Call it
    /// after adding the backups.
    pub fn set_journal(&mut self, mut journal: Journal, query: &Query) {
        let backups = Vec::from_iter(self.backups.iter().map(|it| (it.recovery_ms, it.manifest())));
        journal.select_hidden(&backups, query.start);
        self.journal = journal;
    }

    /// The backups of all histories, oldest first.
    pub fn backups(&self) -> &[FoundBackup] {
        &self.backups
    }

    /// Meets a need of the plan.
    pub fn add_snapshot(&mut self, need: Need, snapshot: Snapshot) {
        assert!(snapshot.has_keys || !need.with_keys, "the plan would ask again for ever");
        self.backups[need.backup].snapshot = Some(snapshot);
    }
}

impl FoundBackup {
    /// The authenticated manifest.
    pub fn manifest(&self) -> &Manifest {
        self.signed.unauthenticated()
    }

    /// The records, or why they are unusable.
    pub(super) fn records(&self, with_keys: bool) -> Result<Result<&MemoryStore, &str>, PlanError> {
        match &self.snapshot {
            Some(Snapshot { records: Err(reason), .. }) => Ok(Err(reason)),
            Some(Snapshot { records: Ok(records), has_keys }) if *has_keys || !with_keys => {
                Ok(Ok(records))
            }
            _ => Err(PlanError::Needs(Need { backup: self.position, with_keys })),
        }
    }
}

impl fmt::Display for FoundBackup {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} in {}", self.manifest().id, self.location)
    }
}

impl Snapshot {
    /// Whether a snapshot with keys needs the blobs of this kind.
    pub fn has_blobs_of(kind: Kind) -> bool {
        kind < Kind::Key || kind == Kind::Residency || KEY_KINDS.contains(&kind)
    }
}

impl JournalHome {
    /// # Errors
    /// If a record is unreadable.
    pub fn read(records: &MemoryStore) -> Result<Self, ReadError> {
        let adopted = public::JOURNAL_REPOSITORY.read(records)?.unwrap_or_default();
        let backups = public::VERIFIED_BACKUPS.read(records)?.unwrap_or_default().backups;
        let scheduled =
            backups.into_iter().rfind(|it| it.journal.is_some() && adopted.id.is_empty());
        Ok(match scheduled {
            Some(it) => Self { location: it.location, identity: adopted.id, backup: Some(it.id) },
            None => Self { location: adopted.location, identity: adopted.id, backup: None },
        })
    }
}
