//! *Salvage*: takes the keys and stored keys out of what no replay reaches. That is the objects behind
//! a gap, those of other histories, those that have only keys, and newer backups.

use std::collections::{BTreeMap, BTreeSet};

use conclave_backup::{Journal, JournalFault, JournalObject, JournalProblem};
use conclave_kms::journal::SavedKey;
use conclave_planted_bugs::Bug;
use conclave_proto::record::{JournalEntry, JournalRecord, LogRange, StagedKeys};
use conclave_store::{Kind, MemoryStore, RecordId, SavedChange, View, WriteOp, public};

use crate::error::{PlanError, UNREADABLE_KEYS};
use crate::restore::files::{FoundBackup, KEY_KINDS};
use crate::restore::keyrings::Keyrings;
use crate::restore::preview::SavedContext;

/// Collects the saved states of keys, oldest first.
pub(super) struct Salvage<'a> {
    keyrings: Keyrings<'a>,
    /// The records of the source.
    own: &'a MemoryStore,
    /// The last state of each record in the history that is being read.
    latest: BTreeMap<RecordId, SavedRecord>,
    pub(super) staged: StagedKeys,
    pub(super) context: SavedContext,
    pub(super) problems: Vec<JournalProblem>,
}

struct SavedRecord {
    record: JournalRecord,
    parent: Option<RecordId>,
    time_ms: u64,
    /// Of a key: [`SavedKey::lasting_versions`].
    versions: BTreeSet<[u8; 32]>,
}

impl<'a> Salvage<'a> {
    pub(super) fn new(keyrings: Keyrings<'a>, own: &'a MemoryStore) -> Self {
        Self {
            keyrings,
            own,
            latest: BTreeMap::new(),
            staged: StagedKeys::default(),
            context: SavedContext::default(),
            problems: Vec::new(),
        }
    }

    /// Reads `objects`, and the newest usable one of `backups` in each history. The keys of the newest
    /// history count as the newest, whatever its log indexes. `backups` are among `all_backups`.
    pub(super) fn read(
        &mut self,
        mut objects: Vec<JournalObject>,
        backups: &[&FoundBackup],
        all_backups: &[FoundBackup],
    ) -> Result<(), PlanError> {
        objects.sort_by_key(|object| object.name);
        let mut histories: BTreeSet<_> = objects.iter().map(|it| it.recovery_ms).collect();
        histories.extend(backups.iter().map(|it| it.recovery_ms));
        for history in histories {
            let mut complete = Journal::default();
            for object in objects.extract_if(.., |it| it.recovery_ms == history) {
                if self.add_object(&object)? {
                    complete.objects.push(object);
                } else {
                    let JournalObject { name, backup, operator_generation: generation, .. } =
                        object;
                    self.problems.push(JournalFault::Undecryptable { backup, generation }.of(name));
                }
            }
            let mut ranges = complete.unbroken_ranges();
            for backup in all_backups.iter().filter(|_| !Bug::ObjectsCoverBackups.is_active()) {
                leave_out(&mut ranges, backup.manifest().log_index);
            }
            self.staged.objects.extend(ranges);
            let backups: Vec<_> =
                backups.iter().copied().filter(|it| it.recovery_ms == history).collect();
            self.add_newest_backup(&backups)?;
            self.end_history();
        }
        Ok(())
    }

    /// Returns whether all records of the object were usable.
    fn add_object(&mut self, object: &JournalObject) -> Result<bool, PlanError> {
        let mut is_complete = true;
        for entry in &object.keys {
            match self.keyrings.reencrypt_entry(entry, object)? {
                Some(entry) => {
                    self.push(entry.records, object.time_ms);
                    self.require_level(object.feature_level);
                }
                None => is_complete = false,
            }
        }
        if let Some(span) = &object.span {
            self.keyrings.add_object(object, span);
            self.require_level(object.feature_level);
            for change in &span.changes {
                is_complete &= self.add_change(change);
            }
        }
        Ok(is_complete)
    }

    fn add_change(&mut self, change: &SavedChange) -> bool {
        // A destroyed key comes back disabled, and with its policy.
        let destroys_key =
            change.writes.iter().any(|it| it.record.kind() == Kind::Key && it.blob().is_none());
        let rules = change.written_blob(RecordId::singleton(Kind::Residency));
        self.context.rules.extend(rules.and_then(|blob| self.keyrings.decrypt_rules(blob)));
        let mut is_complete = true;
        for write in change.writes.iter().filter(|it| KEY_KINDS.contains(&it.record.kind())) {
            match &write.op {
                WriteOp::Put { blob, parent } => {
                    is_complete &= self.put(write.record, blob, *parent, change.time.0)
                }
                WriteOp::Delete if destroys_key || write.record.kind() == Kind::StoredKey => {
                    self.context.deleted.insert(write.record);
                }
                WriteOp::Delete => _ = self.latest.remove(&write.record),
            }
        }
        is_complete
    }

    fn add_newest_backup(&mut self, backups: &[&FoundBackup]) -> Result<(), PlanError> {
        for backup in backups.iter().rev() {
            let manifest = backup.manifest();
            let fault = match backup.records(true)?.map(|it| self.add_backup(backup, it)) {
                Ok(Ok(())) => {
                    let first = backups[0].manifest().log_index;
                    self.staged.objects.push(LogRange { first, last: manifest.log_index });
                    break;
                }
                Ok(Err(PlanError::Share { .. } | PlanError::TooFewShares { .. })) => {
                    JournalFault::Undecryptable {
                        backup: manifest.id.clone(),
                        generation: manifest.operator_generation,
                    }
                }
                Ok(Err(error)) => JournalFault::Unreadable(error.to_string()),
                Err(reason) => JournalFault::Unreadable(reason.to_owned()),
            };
            self.problems.push(fault.of(format!("backups/{}.manifest", manifest.id)));
        }
        Ok(())
    }

    fn add_backup(&mut self, backup: &FoundBackup, records: &MemoryStore) -> Result<(), PlanError> {
        self.keyrings.add_backup(backup, records)?;
        let time_ms = records.state().time().0;
        self.require_level(records.feature_level());
        let rules = public::read_bytes(records, RecordId::singleton(Kind::Residency))?;
        self.context.rules.extend(rules.and_then(|blob| self.keyrings.decrypt_rules(&blob)));
        let tombstones = records.list(Kind::Tombstone, None, usize::MAX).into_iter();
        self.context.deleted.extend(tombstones.map(|it| RecordId::new(Kind::Key, *it.id())));
        for record in KEY_KINDS.into_iter().flat_map(|kind| records.list(kind, None, usize::MAX)) {
            let has_later_state = self.latest.get(&record).is_some_and(|it| it.time_ms > time_ms);
            if has_later_state || records.digest(&record) == self.own.digest(&record) {
                continue;
            }
            let blob = public::read_bytes(records, record)?.unwrap_or_default();
            if !self.put(record, &blob, records.parent(&record), time_ms) {
                return Err(UNREADABLE_KEYS);
            }
        }
        Ok(())
    }

    /// Returns whether the record is usable.
    fn put(&mut self, id: RecordId, blob: &[u8], parent: Option<RecordId>, time_ms: u64) -> bool {
        let Some(record) = self.keyrings.reencrypt_record(id, blob) else { return false };
        let mut versions = BTreeSet::new();
        if id.kind() == Kind::Key {
            let entry = JournalEntry { records: vec![record.clone()] };
            let Ok(key) = SavedKey::decrypt(&entry, self.keyrings.source) else { return false };
            versions = key.lasting_versions();
        }
        // An earlier state matters only if the key has lost material since.
        let earlier = self.latest.remove(&id).filter(|it| !it.versions.is_subset(&versions));
        if let Some(earlier) = earlier {
            self.push(vec![earlier.record], earlier.time_ms);
        }
        self.latest.insert(id, SavedRecord { record, parent, time_ms, versions });
        true
    }

    /// Turns the last states into entries: a key with its policy, its aliases and its account.
    fn end_history(&mut self) {
        let latest = std::mem::take(&mut self.latest);
        let mut children = BTreeMap::<_, Vec<_>>::new();
        let mut keys = Vec::new();
        for (id, saved) in &latest {
            match id.kind() {
                Kind::Key | Kind::StoredKey => keys.push((*id, saved)),
                _ => children.entry(saved.parent).or_default().push(saved.record.clone()),
            }
        }
        keys.sort_by_key(|(_, saved)| saved.time_ms);
        for (id, saved) in keys {
            let mut records = vec![saved.record.clone()];
            records.extend(children.remove(&Some(id)).unwrap_or_default());
            let account = saved.parent.filter(|parent| parent.kind() == Kind::Account);
            records.extend(account.and_then(|it| latest.get(&it)).map(|it| it.record.clone()));
            self.push(records, saved.time_ms);
        }
    }

    fn push(&mut self, records: Vec<JournalRecord>, time_ms: u64) {
        self.staged.keys.push(JournalEntry { records });
        self.context.saved_ms.push(time_ms);
    }

    fn require_level(&mut self, level: u32) {
        self.staged.feature_level = self.staged.feature_level.max(level);
    }
}

/// Keeps the backup at `log_index` uncovered. It has the keys from before the objects around it, so an
/// import must still read it, and the retention must keep it.
fn leave_out(ranges: &mut Vec<LogRange>, log_index: u64) {
    let covers = |range: &mut LogRange| (range.first..=range.last).contains(&log_index);
    for LogRange { first, last } in Vec::from_iter(ranges.extract_if(.., covers)) {
        ranges.extend((first < log_index).then(|| LogRange { first, last: log_index - 1 }));
        ranges.extend((log_index < last).then(|| LogRange { first: log_index + 1, last }));
    }
    ranges.sort_by_key(|range| range.first);
}
