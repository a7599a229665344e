//! The plan of a restore, a recovery or a promotion.
//!
//! 1. Replay the changes that continue the source (`replay`).
//! 2. Reject what is later than the operators' time limit.
//! 3. Take the keys out of the rest (`salvage`), and work out what they add (`preview`).

use std::collections::BTreeSet;
use std::sync::Arc;

use conclave_audit::rejected::select_evidence;
use conclave_backup::{JournalCoverage, JournalObject, read_restores};
use conclave_crypto::SystemEntropy;
use conclave_kms::journal::{JournalMode, read_settings};
use conclave_pki::RegionName;
use conclave_proto::Feature;
use conclave_proto::audit::Entry;
use conclave_proto::record::{LogRange, StagedKeys};
use conclave_proto::seal::RejectedRange;
use conclave_seal::Keyring;
use conclave_seal::membership::LastRecovery;
use conclave_store::{RecordId, SavedChange};
use prost::Message;
use zeroize::Zeroizing;

use crate::error::PlanError;
use crate::restore::files::{Query, RepositoryFiles};
use crate::restore::preview::Preview;
use crate::restore::replay::{Replay, find_replaced_entry};
use crate::restore::source::Source;
use crate::restore::summary::{JournalSummary, ReplaySummary, SavedEntries};
use crate::restore::time_limit::TimeLimit;
use crate::restore::unreplayed::Unreplayed;
use crate::restore::waiting_keys::{find_saved_markers, select_unconfirmed};

/// The node serves nobody until it has audited these. The mistake is among the first.
const REJECTED_ENTRIES_MAX: usize = 10_000;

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

/// What the key journal adds to a source.
#[derive(Debug, Default)]
pub struct RestorePlan {
    /// The changes to replay, oldest first.
    pub changes: Vec<Arc<SavedChange>>,
    /// The log indexes that later restores must skip too.
    pub rejected: Vec<RejectedRange>,
    /// `None` if the recovered node has nothing to add.
    pub staged: Option<StagedKeys>,
    /// The statement for the operators.
    pub summary: JournalSummary,
}

/// A plan that is being made.
struct Planner<'a> {
    source: Source<'a>,
    history: LastRecovery,
    shares: &'a [Zeroizing<String>],
    options: &'a JournalOptions,
    /// What no step has decided about yet.
    rest: Unreplayed<'a>,
    summary: JournalSummary,
}

/// The log index before which the source must be read again, with its keys, for [`plan_restore`]. The
/// journal can show that the last entries of a disk were never committed. `None` without a journal.
///
/// # Errors
/// If a record is unreadable.
pub fn find_kept_end(
    source: Source<'_>,
    found: &RepositoryFiles,
    options: &JournalOptions,
) -> Result<Option<u64>, PlanError> {
    let unconfirmed = select_unconfirmed(source, &found.unconfirmed)?;
    let objects = || found.journal.objects.iter().chain(&unconfirmed);
    if read_settings(source.records)?.mode == JournalMode::Off && objects().next().is_none() {
        return Ok(None);
    }
    let replaced = find_replaced_entry(source, &select_own(objects(), source.history()?));
    let is_after_source = options.until_ms.is_none_or(|until_ms| until_ms > source.time_ms);
    Ok(Some(replaced.filter(|_| is_after_source).unwrap_or(u64::MAX)))
}

/// Decides about everything that `found` has beyond `source`. `kept` is the source up to
/// [`find_kept_end`], if that has named an end.
///
/// # Errors
/// If the source is unusable, or [`PlanError::Needs`].
pub fn plan_restore(
    source: Source<'_>,
    kept: Option<Source<'_>>,
    found: &RepositoryFiles,
    shares: &[Zeroizing<String>],
    options: &JournalOptions,
) -> Result<RestorePlan, PlanError> {
    let mut planner = Planner::new(source, found, shares, options)?;
    let Some(kept) = kept else {
        let summary =
            JournalSummary { problems: found.journal.problems.clone(), ..planner.summary };
        return Ok(RestorePlan { summary, ..RestorePlan::default() });
    };
    planner.summary.locations.clone_from(&found.locations);
    planner.summary.empty_location.clone_from(&options.empty_location);
    let rejected_later = planner.read_rejected_later()?;
    let (replay, saved_markers) = planner.replay(kept, &rejected_later.clone().into())?;

    let limit = TimeLimit { until_ms: planner.until_ms(), source_ms: kept.time_ms };
    let mut rejected = planner.rest.reject_after(limit, &mut planner.summary);
    let evidence = select_rejected(&planner.summary.left_out, &rejected);
    rejected
        .extend(rejected_later.iter().map(|it| RejectedRange { first: it.first, last: it.last }));

    let is_continuous = planner.is_continuous();
    let (mut staged, summary) = planner.salvage(kept, &replay)?;
    leave_open(&mut staged.objects, &rejected);
    staged.saved_markers = saved_markers.iter().map(|it| it.to_bytes().to_vec()).collect();
    let keyring = replay.continue_source(kept).keyring()?;
    let encrypt = |entry| keyring.encrypt_entry(entry, &mut SystemEntropy).encode_to_vec();
    staged.rejected_entries = evidence.iter().take(REJECTED_ENTRIES_MAX).map(encrypt).collect();
    staged.rejected_changes = evidence.len() as u64;
    let has_work = !staged.keys.is_empty()
        || !evidence.is_empty()
        || is_continuous && !(staged.objects.is_empty() && saved_markers.is_empty());
    let staged = has_work.then_some(staged);
    Ok(RestorePlan { changes: replay.chain.changes, rejected, staged, summary })
}

impl<'a> Planner<'a> {
    fn new(
        source: Source<'a>,
        found: &'a RepositoryFiles,
        shares: &'a [Zeroizing<String>],
        options: &'a JournalOptions,
    ) -> Result<Self, PlanError> {
        let mut rest = Unreplayed::new(found);
        rest.journal.objects.extend(select_unconfirmed(source, &found.unconfirmed)?);
        let history = source.history()?;
        let covered = JournalCoverage::read(source.records, source.committed_index)?;
        let rejected = read_restores(source.records)?.rejected;
        let mode = read_settings(source.records)?.mode;
        let lacks_objects = mode != JournalMode::Off && rest.journal.objects.is_empty();
        let is_late = options.until_ms.is_some_and(|until_ms| until_ms < source.time_ms);
        let summary = JournalSummary {
            mode,
            holds_clients: options.holds_clients
                && Feature::ClientHolds.is_in(source.records.state().feature_level()),
            has_rejected: rejected.iter().any(|range| !covered.covers(range.last)),
            late_source_ms: is_late.then_some(source.time_ms),
            unread_location: found.unread_location.clone().filter(|_| lacks_objects),
            listing_error: found.failure.clone().or_else(|| options.unread_reason.clone()),
            later_history: rest.later_backup(history).map(ToString::to_string),
            ..JournalSummary::default()
        };
        Ok(Self { source, history, shares, options, rest, summary })
    }

    /// What a later history has rejected stays out, unless the operators choose a time again.
    fn read_rejected_later(&mut self) -> Result<Vec<LogRange>, PlanError> {
        let later = self.rest.later_backup(self.history);
        let Some(later) = later.filter(|_| self.options.until_ms.is_none()) else {
            return Ok(Vec::new());
        };
        let restores = later.records(false)?.map_err(str::to_owned);
        match restores.and_then(|records| read_restores(records).map_err(|it| it.to_string())) {
            Ok(restores) => {
                self.summary.has_rejected |= !restores.rejected.is_empty();
                Ok(restores.rejected)
            }
            Err(reason) => {
                self.summary.listing_error = Some(reason);
                Ok(Vec::new())
            }
        }
    }

    /// Replays the source's own history up to the first `barred` change, and takes the replayed
    /// changes out of the rest. Also returns the markers whose material is saved.
    fn replay(
        &mut self,
        kept: Source<'_>,
        barred: &JournalCoverage,
    ) -> Result<(Replay, BTreeSet<RecordId>), PlanError> {
        let history = self.history;
        let own = select_own(&self.rest.journal.objects, history);
        let replay = Replay::run(kept, &own, self.shares, self.until_ms(), barred)?;
        let saved_markers = match self.is_continuous() {
            true => find_saved_markers(replay.continue_source(kept), &own)?,
            false => BTreeSet::new(),
        };
        let saved_index = own.iter().map(|object| object.name.log_index).max().unwrap_or(0);

        let known = Query::for_restore(self.source)?.known;
        let reached = history.log_index..=replay.chain.end_index;
        let is_open =
            |index| !reached.contains(&index) && !known.covers(index) && !barred.covers(index);
        self.rest.retain_changes(|change| is_open(change.log_index()));
        self.rest.select_backups(|recovery_ms, backup| {
            recovery_ms == history.time_ms
                && backup.last_change_index > *reached.end()
                && is_open(backup.log_index)
        });
        self.rest.drop_foreign(replay.chain.identity_at(u64::MAX));
        self.summary.left_out = decrypt_entries(self.rest.changes(), &replay.latest_keyring);
        if self.is_continuous() {
            self.summarize_replay(kept, &replay, saved_index);
        }
        Ok((replay, saved_markers))
    }

    /// `saved_index` is the log index of the last object of the source's history.
    fn summarize_replay(&mut self, kept: Source<'_>, replay: &Replay, saved_index: u64) {
        let chain = &replay.chain;
        let is_complete = replay.has_reached_limit || chain.end_ms >= self.until_ms();
        let gap = self.rest.describe_gap(self.history.time_ms, chain.end_index);
        let gap = replay.obstacle.clone().or(gap.filter(|_| !is_complete));
        self.summary.holds_clients |= gap.is_some() || self.summary.later_history.is_some();
        let changes = chain.changes.iter().map(AsRef::as_ref);
        self.summary.replay = Some(ReplaySummary {
            // A disk may have further entries that nobody has committed.
            log_index: chain.end_index.min(saved_index).max(self.source.committed_index),
            time_ms: chain.end_ms,
            changes: decrypt_entries(changes, &replay.latest_keyring),
            replaced_entries: self.source.last_index - kept.last_index,
            gap,
        });
    }

    /// Salvages the rest, and completes the summary.
    fn salvage(
        self,
        kept: Source<'_>,
        replay: &Replay,
    ) -> Result<(StagedKeys, JournalSummary), PlanError> {
        let only_adds = self.is_continuous();
        let Self { source, shares, options, rest, mut summary, .. } = self;
        let replayed = replay.continue_source(kept);
        let settings = read_settings(replayed.records)?;
        summary.mode = settings.mode;
        let mut objects = rest.journal.objects.iter();
        summary.was_interrupted =
            objects.any(|it| it.journal_starts > settings.starts && it.span.is_none());
        let keyring = &replayed.keyring()?;
        let add_region = options.add_region.as_ref();
        let preview = Preview { source: replayed, keyring, add_region, only_adds, revives: false };
        let staged = rest.salvage(&preview, shares, &mut summary)?;
        replay.count_keys(kept, &mut summary)?;
        summary.last_ms = summary.last_ms.max(replay.chain.changes.last().map(|it| it.time.0));
        let level = staged.feature_level.max(replayed.records.state().feature_level());
        summary.raised_level = (level > source.records.state().feature_level()).then_some(level);
        Ok((staged, summary))
    }

    fn until_ms(&self) -> u64 {
        self.options.until_ms.unwrap_or(u64::MAX)
    }

    fn is_continuous(&self) -> bool {
        Feature::ContinuousBackup.is_in(self.source.records.state().feature_level())
    }
}

/// The objects with changes of `history`.
fn select_own<'a>(
    objects: impl IntoIterator<Item = &'a JournalObject>,
    history: LastRecovery,
) -> Vec<&'a JournalObject> {
    objects
        .into_iter()
        .filter(|it| it.recovery_ms == history.time_ms && it.span.is_some())
        .collect()
}

/// What the new audit log keeps of the `rejected` changes, oldest first.
fn select_rejected(left_out: &SavedEntries, rejected: &[RejectedRange]) -> Vec<Entry> {
    let is_rejected = |index| rejected.iter().any(|it| (it.first..=it.last).contains(&index));
    let entries = left_out.iter().filter(|(revision, _)| is_rejected(revision.log_index.0));
    entries.filter_map(|(_, entry)| select_evidence(entry.as_ref()?)).collect()
}

/// Ends each of the `covered` ranges before a rejected change, whose keys must stay open to an import.
fn leave_open(covered: &mut [LogRange], rejected: &[RejectedRange]) {
    for range in covered {
        if let Some(cut) = rejected.iter().find(|it| (range.first..=range.last).contains(&it.first))
        {
            range.last = cut.first.saturating_sub(1);
        }
    }
}

fn decrypt_entries<'a>(
    changes: impl Iterator<Item = &'a SavedChange>,
    keyring: &Keyring,
) -> SavedEntries {
    changes
        .map(|it| (it.revision, keyring.decrypt_entry(&it.audit).ok().map(|it| it.entry)))
        .collect()
}
