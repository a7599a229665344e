//! Reads the key journal offline, for the plan of a recovery, a restore, a promotion or an import.

use conclave_backup::Repository;
use conclave_history::{
    ImportPlan, JournalOptions, PlanError, Query, RepositoryFiles, Revival, Selection, Source,
    find_kept_end, plan_import, plan_restore,
};
use zeroize::Zeroizing;

use crate::data_dir::files::FORMAT;
use crate::recovery::error::RecoverError;
use crate::recovery::key_stores::list_needed_stores;
use crate::recovery::locations::{Repositories, read_snapshot};
use crate::recovery::saved_keys::SavedKeys;
use crate::recovery::source::{LockedSource, OpenedSource, RecoveryInput};

/// Finds the changes and the keys in `repositories` that the source lacks. A faulty object is named in
/// the summary.
///
/// # Errors
/// If the source is unusable, or the shares do not open it.
pub async fn read_saved_keys(
    from: &RecoveryInput,
    repositories: &[&Repository],
    operator_shares: &[Zeroizing<String>],
    options: &JournalOptions,
) -> Result<SavedKeys, RecoverError> {
    let opened = open(from, operator_shares).await?;
    collect_saved_keys(&opened, repositories, operator_shares, options).await
}

/// Plans an import from `repository` into `live`, a new snapshot of a running domain. With a
/// `selection`, it is a revival.
///
/// # Errors
/// See [`read_saved_keys`].
pub async fn read_keys_to_import(
    live: &RecoveryInput,
    repository: &Repository,
    shares: &[Zeroizing<String>],
    selection: Option<&Selection>,
) -> Result<ImportPlan, RecoverError> {
    let opened = open(live, shares).await?.with_keys(u64::MAX, shares).await?;
    let live = opened.as_source();
    let repositories = Repositories(&[repository]);
    let query = match selection {
        Some(_) => Query::for_revival(live),
        None => Query::for_import(live)?,
    };
    let mut found = repositories.read(&query).await;
    found.unread_location = repositories.find_unread_location(live.records).await?;
    let mut plan = match selection {
        Some(selection) => plan_revival(live, &found, repository, shares, selection).await?,
        None => repositories.plan(&mut found, |found| plan_import(live, found, shares)).await?,
    };
    repositories.note_hidden(&found, &mut plan.summary);
    Ok(plan)
}

async fn plan_revival(
    live: Source<'_>,
    found: &RepositoryFiles,
    repository: &Repository,
    shares: &[Zeroizing<String>],
    selection: &Selection,
) -> Result<ImportPlan, RecoverError> {
    let keyring = live.keyring()?;
    let mut revival = Revival::new(live, &keyring, found, shares, selection)?;
    while let Some(backup) = revival.next_backup() {
        let records = read_snapshot(repository, backup.manifest(), true).await;
        revival.add_backup(backup, records.as_ref().map_err(ToString::to_string));
    }
    Ok(revival.finish()?)
}

pub(super) async fn collect_saved_keys(
    opened: &OpenedSource,
    repositories: &[&Repository],
    shares: &[Zeroizing<String>],
    options: &JournalOptions,
) -> Result<SavedKeys, RecoverError> {
    let source = opened.as_source();
    let repositories = Repositories(repositories);
    let mut found = repositories.read(&Query::for_restore(source)?).await;
    if opened.summary.terms.has_journal() && found.journal.objects.is_empty() {
        found.unread_location = repositories.find_unread_location(source.records).await?;
    }
    let kept = match find_kept_end(source, &found, options)? {
        Some(end) => Some(opened.with_keys(end, shares).await?),
        None => None,
    };
    let kept_source = kept.as_ref().map(OpenedSource::as_source);
    let plan =
        repositories.plan(&mut found, |it| plan_restore(source, kept_source, it, shares, options));
    let mut plan = plan.await?;
    repositories.note_hidden(&found, &mut plan.summary);
    if let Some(staged) = &mut plan.staged {
        staged.format = FORMAT;
    }
    let mut replayed = None;
    if let Some(OpenedSource { mut contents, .. }) = kept {
        for change in &plan.changes {
            contents.replay(change).map_err(PlanError::from)?;
        }
        replayed = Some(opened.with_contents(contents, shares)?);
    }
    let key_stores = list_needed_stores(replayed.as_ref().unwrap_or(opened));
    Ok(SavedKeys { source: opened.summary.clone(), replayed, plan, key_stores })
}

async fn open(
    from: &RecoveryInput,
    shares: &[Zeroizing<String>],
) -> Result<OpenedSource, RecoverError> {
    let locked = LockedSource::open(from)?;
    let contents = locked.read(false).await?;
    locked.authenticate(contents, shares)
}
