//! What the repositories have beyond a state of the domain. A recovery narrows it down step by step,
//! and salvages the rest.

use std::collections::{BTreeMap, BTreeSet};

use conclave_backup::{Journal, JournalFault, Manifest, ObjectName};
use conclave_kms::journal::{entry_key, entry_stored_key};
use conclave_proto::record::{JournalEntry, StagedKeys};
use conclave_proto::seal::RejectedRange;
use conclave_seal::DomainId;
use conclave_seal::membership::LastRecovery;
use conclave_store::SavedChange;
use zeroize::Zeroizing;

use crate::error::PlanError;
use crate::restore::files::{FoundBackup, RepositoryFiles};
use crate::restore::keyrings::Keyrings;
use crate::restore::preview::Preview;
use crate::restore::salvage::Salvage;
use crate::restore::summary::JournalSummary;
use crate::restore::time_limit::TimeLimit;

/// Only its log index tells the history of a damaged object. This many entries take days under full
/// load, and another history rarely begins so close.
const GAP_ENTRIES_MAX: u64 = 1 << 32;

/// The objects and the backups that a state of the domain lacks.
pub(super) struct Unreplayed<'a> {
    pub(super) journal: Journal,
    /// All backups, oldest first, since any may have the domain key of an object.
    backups: &'a [FoundBackup],
    /// The positions of the backups that may have further keys.
    newer: Vec<usize>,
}

impl<'a> Unreplayed<'a> {
    pub(super) fn new(found: &'a RepositoryFiles) -> Self {
        Self { journal: found.journal.clone(), backups: found.backups(), newer: Vec::new() }
    }

    /// Chooses the backups whose keys are salvaged. `is_newer` also gets the recovery time, because two
    /// recoveries from one source have their log indexes in any order.
    pub(super) fn select_backups(&mut self, is_newer: impl Fn(u64, &Manifest) -> bool) {
        let is_selected = |backup: &FoundBackup| is_newer(backup.recovery_ms, backup.manifest());
        self.newer = (0..self.backups.len()).filter(|it| is_selected(&self.backups[*it])).collect();
    }

    /// The newest backup of the latest history, if that is later than `history`.
    pub(super) fn later_backup(&self, history: LastRecovery) -> Option<&'a FoundBackup> {
        self.backups.last().filter(|backup| backup.recovery_ms > history.time_ms)
    }

    pub(super) fn changes(&self) -> impl Iterator<Item = &SavedChange> {
        let spans = self.journal.objects.iter().flat_map(|object| &object.span);
        spans.flat_map(|span| &span.changes).map(AsRef::as_ref)
    }

    /// Drops the other changes, and each object that has no change left.
    pub(super) fn retain_changes(&mut self, is_kept: impl Fn(&SavedChange) -> bool) {
        self.journal.objects.retain_mut(|object| {
            let Some(span) = &mut object.span else { return true };
            span.changes.retain(|change| is_kept(change));
            !span.changes.is_empty()
        });
    }

    /// Drops what neither the key `identity` nor a successor has signed.
    pub(super) fn drop_foreign(&mut self, identity: DomainId) {
        for object in self.journal.objects.extract_if(.., |it| !it.signers.contains(&identity)) {
            let fault = object.signers.last().map(|found| JournalFault::Foreign { found: *found });
            self.journal.problems.extend(fault.map(|fault| fault.of(object.name)));
        }
        self.newer.retain(|it| self.backups[*it].signed.authenticate(identity).is_ok());
    }

    /// The evidence that the lost domain had changes after the log index `reached`, in the history
    /// since `recovery_ms`.
    pub(super) fn describe_gap(&self, recovery_ms: u64, reached: u64) -> Option<String> {
        let unreached = reached + 1..reached.saturating_add(GAP_ENTRIES_MAX);
        if let Some(newest) = self.newer.last().map(|it| &self.backups[*it]) {
            return Some(format!("the journal does not reach backup {newest}"));
        }
        let mut problems = self
            .journal
            .problems
            .iter()
            .filter(|it| !matches!(it.fault, JournalFault::Foreign { .. }));
        let lost = problems.find(|it| {
            ObjectName::parse(&it.object).is_some_and(|name| unreached.contains(&name.log_index))
        });
        let later = self
            .journal
            .objects
            .iter()
            .find(|it| it.recovery_ms == recovery_ms && it.name.log_index > reached);
        let lost = lost.map(|problem| format!("{} is {}", problem.object, problem.fault.code()));
        lost.or(later.map(|object| format!("the changes before {} are missing", object.name)))
    }

    /// Drops everything that `limit` rejects, and returns its log indexes in each history.
    pub(super) fn reject_after(
        &mut self,
        limit: TimeLimit,
        summary: &mut JournalSummary,
    ) -> Vec<RejectedRange> {
        let mut rejected = BTreeMap::new();
        let mut reject = |history: u64, first: u64, last: u64| {
            let range = rejected.entry(history).or_insert(RejectedRange { first, last });
            *range = RejectedRange { first: range.first.min(first), last: range.last.max(last) };
        };
        for object in &self.journal.objects {
            let last = object.name.log_index;
            let first_late = match &object.span {
                Some(span) => {
                    span.changes.iter().find(|it| limit.rejects(it.time.0)).map(|it| it.log_index())
                }
                None => limit.rejects(object.time_ms).then_some(last),
            };
            if let Some(first) = first_late {
                reject(object.recovery_ms, first, last);
                summary.ignored_objects += 1;
            }
        }
        self.journal.objects.retain(|it| it.span.is_some() || !limit.rejects(it.time_ms));
        self.retain_changes(|change| !limit.rejects(change.time.0));
        for position in self
            .newer
            .extract_if(.., |it| limit.rejects(self.backups[*it].manifest().checkpoint.time_ms))
        {
            let backup = &self.backups[position];
            let log_index = backup.manifest().log_index;
            reject(backup.recovery_ms, log_index, log_index);
        }
        rejected.into_values().collect()
    }

    /// The keys that the state in `preview` lacks, under its domain key.
    pub(super) fn salvage(
        mut self,
        preview: &Preview<'_>,
        shares: &[Zeroizing<String>],
        summary: &mut JournalSummary,
    ) -> Result<StagedKeys, PlanError> {
        self.journal.drop_replay_only();
        let keyrings = Keyrings::new(preview.keyring, shares, self.backups);
        let mut salvage = Salvage::new(keyrings, preview.source.records);
        let newer: Vec<_> = self.newer.iter().map(|it| &self.backups[*it]).collect();
        salvage.read(self.journal.objects, &newer, self.backups)?;
        let Salvage { mut staged, context, problems, .. } = salvage;
        summary.problems = [self.journal.problems, problems].concat();
        summary.last_ms = context.saved_ms.iter().copied().max();
        preview.add_keys(&staged.keys, &context, summary)?;
        staged.only_adds = preview.only_adds;
        if staged.only_adds {
            drop_known_keys(&mut staged.keys, summary);
        }
        if staged.keys.is_empty() {
            staged.feature_level = 0;
        }
        Ok(staged)
    }
}

/// Drops the entries that would change nothing. A skipped key stays, so that the node audits it.
pub(crate) fn drop_known_keys(entries: &mut Vec<JournalEntry>, summary: &JournalSummary) {
    let mut wanted: BTreeSet<_> = summary.keys.iter().map(|key| key.key_id.clone()).collect();
    wanted.extend(summary.skipped.iter().map(|key| key.key_id.clone()));
    wanted.extend(summary.stored_keys.changed_until_ms.keys().map(ToString::to_string));
    entries.retain(|entry| {
        let stored = entry_stored_key(entry).map(|id| id.to_string());
        entry_key(entry).map(|id| id.to_string()).or(stored).is_some_and(|id| wanted.contains(&id))
    });
}
