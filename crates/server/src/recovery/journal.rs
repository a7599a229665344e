//! Reads the key journal for a recovery, a restore, a promotion or an import of keys, offline.
//!
//! 1. Read the objects that the source neither covers nor has rejected. Only the source's identity key
//!    and its successors count, so a node that was stolen before the last new operator shares forges nothing.
//! 2. Replay the changes that continue the source (`replay`).
//! 3. Reject what is later than the operators' time limit.
//! 4. Take the keys out of the rest (`salvage`), and work out what they add (`preview`).
//!
//! An import takes only the last step, with the rejected objects too.

use std::collections::BTreeSet;

use conclave_backup::{JournalCoverage, JournalObject, Repository, read_restores};
use conclave_kms::journal::read_settings;
use conclave_pki::RegionName;
use conclave_proto::Feature;
use conclave_proto::record::StagedKeys;
use conclave_proto::seal::RejectedRange;
use conclave_seal::{DomainId, Keyring};
use conclave_store::SavedChange;
use zeroize::Zeroizing;

use crate::recovery::error::RecoverError;
use crate::recovery::locations::Repositories;
use crate::recovery::preview::Preview;
use crate::recovery::replay::{Replay, find_replaced_entry};
use crate::recovery::saved_keys::{JournalSummary, ReplaySummary, SavedEntries, SavedKeys};
use crate::recovery::source::{LockedSource, OpenedSource, RecoveryInput, roster};
use crate::recovery::time_limit::TimeLimit;
use crate::recovery::unreplayed::Unreplayed;
use crate::recovery::waiting_keys::{find_saved_markers, read_unconfirmed};

/// The operators' choices that affect what comes from the journal.
#[derive(Clone, Debug, Default)]
pub struct JournalOptions {
    /// Changes and keys from after this cluster time are rejected.
    pub until_ms: Option<u64>,
    /// Whether the time limit brings a client hold.
    pub holds_clients: bool,
    /// The region that the recovery adds. A residency rule may then keep a key out.
    pub add_region: Option<RegionName>,
    /// Why the configured location is not among the repositories.
    pub unread_reason: Option<String>,
    /// The configured location, if it has no backup of the domain.
    pub empty_location: Option<String>,
}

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

/// Finds the keys of other histories that `live`, a new snapshot of a running domain, lacks. The result
/// is under that domain's key. Objects from before its present shares need the earlier shares too.
///
/// # Errors
/// See [`read_saved_keys`].
pub async fn read_keys_to_import(
    live: &RecoveryInput,
    repository: &Repository,
    shares: &[Zeroizing<String>],
) -> Result<(StagedKeys, JournalSummary), RecoverError> {
    let opened = open(live, shares).await?.with_keys(u64::MAX, shares).await?;
    let known = JournalCoverage::read(&opened.contents.keys, opened.summary.last_index)?;
    let own_ms = roster(&opened.contents)?.last_recovery().time_ms;
    let signer = DomainId(opened.summary.domain_id);
    let mut repositories = Repositories { all: &[repository], signer, failure: None };
    let mut rest = Unreplayed::read(&mut repositories, &known).await;
    rest.journal.objects.retain(|object| object.recovery_ms != own_ms);
    rest.select_backups(|history, backup| history != own_ms && !known.covers(backup.log_index));
    let unread_location = repositories.find_unread_location(&opened.contents.keys).await?;
    let mut summary = JournalSummary {
        listing_error: repositories.failure,
        unread_location,
        ..Default::default()
    };
    let preview =
        Preview { opened: &opened, keyring: &opened.keyring()?, add_region: None, only_adds: true };
    let staged = rest.salvage(&preview, shares, &mut summary).await?;
    Ok((staged, summary))
}

async fn open(
    from: &RecoveryInput,
    shares: &[Zeroizing<String>],
) -> Result<OpenedSource, RecoverError> {
    let locked = LockedSource::open(from)?;
    let contents = locked.read(false).await?;
    locked.authenticate(contents, shares)
}

pub(super) async fn collect_saved_keys(
    opened: &OpenedSource,
    all: &[&Repository],
    shares: &[Zeroizing<String>],
    options: &JournalOptions,
) -> Result<SavedKeys, RecoverError> {
    let OpenedSource { contents, summary: source, .. } = opened;
    let signer = opened.keyring()?.identity_key().keys().domain();
    let mut repositories = Repositories { all, signer, failure: options.unread_reason.clone() };
    let covered = JournalCoverage::read(&contents.keys, source.committed_index)?;
    let rejected = read_restores(&contents.keys)?.rejected;
    let has_rejected = rejected.iter().any(|range| !covered.covers(range.last));
    let known = JournalCoverage::from([covered.into_ranges(), rejected].concat());
    let mut rest = Unreplayed::read(&mut repositories, &known).await;
    rest.journal.objects.extend(read_unconfirmed(opened, &mut repositories).await?);
    let mut summary = JournalSummary {
        mode: source.terms.journal_mode,
        holds_clients: options.holds_clients
            && Feature::ClientHolds.is_in(source.terms.feature_level),
        has_rejected,
        late_source_ms: options
            .until_ms
            .is_some_and(|it| it < source.time_ms)
            .then_some(source.time_ms),
        ..Default::default()
    };
    if source.terms.has_journal() && rest.journal.objects.is_empty() {
        summary.unread_location = repositories.find_unread_location(&contents.keys).await?;
    }
    summary.listing_error = repositories.failure;
    let history = roster(contents)?.last_recovery();
    let later = rest.newest_backup().filter(|backup| backup.recovery_ms > history.time_ms);
    summary.later_history = later.map(ToString::to_string);
    if !source.terms.has_journal() && rest.journal.objects.is_empty() {
        summary.problems = rest.journal.problems;
        return Ok(SavedKeys {
            source: source.clone(),
            replayed: None,
            staged: None,
            rejected: Vec::new(),
            summary,
        });
    }
    summary.locations = all.iter().map(|it| it.location().to_string()).collect();
    summary.empty_location.clone_from(&options.empty_location);

    // What a later history has rejected stays out, unless the operators choose a time again.
    let rejected_later = match later.filter(|_| options.until_ms.is_none()) {
        Some(backup) => backup.read_rejected().await.unwrap_or_else(|error| {
            summary.listing_error = Some(error.to_string());
            Vec::new()
        }),
        None => Vec::new(),
    };
    summary.has_rejected |= !rejected_later.is_empty();
    let barred = JournalCoverage::from(rejected_later.clone());
    let is_own =
        |object: &&JournalObject| object.recovery_ms == history.time_ms && object.span.is_some();
    let own: Vec<_> = rest.journal.objects.iter().filter(is_own).collect();
    let until_ms = options.until_ms.unwrap_or(u64::MAX);
    let replaced = find_replaced_entry(opened, &own).filter(|_| until_ms > source.time_ms);
    let kept = opened.with_keys(replaced.unwrap_or(u64::MAX), shares).await?;
    let replay = Replay::run(&kept, &own, shares, until_ms, &barred)?;
    let is_continuous = Feature::ContinuousBackup.is_in(source.terms.feature_level);
    let saved_markers =
        if is_continuous { find_saved_markers(&replay.opened, &own)? } else { BTreeSet::new() };
    // A disk may have further entries that nobody has committed.
    let saved_index = own.iter().map(|object| object.name.log_index).max().unwrap_or(0);
    let log_index = replay.chain.end_index.min(saved_index).max(source.committed_index);

    let reached = history.log_index..=replay.chain.end_index;
    let is_open =
        |index| !reached.contains(&index) && !known.covers(index) && !barred.covers(index);
    rest.retain_changes(|change| is_open(change.log_index()));
    rest.select_backups(|recovery_ms, backup| {
        recovery_ms == history.time_ms
            && backup.last_change_index > *reached.end()
            && is_open(backup.log_index)
    });
    rest.drop_foreign(replay.chain.identity_at(u64::MAX));
    summary.left_out = decrypt_entries(rest.changes(), &replay.latest_keyring);
    if is_continuous {
        let gap = rest
            .describe_gap(history.time_ms, *reached.end())
            .filter(|_| !replay.has_reached_limit && replay.chain.end_ms < until_ms);
        let gap = replay.obstacle.clone().or(gap);
        summary.holds_clients |= gap.is_some() || summary.later_history.is_some();
        summary.replay = Some(ReplaySummary {
            log_index,
            time_ms: replay.chain.end_ms,
            changes: decrypt_entries(
                replay.chain.changes.iter().map(AsRef::as_ref),
                &replay.latest_keyring,
            ),
            replaced_entries: source.last_index - kept.summary.last_index,
            gap,
        });
    }
    let limit = TimeLimit { until_ms, source_ms: kept.summary.time_ms };
    let mut rejected = rest.reject_after(limit, &mut summary);
    rejected
        .extend(rejected_later.iter().map(|it| RejectedRange { first: it.first, last: it.last }));

    let settings = read_settings(&replay.opened.contents.keys)?;
    summary.mode = settings.mode;
    summary.was_interrupted = rest
        .journal
        .objects
        .iter()
        .any(|it| it.journal_starts > settings.starts && it.span.is_none());
    let keyring = &replay.opened.keyring()?;
    let add_region = options.add_region.as_ref();
    let preview = Preview { opened: &replay.opened, keyring, add_region, only_adds: is_continuous };
    let mut staged = rest.salvage(&preview, shares, &mut summary).await?;
    // The rest of an object that the time limit has cut must stay open to an import.
    for range in &mut staged.objects {
        if let Some(cut) = rejected.iter().find(|it| (range.first..=range.last).contains(&it.first))
        {
            range.last = cut.first.saturating_sub(1);
        }
    }
    staged.saved_markers = saved_markers.iter().map(|it| it.to_bytes().to_vec()).collect();
    replay.count_keys(&kept, &mut summary)?;
    summary.last_ms = summary.last_ms.max(replay.chain.changes.last().map(|it| it.time.0));
    let level = staged.feature_level.max(replay.opened.summary.terms.feature_level);
    summary.raised_level = Some(level).filter(|level| *level > source.terms.feature_level);
    let has_work = !staged.keys.is_empty()
        || is_continuous && !(staged.objects.is_empty() && saved_markers.is_empty());
    let staged = has_work.then_some(staged);
    Ok(SavedKeys {
        source: source.clone(),
        replayed: Some(replay.opened),
        staged,
        rejected,
        summary,
    })
}

fn decrypt_entries<'a>(
    changes: impl Iterator<Item = &'a SavedChange>,
    keyring: &Keyring,
) -> SavedEntries {
    changes
        .map(|it| (it.revision, keyring.decrypt_entry(&it.audit).ok().map(|it| it.entry)))
        .collect()
}
