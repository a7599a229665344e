//! The one way in which a node opens its backup repository.
//!
//! An empty mount point takes writes like any directory. So while the key journal is on, a location
//! counts only if it has the *identity* that the records hold. A node *adopts* its location by
//! writing a new identity there, and then into the records. [`Requirement`] says when it may.

use std::time::Instant;

use conclave_api::error::RequestError;
use conclave_audit::action::AuditAction;
use conclave_audit::parameters::Step;
use conclave_backup::{BackupError, Location, Repository, identity_object};
use conclave_crypto::sha256;
use conclave_kms::erasure::ErasureState;
use conclave_kms::journal::{JournalMode, read_settings};
use conclave_proto::Feature;
use conclave_proto::record::{Backups, JournalRepository, ScheduledRepository, VerifiedBackup};
use conclave_store::{ReadError, View, Write, public};
use parking_lot::Mutex;
use prost::Message;
use tracing::info;

use crate::config::BackupSchedule;
use crate::execute::commit::{COMMIT_TIMEOUT, wait_applied};
use crate::execute::sweeps::commit_sweeps;
use crate::execute::system_events::{SystemEvent, commit_event_without_retry};
use crate::hosted::HostedDomain;
use crate::hosted::records::Guards;
use crate::links::leader::is_open_leader;

/// Opens the location in a node's `[backup]`.
pub(crate) struct RepositoryAccess<'a> {
    hosted: &'a HostedDomain,
    pub(super) location: &'a Location,
    /// An identity whose commit has failed. The next attempt reuses it, and so leaves no litter.
    unrecorded_id: Option<Vec<u8>>,
    /// Kept for its connections and credentials. A directory is opened anew, because a mount can change.
    bucket: Mutex<Option<Repository>>,
}

/// Why a node cannot work with its repository.
#[derive(Debug, thiserror::Error)]
pub(crate) enum AccessError {
    /// Has nothing from the store, so a finding may quote it.
    #[error("{location} is not the repository of the key journal, because it lacks {lacks}")]
    WrongLocation { location: String, lacks: String },
    #[error("the leader has not adopted a repository yet")]
    AwaitsAdoption,
    #[error(transparent)]
    Repository(#[from] BackupError),
    #[error(transparent)]
    Node(#[from] RequestError),
}

impl From<ReadError> for AccessError {
    fn from(error: ReadError) -> Self {
        Self::Node(error.into())
    }
}

/// What the records demand of a location.
#[derive(Debug, PartialEq)]
enum Requirement {
    /// The journal is off, so each node may have a directory of its own.
    Nothing,
    Identity(JournalRepository),
    /// An operator has asked the leader to adopt its location, whatever it holds.
    Adoption,
    /// The journal began under a version without identities. A location with this backup is adopted.
    Backup(VerifiedBackup),
    /// The journal is new. A location is adopted, unless earlier backups have vanished from it.
    FirstUse {
        had_backups: bool,
    },
}

impl<'a> RepositoryAccess<'a> {
    pub(crate) fn new(hosted: &'a HostedDomain, location: &'a Location) -> Self {
        Self { hosted, location, unrecorded_id: None, bucket: Mutex::default() }
    }

    /// The location as the records name it. A directory has the name of its node.
    pub(super) fn label(&self) -> String {
        match self.location {
            Location::Folder(path) => format!("{}:{}", self.hosted.name, path.display()),
            bucket @ Location::S3 { .. } => bucket.to_string(),
        }
    }

    /// Makes the next call load the trusted certificates again, which may be the cause of a failure.
    pub(super) fn close(&self) {
        self.bucket.lock().take();
    }

    /// Opens the repository for writing, and adopts it if the records allow that.
    pub(super) async fn open(&mut self) -> Result<Repository, AccessError> {
        loop {
            let (requirement, guards) = self.read_requirement()?;
            if requirement == Requirement::Adoption && !is_open_leader(self.hosted) {
                return Err(AccessError::AwaitsAdoption);
            }
            let repository = self.connect(&requirement).await?;
            self.check(&repository, &requirement).await?;
            if requirement.is_settled() {
                self.unrecorded_id = None;
                return Ok(repository);
            }
            // If the records have changed, another loop or node was faster.
            if let Err(error) = self.adopt(&repository, guards.clone()).await
                && self.read_requirement()?.1 == guards
            {
                return Err(error);
            }
            self.unrecorded_id = None;
        }
    }

    /// Like [`Self::open`], but adopts nothing. A location with the recorded backup counts already,
    /// because a leader of 0.4 never adopts one.
    pub(crate) async fn open_adopted(&self) -> Result<Repository, AccessError> {
        let (requirement, _) = self.read_requirement()?;
        let repository = self.connect(&requirement).await?;
        match requirement {
            Requirement::Backup(_) => self.check(&repository, &requirement).await?,
            _ => self.confirm(&repository).await?,
        }
        Ok(repository)
    }

    /// Checks an open repository against the present records.
    pub(super) async fn confirm(&self, repository: &Repository) -> Result<(), AccessError> {
        let (requirement, _) = self.read_requirement()?;
        self.check(repository, &requirement).await?;
        requirement.is_settled().then_some(()).ok_or(AccessError::AwaitsAdoption)
    }

    /// The repository for the record of the sweeps. It gets an identity if it has none, also without
    /// the key journal, so that an emptied mount point counts as another repository.
    pub(crate) async fn describe(
        &self,
        repository: &Repository,
        schedule: &BackupSchedule,
    ) -> Result<ScheduledRepository, AccessError> {
        let state = ErasureState::read(&self.hosted.replica.view())?;
        let noted =
            state.sweeps.member(self.hosted.raft_id().0).and_then(|it| it.repository.clone());
        let id = match noted {
            Some(noted) if repository.has_identity(&noted.id).await? => noted.id,
            // Backups need no right to list. A needless id only makes an entry list more.
            _ => match repository.find_identity().await {
                Ok(Some(id)) => id,
                Ok(None) | Err(_) => repository.add_identity().await?,
            },
        };
        Ok(ScheduledRepository {
            id,
            location_sha256: sha256(&[self.location.to_string().as_bytes()]).to_vec(),
            retention_ms: schedule.retention_ms(state.voters.len()),
            keeps_versions: repository.keeps_versions(),
        })
    }

    /// Gets a repository into the record of the sweeps before the key journal writes to it. Commits
    /// nothing if a backup has done that. Returns false below the feature level of erasure.
    pub(super) async fn note(
        &self,
        repository: &Repository,
        schedule: &BackupSchedule,
    ) -> Result<bool, AccessError> {
        if !Feature::Erasure.is_in(self.hosted.feature_level()) {
            return Ok(false);
        }
        let described = self.describe(repository, schedule).await?;
        let raft_id = self.hosted.raft_id().0;
        let noted = commit_sweeps(self.hosted, |state, now_ms| {
            if state.sweeps.knows_repository(raft_id, &described) {
                return None;
            }
            state.sweeps.note_repository(raft_id, Some(described.clone()), now_ms);
            Some(describe_preparation(&described.id, self.label()))
        });
        noted.await?;
        Ok(true)
    }

    fn read_requirement(&self) -> Result<(Requirement, Guards), ReadError> {
        let now_ms = self.hosted.best_time_ms();
        let view = self.hosted.replica.view();
        let ids = [public::JOURNAL_REPOSITORY.id, public::JOURNAL_SETTINGS.id];
        let guards = Guards::from(ids.map(|id| (id, view.guard(&id))));
        Ok((Requirement::read(&view, &self.label(), now_ms)?, guards))
    }

    /// Creates a missing directory only if an empty one would do.
    async fn connect(&self, requirement: &Requirement) -> Result<Repository, AccessError> {
        if let Some(bucket) = self.bucket.lock().clone() {
            return Ok(bucket);
        }
        let repository = match self.refusal(requirement) {
            Some(refusal) => Repository::connect(self.location).await?.ok_or(refusal)?,
            None => Repository::connect_or_create(self.location).await?,
        };
        if let Location::S3 { .. } = self.location {
            *self.bucket.lock() = Some(repository.clone());
        }
        Ok(repository)
    }

    async fn check(
        &self,
        repository: &Repository,
        requirement: &Requirement,
    ) -> Result<(), AccessError> {
        let checked = self.compare(repository, requirement).await;
        if let Err(AccessError::Repository(_)) = checked {
            self.close();
        }
        checked
    }

    async fn compare(
        &self,
        repository: &Repository,
        requirement: &Requirement,
    ) -> Result<(), AccessError> {
        let Some(refusal) = self.refusal(requirement) else { return Ok(()) };
        let is_met = match requirement {
            Requirement::Nothing | Requirement::Adoption => true,
            Requirement::Identity(adopted) => repository.has_identity(&adopted.id).await?,
            Requirement::Backup(recorded) => {
                // The retention of a later backup may have deleted the recorded one.
                let is_later = |log_index| log_index > recorded.log_index;
                repository.ids().await?.contains(&recorded.id)
                    || repository.newest_backup(self.hosted.known_id(), is_later).await?.is_some()
            }
            Requirement::FirstUse { .. } => !repository.ids().await?.is_empty(),
        };
        is_met.then_some(()).ok_or(refusal)
    }

    /// The error for a location that misses `requirement`. `None` if any location meets it.
    fn refusal(&self, requirement: &Requirement) -> Option<AccessError> {
        let lacks = match requirement {
            Requirement::Nothing
            | Requirement::Adoption
            | Requirement::FirstUse { had_backups: false } => return None,
            Requirement::Identity(JournalRepository { id, location, .. }) => {
                format!("{}, which was written to {location}", identity_object(id))
            }
            Requirement::Backup(VerifiedBackup { id, location, .. }) => {
                format!("the backup {id}, which was written to {location}")
            }
            Requirement::FirstUse { had_backups: true } => "the earlier backups".to_owned(),
        };
        Some(AccessError::WrongLocation { location: self.location.to_string(), lacks })
    }

    async fn adopt(&mut self, repository: &Repository, guards: Guards) -> Result<(), AccessError> {
        let id = match self.unrecorded_id.clone() {
            Some(id) if repository.has_identity(&id).await? => id,
            _ => repository.add_identity().await.inspect_err(|_| self.close())?,
        };
        self.unrecorded_id = Some(id.clone());
        let location = self.label();
        let event = describe_preparation(&id, location.clone());
        let repository = Some(JournalRepository { id, location, adopt_until_ms: 0 });
        let record = Backups { repository, ..Backups::default() };
        let writes = [Write::put(public::JOURNAL_REPOSITORY.id, record.encode_to_vec())];
        let revision = commit_event_without_retry(self.hosted, &event, &writes, guards).await?;
        info!(location = %self.location, "adopted the repository of the key journal");
        wait_applied(self.hosted, revision.log_index.0, Instant::now() + COMMIT_TIMEOUT).await?;
        Ok(())
    }
}

impl Requirement {
    /// For the location that the records would name `label`.
    fn read(view: &impl View, label: &str, now_ms: u64) -> Result<Self, ReadError> {
        if read_settings(view)?.mode == JournalMode::Off {
            return Ok(Self::Nothing);
        }
        let adopted = public::JOURNAL_REPOSITORY.read(view)?.unwrap_or_default();
        if now_ms < adopted.adopt_until_ms {
            return Ok(Self::Adoption);
        }
        if !adopted.id.is_empty() {
            return Ok(Self::Identity(adopted));
        }
        let backups = public::VERIFIED_BACKUPS.read(view)?.unwrap_or_default().backups;
        // On a shared mount, one node makes nearly all backups.
        let had_backups =
            backups.iter().any(|it| without_node(&it.location) == without_node(label));
        let newest = backups.into_iter().rfind(|backup| backup.journal.is_some());
        Ok(newest.map_or(Self::FirstUse { had_backups }, Self::Backup))
    }

    /// Whether a location that meets the requirement needs no adoption.
    fn is_settled(&self) -> bool {
        matches!(self, Self::Nothing | Self::Identity(_))
    }
}

/// The audit entry that introduces a repository.
fn describe_preparation(id: &[u8], location: String) -> SystemEvent {
    let parameters =
        vec![Step::Prepare.to_parameter(), ("repository", hex::encode(id)), ("location", location)];
    SystemEvent { action: AuditAction::CreateBackup.name(), parameters, ..SystemEvent::default() }
}

/// The path in the label of a directory. Labels of buckets stay distinct.
fn without_node(label: &str) -> Option<&str> {
    label.split_once(':').map(|(_, path)| path)
}

#[cfg(test)]
mod tests {
    use conclave_proto::record::{JournalBase, JournalSettings};
    use conclave_store::MemoryStore;

    use super::*;

    #[test]
    fn only_a_first_use_or_a_recent_request_lets_an_empty_location_count() {
        let mut store = MemoryStore::new([1; 16]);
        let mut after = |id, record: Backups| {
            store.write(vec![Write::put(id, record.encode_to_vec())]);
            Requirement::read(&store, "n1:/backups", 100).unwrap()
        };
        for (mode, expected) in [
            (JournalMode::Off, Requirement::Nothing),
            (JournalMode::Follow, Requirement::FirstUse { had_backups: false }),
        ] {
            let journal = Some(JournalSettings { mode: mode.to_proto().into(), starts: 1 });
            let record = Backups { journal, ..Backups::default() };
            assert_eq!(after(public::JOURNAL_SETTINGS.id, record), expected);
        }

        let own = VerifiedBackup { location: "n1:/backups".to_owned(), ..Default::default() };
        let base = VerifiedBackup { journal: Some(JournalBase::default()), ..Default::default() };
        let at = |location: &str| VerifiedBackup { location: location.to_owned(), ..own.clone() };
        for (backups, expected) in [
            (vec![own.clone()], Requirement::FirstUse { had_backups: true }),
            (vec![at("n2:/backups")], Requirement::FirstUse { had_backups: true }),
            (vec![at("n1:/old"), at("/backups")], Requirement::FirstUse { had_backups: false }),
            (vec![base.clone(), own], Requirement::Backup(base)),
        ] {
            let record = Backups { backups, ..Backups::default() };
            assert_eq!(after(public::VERIFIED_BACKUPS.id, record), expected);
        }

        let until = |adopt_until_ms| JournalRepository {
            id: vec![7],
            adopt_until_ms,
            ..Default::default()
        };
        for (repository, expected) in
            [(until(101), Requirement::Adoption), (until(100), Requirement::Identity(until(100)))]
        {
            let record = Backups { repository: Some(repository), ..Backups::default() };
            assert_eq!(after(public::JOURNAL_REPOSITORY.id, record), expected);
        }
    }

    #[test]
    fn a_malformed_record_lets_no_location_count() {
        let mode = JournalMode::Require.to_proto().into();
        let journal = Some(JournalSettings { mode, starts: 1 });
        let settings = Backups { journal, ..Backups::default() }.encode_to_vec();
        for record in [
            public::JOURNAL_SETTINGS.id,
            public::JOURNAL_REPOSITORY.id,
            public::VERIFIED_BACKUPS.id,
        ] {
            let mut store = MemoryStore::new([1; 16]);
            store.write(vec![Write::put(public::JOURNAL_SETTINGS.id, settings.clone())]);
            store.write(vec![Write::put(record, vec![0xff])]);
            assert_eq!(Requirement::read(&store, "n1:/backups", 0).unwrap_err().record(), record);
        }
    }
}
