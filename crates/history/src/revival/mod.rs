//! The plan of a *revival*: an import of chosen keys, which come back even if they were destroyed.
//!
//! A destroyed key is in the older backups and objects, which an import skips. Snapshots are large, so
//! the plan asks for one at a time, newest first, and keeps only the chosen keys of each.

pub(crate) mod selection;
mod timeline;

use std::collections::{BTreeMap, BTreeSet};

use conclave_backup::{
    JournalCoverage, JournalFault, JournalObject, JournalProblem, ObjectName, read_restores,
};
use conclave_kms::KeyId;
use conclave_proto::Feature;
use conclave_proto::record::StagedKeys;
use conclave_seal::Keyring;
use conclave_store::{Kind, MemoryStore, RecordId, SavedChange, View, WriteOp, public};
use zeroize::Zeroizing;

use self::selection::{Selection, Wanted};
use self::timeline::{Event, Rank, Timeline};
use crate::error::PlanError;
use crate::restore::files::{FoundBackup, RepositoryFiles};
use crate::restore::import::ImportPlan;
use crate::restore::keyrings::Keyrings;
use crate::restore::preview::{Preview, SavedContext};
use crate::restore::source::Source;
use crate::restore::summary::JournalSummary;
use crate::restore::unreplayed::drop_known_keys;

/// The records below a key that come back with it. Grants do not.
const PART_KINDS: [Kind; 3] = [Kind::KeyPolicy, Kind::Alias, Kind::StoredKey];

/// The longest time from a backup's snapshot to its signature.
const SIGNING_MS_MAX: u64 = 60 * 60 * 1_000;

/// A revival that is being planned.
pub struct Revival<'a> {
    live: Source<'a>,
    found: &'a RepositoryFiles,
    keyrings: Keyrings<'a>,
    lineage: Lineage,
    wanted: Wanted,
    /// The wanted keys for which older backups may matter.
    unsettled: BTreeSet<RecordId>,
    timelines: BTreeMap<RecordId, Timeline>,
    /// The wanted keys that each alias has named.
    alias_keys: BTreeMap<RecordId, BTreeSet<RecordId>>,
    /// The number of backups that [`Self::next_backup`] has not reached.
    backups_left: usize,
    read_histories: BTreeSet<u64>,
    context: SavedContext,
    summary: JournalSummary,
    feature_level: u32,
}

/// The log indexes that the running domain continues.
struct Lineage {
    recovery_ms: u64,
    /// The first log index of the present history.
    first_index: u64,
    covered: JournalCoverage,
    rejected: JournalCoverage,
}

impl<'a> Revival<'a> {
    /// `live` is a new snapshot of the running domain, with its `keyring`. `found` is the answer to
    /// [`Query::for_revival`](crate::Query::for_revival).
    ///
    /// # Errors
    /// If the snapshot is unusable, is of too low a feature level, or lacks the selected account.
    pub fn new(
        live: Source<'a>,
        keyring: &'a Keyring,
        found: &'a RepositoryFiles,
        shares: &'a [Zeroizing<String>],
        selection: &Selection,
    ) -> Result<Self, PlanError> {
        Feature::RevivedKeys.require(live.records.feature_level())?;
        let wanted = Wanted::read(selection, live.records, keyring)?;
        let history = live.history()?;
        let lineage = Lineage {
            recovery_ms: history.time_ms,
            first_index: history.log_index,
            covered: JournalCoverage::read(live.records, live.last_index)?,
            rejected: read_restores(live.records)?.rejected.into(),
        };
        let mut problems = found.journal.problems.clone();
        problems.retain(|problem| !lineage.has_expired(problem, found));
        Ok(Self {
            live,
            found,
            keyrings: Keyrings::new(keyring, shares, &[]),
            lineage,
            unsettled: wanted.keys.keys().copied().collect(),
            timelines: wanted.keys.keys().map(|key| (*key, Timeline::default())).collect(),
            wanted,
            alias_keys: BTreeMap::new(),
            backups_left: found.backups().len(),
            read_histories: BTreeSet::new(),
            context: SavedContext::default(),
            summary: JournalSummary {
                listing_error: found.failure.clone(),
                unread_location: found.unread_location.clone(),
                problems,
                ..JournalSummary::default()
            },
            feature_level: Feature::RevivedKeys.level(),
        })
    }

    /// The next backup whose snapshot [`Self::add_backup`] needs, with the blobs of the keys.
    pub fn next_backup(&mut self) -> Option<&'a FoundBackup> {
        let backups = self.found.backups();
        self.backups_left = backups[..self.backups_left].iter().rposition(|it| self.needs(it))?;
        Some(&backups[self.backups_left])
    }

    fn needs(&self, backup: &FoundBackup) -> bool {
        if backup.recovery_ms != self.lineage.recovery_ms {
            return !self.unsettled.is_empty()
                || !self.read_histories.contains(&backup.recovery_ms);
        }
        let time_ms = backup.manifest().checkpoint.time_ms;
        // The time of a backup is that of its signature, and so may be a little late.
        let may_have = |key| self.wanted.keys[key].is_none_or(|it| time_ms < it + SIGNING_MS_MAX);
        self.unsettled.iter().any(may_have)
    }

    /// Takes the wanted keys out of the `records` of `backup`, or names why they cannot be read.
    pub fn add_backup(&mut self, backup: &FoundBackup, records: Result<&MemoryStore, String>) {
        let manifest = backup.manifest();
        let fault = match records.map(|records| self.add_records(backup, records)) {
            Ok(Ok(true)) => {
                self.read_histories.insert(backup.recovery_ms);
                return;
            }
            Ok(Ok(false)) => JournalFault::Undecryptable {
                backup: manifest.id.clone(),
                generation: manifest.operator_generation,
            },
            Ok(Err(error)) => JournalFault::Unreadable(error.to_string()),
            Err(reason) => JournalFault::Unreadable(reason),
        };
        self.summary.problems.push(fault.of(format!("backups/{}.manifest", manifest.id)));
    }

    /// Returns whether all wanted records were decrypted.
    fn add_records(
        &mut self,
        backup: &FoundBackup,
        records: &MemoryStore,
    ) -> Result<bool, PlanError> {
        // Without the shares of that time, the running domain may still have the backup's domain key.
        let _ = self.keyrings.add_backup(backup, records);
        let rules = public::read_bytes(records, RecordId::singleton(Kind::Residency))?;
        self.context.rules.extend(rules.and_then(|blob| self.keyrings.decrypt_rules(&blob)));
        let time_ms = records.state().time().0;
        let rank = self.lineage.rank(backup.recovery_ms, backup.manifest().log_index, time_ms);
        let mut keys = records.list(Kind::Key, None, usize::MAX);
        keys.retain(|key| {
            self.timelines.contains_key(key) || self.wanted.is_in_account(records.parent(key))
        });
        let mut listings: BTreeMap<_, _> = keys.into_iter().map(|key| (key, vec![key])).collect();
        for part in PART_KINDS.into_iter().flat_map(|kind| records.list(kind, None, usize::MAX)) {
            if let Some(listing) = records.parent(&part).and_then(|key| listings.get_mut(&key)) {
                listing.push(part);
            }
        }
        let mut is_complete = true;
        for (key, listing) in listings {
            self.feature_level = self.feature_level.max(records.feature_level());
            let mut has_all = true;
            for id in listing {
                let blob = public::read_bytes(records, id)?.unwrap_or_default();
                if id == key && self.keyrings.decrypt_record(id, &blob).is_some() {
                    self.timelines.entry(key).or_default().push(rank, Event::Listing);
                }
                has_all &= self.put(key, rank, id, &blob);
            }
            // An earlier revival may have had only some of the versions.
            let wants_all_backups =
                self.wanted.is_by_id() && self.live.records.digest(&key).is_some();
            if has_all && rank.is_own && !wants_all_backups {
                self.unsettled.remove(&key);
            }
            is_complete &= has_all;
        }
        Ok(is_complete)
    }

    /// Reads the objects, and works out what the keys add to the running domain.
    ///
    /// # Errors
    /// If a record is unreadable.
    pub fn finish(mut self) -> Result<ImportPlan, PlanError> {
        let mut objects: Vec<_> = self.found.journal.objects.iter().collect();
        objects.sort_by_key(|object| (object.recovery_ms, object.name));
        for object in objects {
            if !self.add_object(object) {
                let (backup, generation) = (object.backup.clone(), object.operator_generation);
                let fault = JournalFault::Undecryptable { backup, generation };
                self.summary.problems.push(fault.of(object.name));
            }
        }
        let erased = self.wanted.erased.iter();
        let mut erased: BTreeMap<String, u64> =
            erased.map(|(key, time_ms)| (KeyId::new(*key.id()).to_string(), *time_ms)).collect();
        if !self.wanted.is_by_id() {
            // The files give a timeline to every key of the account.
            self.timelines.retain(|key, _| !self.wanted.erased.contains_key(key));
            self.summary.erased_left_out = std::mem::take(&mut erased);
        }
        let Self { live, keyrings, mut context, mut summary, feature_level, .. } = self;
        let mut staged = StagedKeys {
            feature_level,
            only_adds: true,
            revived_from: self.found.locations.join(", "),
            ..StagedKeys::default()
        };
        let mut ended_with_parent = BTreeSet::new();
        for (key, timeline) in self.timelines {
            let last = timeline.into_last_state(keyrings.source);
            if live.records.digest(&key).is_none() {
                let id = KeyId::new(*key.id()).to_string();
                summary.not_found.extend(last.entries.is_empty().then(|| id.clone()));
                summary.from_other_history.extend(last.is_from_other_history.then_some(id));
                ended_with_parent.extend(last.stored_keys.iter().map(|it| *it.id()));
            }
            for (entry, time_ms) in last.entries {
                staged.keys.push(entry);
                context.saved_ms.push(time_ms);
            }
        }
        let keyring = keyrings.source;
        let preview =
            Preview { source: live, keyring, add_region: None, only_adds: true, revives: true };
        preview.add_keys(&staged.keys, &context, &mut summary)?;
        summary.stored_keys.maybe_deleted.retain(|it| !ended_with_parent.contains(it.bytes()));
        erased.retain(|id, _| summary.keys.iter().any(|key| key.key_id == *id));
        summary.erased_revived = erased;
        drop_known_keys(&mut staged.keys, &summary);
        Ok(ImportPlan { staged, summary })
    }

    /// Returns whether all wanted records were decrypted.
    fn add_object(&mut self, object: &JournalObject) -> bool {
        let mut is_complete = true;
        // An object from below the level of continuous backup has whole keys.
        let rank = self.lineage.rank(object.recovery_ms, object.name.log_index, object.time_ms);
        for entry in &object.keys {
            let ids: Vec<_> = entry.records.iter().flat_map(|it| RecordId::parse(&it.id)).collect();
            let Some(&key) = ids.first().filter(|it| self.timelines.contains_key(it)) else {
                continue;
            };
            for (id, record) in ids.into_iter().zip(&entry.records) {
                is_complete &= id.kind() == Kind::Account || self.put(key, rank, id, &record.blob);
            }
        }
        if let Some(span) = &object.span {
            self.keyrings.add_object(object, span);
            for change in &span.changes {
                let rank = self.lineage.rank(object.recovery_ms, change.log_index(), change.time.0);
                is_complete &= self.add_change(rank, change, object.feature_level);
            }
        }
        is_complete
    }

    fn add_change(&mut self, rank: Rank, change: &SavedChange, level: u32) -> bool {
        let rules = change.written_blob(RecordId::singleton(Kind::Residency));
        self.context.rules.extend(rules.and_then(|blob| self.keyrings.decrypt_rules(blob)));
        let mut is_complete = true;
        // A key comes before its parts, in whatever order the txn has them.
        let (keys, others): (Vec<_>, Vec<_>) =
            change.writes.iter().partition(|write| write.record.kind() == Kind::Key);
        for write in keys.into_iter().chain(others) {
            let id = write.record;
            if id.kind() == Kind::Alias {
                for key in self.alias_keys.get(&id).into_iter().flatten() {
                    self.timelines.entry(*key).or_default().push(rank, Event::Removal(id));
                }
            }
            let key = match (id.kind(), &write.op) {
                (Kind::Key, WriteOp::Put { parent: Some(parent), .. })
                    if self.wanted.is_in_account(Some(*parent)) =>
                {
                    self.timelines.entry(id).or_default();
                    id
                }
                (Kind::Key | Kind::KeyPolicy, _) => RecordId::new(Kind::Key, *id.id()),
                (Kind::Alias | Kind::StoredKey, WriteOp::Put { parent: Some(key), .. }) => *key,
                _ => continue,
            };
            let Some(timeline) = self.timelines.get_mut(&key) else { continue };
            match write.blob() {
                None if id == key => timeline.push(rank, Event::Destruction),
                None => timeline.push(rank, Event::Removal(id)),
                Some(blob) => is_complete &= self.put(key, rank, id, blob),
            }
            self.feature_level = self.feature_level.max(level);
        }
        is_complete
    }

    /// Adds the record `id` to the timeline of `key`. Returns whether it was decrypted.
    fn put(&mut self, key: RecordId, rank: Rank, id: RecordId, blob: &[u8]) -> bool {
        let Some(record) = self.keyrings.reencrypt_record(id, blob) else { return false };
        if id.kind() == Kind::Alias {
            self.alias_keys.entry(id).or_default().insert(key);
        }
        self.timelines.entry(key).or_default().push(rank, Event::Put(id, record));
        true
    }
}

impl Lineage {
    fn rank(&self, recovery_ms: u64, log_index: u64, time_ms: u64) -> Rank {
        let is_own = recovery_ms == self.recovery_ms
            || recovery_ms < self.recovery_ms && self.continues(log_index);
        Rank { is_own, recovery_ms, log_index, time_ms }
    }

    fn continues(&self, log_index: u64) -> bool {
        self.covered.covers(log_index) && !self.rejected.covers(log_index)
    }

    /// Whether `problem` only names an object that the retention deletes, because the oldest backup
    /// covers it. The oldest remaining object still refers to such a predecessor.
    fn has_expired(&self, problem: &JournalProblem, found: &RepositoryFiles) -> bool {
        let Some(name @ ObjectName { log_index, .. }) = ObjectName::parse(&problem.object) else {
            return false;
        };
        let Some(range) = self.covered.range_of(log_index) else { return false };
        let objects = &found.journal.objects;
        let history = objects.iter().find(|it| it.previous == Some(name)).map(|it| it.recovery_ms);
        let mut older = objects.iter().filter(|it| it.name.log_index < log_index);
        let is_hole =
            older.any(|it| it.name.log_index >= range.first || Some(it.recovery_ms) == history);
        // A backup from before a history may stay for ever. While that history lasts, its oldest
        // objects expire all the same.
        let index_min = if is_hole { 0 } else { range.first };
        let is_earlier = log_index < self.first_index;
        let backups = found.backups().iter();
        let relevant = backups.filter(|it| is_earlier || it.recovery_ms == self.recovery_ms);
        let indexes = relevant.map(|it| it.manifest().log_index);
        let oldest_index = indexes.filter(|index| *index >= index_min).min();
        problem.fault == JournalFault::Missing
            && self.continues(log_index)
            && oldest_index.is_some_and(|oldest| log_index <= oldest)
    }
}
