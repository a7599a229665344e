//! The leader's loop that saves changes. Each round has these steps:
//!
//! 1. Read the unsaved changes and the markers from one view of the records.
//! 2. Check the repository's identity, and make sure of a *base*: a backup there that the changes
//!    continue without a gap. Without a base, ask the backup job for one, and wait.
//! 3. Write signed objects, read them back, and check that the base is still there.
//! 4. Confirm the last object, and delete the markers that have not changed since step 1.
//!
//! A leader that stops after step 3 leaves unconfirmed objects. Its successor saves the same changes
//! again, and a restore reads both copies.

use std::time::{Duration, Instant};

use conclave_api::error::{RequestError, unavailable};
use conclave_backup::{BackupError, Manifest, Repository};
use conclave_history::{Batch, JournalTerms, LeaderState};
use conclave_kms::journal::JournalMode;
use conclave_proto::record::ConfirmedObject;
use conclave_store::{Kind, RecordId, View};
use tokio::time::{sleep, timeout};
use tracing::{error, info};

use super::{CONCURRENT_TXNS, commit_together};
use crate::backup::access::{AccessError, RepositoryAccess};
use crate::execute::commit::{COMMIT_TIMEOUT, wait_applied};
use crate::findings::FindingKind;
use crate::hosted::HostedDomain;
use crate::links::leader::is_open_leader;
use crate::node::domain_host::DomainHost;
use crate::unsaved_changes::SaveProgress;

/// The time between two rounds without work.
const IDLE_INTERVAL: Duration = Duration::from_millis(250);
/// The shortest time between two looks for work, however busy the log is.
const INTERVAL_MIN: Duration = Duration::from_millis(10);
/// In the mode `follow` nobody waits, so changes gather for this long and share an object.
const GATHER_TIME: Duration = Duration::from_millis(250);
/// The pause after a failure doubles between these bounds.
const RETRY_AFTER_MIN: Duration = Duration::from_millis(250);
const RETRY_AFTER_MAX: Duration = Duration::from_secs(2);
/// How often the leader looks for a base while it has none.
const BASE_POLL_INTERVAL: Duration = Duration::from_millis(500);
/// How often the leader looks for a newer base. Without new keys, this shows a failed repository.
const BASE_AGE_MAX: Duration = Duration::from_secs(30);
/// A longer round, or a longer wait of keys for a backup, is a finding.
const DELAY_MAX: Duration = Duration::from_secs(5);

const JOB: &str = "key journal";

pub(crate) async fn run_key_journal(host: DomainHost) {
    let DomainHost { node, hosted } = &host;
    let mut saver = Saver::new(&host);
    let mut retry_after = RETRY_AFTER_MIN;
    let mut failing_since = None::<Instant>;
    loop {
        let round = saver.run_watched_round().await;
        let is_first_failure = round.is_err() && failing_since.is_none();
        failing_since = round.is_err().then(|| failing_since.unwrap_or_else(Instant::now));
        let is_late = failing_since.is_some_and(|since| since.elapsed() >= DELAY_MAX);
        let failure = round.as_ref().err();
        let cause = failure.and_then(|error| saver.describe(error, is_late && has_work(hosted)));
        node.findings.set(FindingKind::JournalFailing, "", cause);
        let of_node = failure.filter(|error| matches!(error, SaveError::Node(_)));
        node.findings.set(FindingKind::JobFailing, JOB, of_node.map(ToString::to_string));
        match round {
            Ok(NextRound::AtOnce) => tokio::task::yield_now().await,
            Ok(NextRound::After(pause)) => sleep(pause).await,
            Ok(NextRound::AtChange) => _ = timeout(IDLE_INTERVAL, wait_for_work(hosted)).await,
            Err(SaveError::NoBase) => {
                if is_first_failure {
                    info!("the key journal waits for a backup that it can extend");
                }
                sleep(BASE_POLL_INTERVAL).await;
            }
            Err(error) => {
                saver.log_failure(&error);
                sleep(retry_after).await;
                retry_after = (retry_after * 2).min(RETRY_AFTER_MAX);
                continue;
            }
        }
        retry_after = RETRY_AFTER_MIN;
        saver.has_logged_failure = false;
    }
}

enum NextRound {
    AtOnce,
    After(Duration),
    AtChange,
}

#[derive(Debug, thiserror::Error)]
enum SaveError {
    #[error("the leader has no section [backup] in its configuration")]
    NoRepository,
    #[error("the leader waits for a new backup, which the key journal can continue")]
    NoBase,
    #[error("{0}")]
    WrongLocation(String),
    #[error(transparent)]
    Repository(#[from] BackupError),
    #[error(transparent)]
    Node(#[from] RequestError),
}

impl From<AccessError> for SaveError {
    fn from(error: AccessError) -> Self {
        match error {
            AccessError::WrongLocation { .. } => Self::WrongLocation(error.to_string()),
            AccessError::AwaitsAdoption => Self::NoBase,
            AccessError::Repository(error) => Self::Repository(error),
            AccessError::Node(error) => Self::Node(error),
        }
    }
}

/// The state that one round leaves to the next.
struct Saver<'a> {
    host: &'a DomainHost,
    /// `None` without `[backup]`.
    access: Option<RepositoryAccess<'a>>,
    base: Option<Base>,
    /// The next round goes on after this marker, so that no key starves.
    after: Option<RecordId>,
    has_logged_failure: bool,
    /// Whether the record of the sweeps knows the repository.
    is_noted: bool,
}

struct Base {
    manifest: Manifest,
    found_at: Instant,
}

impl<'a> Saver<'a> {
    fn new(host: &'a DomainHost) -> Self {
        let schedule = host.node.config.backup.as_ref();
        let access = schedule.map(|schedule| RepositoryAccess::new(&host.hosted, &schedule.to));
        Self { host, access, base: None, after: None, has_logged_failure: false, is_noted: false }
    }

    /// Runs a round. A silent store fails only after a long timeout, so the finding comes earlier.
    async fn run_watched_round(&mut self) -> Result<NextRound, SaveError> {
        let host = self.host;
        let location = self.location();
        let mut round = Box::pin(async move {
            loop {
                if let Some(next) = self.try_round().await? {
                    return Ok::<_, SaveError>(next);
                }
            }
        });
        if let Ok(ended) = timeout(DELAY_MAX, &mut round).await {
            return ended;
        }
        let cause =
            format!("the backup repository {location} or the quorum is slow, or does not answer");
        host.node.findings.raise(FindingKind::JournalFailing, "", cause);
        round.await
    }

    /// Returns `None` if the base has changed, and the round must begin again.
    async fn try_round(&mut self) -> Result<Option<NextRound>, SaveError> {
        let hosted = &self.host.hosted;
        let _writing = hosted.repository_writes.begin();
        forget_saved_changes(hosted)?;
        let after = self.after.take();
        let Some(batch) = read_batch(hosted, after.as_ref())? else {
            self.access.iter().for_each(RepositoryAccess::close);
            self.base = None;
            hosted.journal.set_wants_backup(false);
            return Ok(Some(NextRound::After(IDLE_INTERVAL)));
        };
        let access = self.access.as_mut().ok_or(SaveError::NoRepository)?;
        let base = self.base.take().filter(|base| {
            batch.continues(&base.manifest) && base.found_at.elapsed() < BASE_AGE_MAX
        });
        if base.is_some() && batch.is_empty() {
            self.base = base;
            hosted.journal.set_wants_backup(!batch.is_base_recorded);
            return Ok(Some(after.map_or(NextRound::AtChange, |_| NextRound::AtOnce)));
        }
        let opened = access.open().await;
        let repository = opened.inspect_err(|_| hosted.journal.set_wants_backup(false))?;
        let saved = self.save(&repository, base, batch).await;
        if let Err(SaveError::Repository(_)) = saved {
            hosted.journal.set_wants_backup(false);
            self.access.iter().for_each(RepositoryAccess::close);
        }
        saved
    }

    /// Sets `self.base` only once the base has proved usable, so a failure leads to a new search.
    async fn save(
        &mut self,
        repository: &Repository,
        base: Option<Base>,
        batch: Batch,
    ) -> Result<Option<NextRound>, SaveError> {
        let hosted = &self.host.hosted;
        let Some(base) = base else {
            self.base = find_base(hosted, repository, &batch).await?;
            hosted.journal.set_wants_backup(self.base.is_none() || !batch.is_base_recorded);
            // The base may be newer than the batch, so the keys are read again.
            return self.base.as_ref().map(|_| None).ok_or(SaveError::NoBase);
        };
        if !self.is_noted
            && let Some((access, schedule)) =
                self.access.as_ref().zip(self.host.node.config.backup.as_ref())
        {
            self.is_noted = access.note(repository, schedule).await?;
        }
        let mut objects = batch.plan_objects(&base.manifest);
        let sign = |content: &_| {
            let signed = hosted.with_keyring(|keyring| batch.sign(content, keyring?));
            signed.ok_or_else(|| unavailable("this node lacks the newest keys"))
        };
        while let Some(object) = objects.sign_next(sign)? {
            repository.add_journal_object(&object).await?;
        }
        let confirmed = objects.into_confirmation();
        if confirmed != batch.previous && !repository.has_backup(&base.manifest).await? {
            return Ok(None);
        }
        self.base = Some(base);
        hosted.journal.set_wants_backup(!batch.is_base_recorded);
        self.confirm(&batch, &confirmed).await?;
        self.after = batch.unsaved.next;
        Ok(Some(match (self.after, batch.terms.mode) {
            (None, JournalMode::Follow) => NextRound::After(GATHER_TIME),
            _ => NextRound::AtOnce,
        }))
    }

    async fn confirm(&self, batch: &Batch, object: &ConfirmedObject) -> Result<(), RequestError> {
        let requests = batch.unsaved.save_requests(object, &batch.previous);
        // The first txn also notes the object, and would conflict with the others.
        let (first, others) = requests.split_at(requests.len().min(1));
        let mut groups = vec![first];
        groups.extend(others.chunks(CONCURRENT_TXNS));
        for group in groups {
            let mut log_index = 0;
            for committed in commit_together(self.host, group).await? {
                log_index = log_index.max(committed.revision.log_index.0);
                committed.reply?;
            }
            wait_applied(&self.host.hosted, log_index, Instant::now() + COMMIT_TIMEOUT).await?;
        }
        Ok(())
    }

    /// The detail of the finding. A store may quote the signed request in its error, so only the
    /// log has that reason.
    fn describe(&self, error: &SaveError, has_late_keys: bool) -> Option<String> {
        match error {
            SaveError::NoRepository | SaveError::WrongLocation(_) => Some(error.to_string()),
            SaveError::NoBase => has_late_keys.then(|| error.to_string()),
            SaveError::Repository(_) => Some(format!(
                "the backup repository {} fails; the node's log has the reason",
                self.location()
            )),
            SaveError::Node(_) => None,
        }
    }

    fn location(&self) -> String {
        self.access.as_ref().map(|access| access.location.to_string()).unwrap_or_default()
    }

    /// Logs only the first of consecutive failures.
    fn log_failure(&mut self, error: &SaveError) {
        if !std::mem::replace(&mut self.has_logged_failure, true) {
            error!(reason = error.to_string(), "the key journal cannot save keys, trying again");
        }
    }
}

/// Frees the changes that no leader will need.
fn forget_saved_changes(hosted: &HostedDomain) -> Result<(), RequestError> {
    let view = hosted.replica.view();
    if view.changes().since(0).next().is_none() {
        return Ok(());
    }
    let saved_index = match JournalTerms::read(&view)? {
        Some(terms) => terms.read_chain(&view)?.map_or(0, |chain| chain.log_index),
        None => view.applied().0,
    };
    view.changes().forget(saved_index);
    Ok(())
}

/// `None` unless the journal is on, and this node is the open leader.
fn read_batch(
    hosted: &HostedDomain,
    after: Option<&RecordId>,
) -> Result<Option<Batch>, RequestError> {
    if !is_open_leader(hosted) {
        return Ok(None);
    }
    let now_ms = hosted.best_time_ms();
    let view = hosted.replica.view();
    // The buffer has a lock of its own.
    let buffer = view.changes();
    let complete_after = buffer.complete_after();
    let changes = buffer.since(0).cloned().collect();
    drop(buffer);
    let leader = LeaderState { view: &view, state: view.state(), complete_after, changes, now_ms };
    Batch::read(leader, after)
        .map_err(|error| unavailable(format!("cannot read the records: {error}")))
}

/// The newest backup of this history, if the journal can extend it.
async fn find_base(
    hosted: &HostedDomain,
    repository: &Repository,
    batch: &Batch,
) -> Result<Option<Base>, BackupError> {
    let is_own = |log_index| hosted.is_in_own_history(log_index);
    let newest = repository.newest_backup(hosted.known_id(), is_own).await?;
    if let Some(outdated) =
        newest.as_ref().filter(|it| batch.terms.accepts(it) && !batch.continues(it))
    {
        hosted.journal.note_damage(outdated.log_index);
    }
    let manifest = newest.filter(|manifest| batch.continues(manifest));
    Ok(manifest.map(|manifest| Base { manifest, found_at: Instant::now() }))
}

/// Whether a marker or a change waits. An unreadable record counts, so that a round reports it.
fn has_work(hosted: &HostedDomain) -> bool {
    let view = hosted.replica.view();
    !view.list(Kind::Unsaved, None, 1).is_empty()
        || !SaveProgress::read(&view).is_ok_and(|it| it.is_none_or(|it| it.has_saved(u64::MAX)))
}

async fn wait_for_work(hosted: &HostedDomain) {
    let mut applied = hosted.replica.applied_watch();
    let last_change = hosted.replica.view().state().last_change();
    let had_work = has_work(hosted);
    // Reads no record, because it runs all the time under a load of Encrypts.
    let has_changed = || {
        let view = hosted.replica.view();
        view.state().last_change() != last_change || !view.list(Kind::Unsaved, None, 1).is_empty()
    };
    loop {
        sleep(INTERVAL_MIN).await;
        if had_work || has_changed() || applied.changed().await.is_err() {
            return;
        }
    }
}
