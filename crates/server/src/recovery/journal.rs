//! Reads the key journal for a recovery, a restore or a promotion, offline.
//!
//! 1. Read the objects that the source does not cover. Only the source's identity key and its
//!    successors count, so a node that was stolen before the last new operator shares forges nothing.
//! 2. Decrypt each key. After a rotation of the domain key, and in another history, that takes the
//!    keyring of a newer backup.
//! 3. Encrypt the key under the source's domain key, so that the recovered node needs nothing else.
//! 4. Work out what each key and each stored key adds, for the statement to the operators.

use std::collections::BTreeSet;

use conclave_backup::{
    BackupError, Journal, JournalCoverage, JournalFault, JournalObject, ObjectName, Repository,
};
use conclave_crypto::SystemEntropy;
use conclave_kms::journal::{
    RestoreEffect, RestoreKey, RestoreStoredKey, SavedKey, SavedStoredKey, StoredKeyPreview,
    entry_key, entry_stored_key, read_backlog, read_confirmed_object, read_settings,
    reencrypt_entry,
};
use conclave_pki::RegionName;
use conclave_proto::record::{JournalEntry, LogRange, StagedKeys, Unsaved};
use conclave_replica::recovery::read_keeping;
use conclave_seal::{DomainId, Keyring};
use conclave_store::{Kind, MemoryStore, RecordId, View, public};
use zeroize::Zeroizing;

use crate::data_dir::files::FORMAT;
use crate::key_journal::{UNFIT_MATERIAL, group_by_key};
use crate::recovery::backup::open_backup;
use crate::recovery::error::RecoverError;
use crate::recovery::saved_keys::{JournalSummary, KeySummary, SavedKeys, SkippedKey};
use crate::recovery::source::{LockedSource, OpenedSource, RecoveryInput};

/// The operators' choices that affect the keys from the journal.
#[derive(Clone, Debug, Default)]
pub struct JournalOptions {
    /// Objects from after this cluster time are ignored.
    pub until_ms: Option<u64>,
    /// The region that the recovery adds. A residency rule may then keep a key out.
    pub add_region: Option<RegionName>,
}

/// Finds the key versions in `repository` that the source lacks. A faulty object is named in the
/// summary, and does not affect the others.
///
/// # Errors
/// If the source is unusable, or the shares do not open it.
pub async fn read_saved_keys(
    from: &RecoveryInput,
    repository: &Repository,
    operator_shares: &[Zeroizing<String>],
    options: &JournalOptions,
) -> Result<SavedKeys, RecoverError> {
    let locked = LockedSource::open(from)?;
    let contents = locked.read(false).await?;
    let opened = locked.authenticate(contents, operator_shares)?;
    collect_saved_keys(&opened, repository, operator_shares, options).await
}

pub(super) async fn collect_saved_keys(
    opened: &OpenedSource,
    repository: &Repository,
    operator_shares: &[Zeroizing<String>],
    options: &JournalOptions,
) -> Result<SavedKeys, RecoverError> {
    let OpenedSource { contents, summary: source, .. } = opened;
    let keyring = opened.keyring()?;
    let signer = keyring.identity_key().keys().domain();
    let coverage = JournalCoverage::read(&contents.keys, source.committed_index)?;
    let mut summary = JournalSummary { mode: source.terms.journal_mode, ..Default::default() };
    let mut journal = repository.read_journal(signer, &coverage).await.unwrap_or_else(|error| {
        summary.listing_error = Some(error.to_string());
        Journal::default()
    });
    match read_blocked_keys(opened, repository, signer).await {
        Ok(objects) => journal.objects.extend(objects),
        Err(BackupError::Record(error)) => return Err(error.into()),
        Err(error) => summary.listing_error = Some(error.to_string()),
    }
    if source.terms.has_journal() && journal.objects.is_empty() {
        summary.unread_location = find_unread_location(&contents.keys, repository).await?;
    }
    summary.ignored_objects = options.until_ms.map_or(0, |until_ms| journal.drop_after(until_ms));
    // The entries of the newest history count as the newest, whatever its log index.
    let mut objects = std::mem::take(&mut journal.objects);
    objects.sort_by_key(|object| (object.recovery_ms, object.name));

    let mut keyrings = Keyrings {
        source: &keyring,
        newer: Vec::new(),
        tried: BTreeSet::new(),
        backups: None,
        repository,
        operator_shares,
        signer,
    };
    let starts = read_settings(&contents.keys)?.starts;
    let mut staged = StagedKeys { format: FORMAT, ..StagedKeys::default() };
    let mut saved_ms = Vec::new();
    for mut object in objects {
        let entries = std::mem::take(&mut object.keys);
        let mut is_complete = true;
        for entry in &entries {
            let Some(entry) = keyrings.reencrypt(entry, &object).await else {
                is_complete = false;
                continue;
            };
            staged.keys.push(entry);
            staged.feature_level = staged.feature_level.max(object.feature_level);
            saved_ms.push(object.time_ms);
        }
        summary.was_interrupted |= object.journal_starts > starts;
        if is_complete {
            journal.objects.push(object);
        } else {
            let JournalObject { name, backup, operator_generation: generation, .. } = object;
            journal.problems.push(JournalFault::Undecryptable { backup, generation }.of(name));
        }
    }
    staged.objects = journal.unbroken_ranges();
    summary.problems = journal.problems;
    summary.last_ms = saved_ms.iter().copied().max();
    summary.raised_level = Some(staged.feature_level).filter(|it| *it > source.terms.feature_level);
    let staged = Some(staged).filter(|staged| !staged.keys.is_empty());
    if let Some(staged) = &staged {
        let preview = Preview { opened, keyring: &keyring, options };
        preview.add_keys(&staged.keys, &saved_ms, &mut summary).await?;
    }
    Ok(SavedKeys { source: source.clone(), staged, summary })
}

/// The recorded location of the journal, unless `repository` shows that it is from there.
async fn find_unread_location(
    records: &MemoryStore,
    repository: &Repository,
) -> Result<Option<String>, RecoverError> {
    let adopted = public::JOURNAL_REPOSITORY.read(records)?.unwrap_or_default();
    if !adopted.id.is_empty() {
        let is_read = repository.has_identity(&adopted.id).await.unwrap_or(false);
        return Ok((!is_read).then_some(adopted.location));
    }
    // The repositories of version 0.4 have no identity.
    let backups = public::VERIFIED_BACKUPS.read(records)?.unwrap_or_default().backups;
    let Some(scheduled) = backups.into_iter().rfind(|backup| backup.journal.is_some()) else {
        return Ok(None);
    };
    Ok(repository.manifest(&scheduled.id).await.is_err().then_some(scheduled.location))
}

/// The saved states of keys that still wait for the journal in the source.
///
/// A backup between the writing of an object and its confirmation covers that object, and yet has
/// the material as unusable. Clients may have used it since, so it must decrypt after the restore.
/// Without the object, it becomes usable with the first backup of the new history.
async fn read_blocked_keys(
    OpenedSource { contents, .. }: &OpenedSource,
    repository: &Repository,
    signer: DomainId,
) -> Result<Vec<JournalObject>, BackupError> {
    let records = &contents.keys;
    if read_backlog(records)?.blocked_keys == 0 {
        return Ok(Vec::new());
    }
    let confirmed = read_confirmed_object(records)?;
    let first = confirmed.and_then(|it| ObjectName::parse(&it.name)).map_or(1, |it| it.log_index);
    let others = JournalCoverage::outside(LogRange { first, last: contents.committed_index });
    let mut blocked = BTreeSet::new();
    for marker in records.list(Kind::Unsaved, None, usize::MAX) {
        if public::read_message::<Unsaved>(records, marker)?.is_some_and(|it| it.blocks_use) {
            blocked.insert(*marker.id());
        }
    }
    let is_blocked = |entry: &JournalEntry| {
        let key = entry.records.first().and_then(|record| RecordId::parse(&record.id).ok());
        key.is_some_and(|key| blocked.contains(key.id()))
    };
    let coverage = JournalCoverage::read(records, contents.committed_index)?;
    let mut objects = repository.read_journal(signer, &others).await?.objects;
    objects.retain_mut(|object| {
        object.keys.retain(is_blocked);
        coverage.covers(object.name.log_index) && !object.keys.is_empty()
    });
    Ok(objects)
}

/// The keyring of the source, and those of the backups that were needed so far.
struct Keyrings<'a> {
    source: &'a Keyring,
    newer: Vec<Keyring>,
    /// The ids of the backups that were opened, or cannot be opened.
    tried: BTreeSet<String>,
    /// The ids of all backups, oldest first, once they are needed.
    backups: Option<Vec<String>>,
    repository: &'a Repository,
    operator_shares: &'a [Zeroizing<String>],
    signer: DomainId,
}

impl Keyrings<'_> {
    /// The entry under the source's domain key. Two histories use the same numbers for different
    /// domain keys, so only a trial tells which keyring opens the entry.
    async fn reencrypt(
        &mut self,
        entry: &JournalEntry,
        object: &JournalObject,
    ) -> Option<JournalEntry> {
        loop {
            for keyring in self.newer.iter().rev().chain([self.source]) {
                if let Ok(entry) = reencrypt_entry(entry, keyring, self.source, &mut SystemEntropy)
                {
                    return Some(entry);
                }
            }
            let id = self.next_backup(object).await?;
            if let Ok(keyring) = self.open(&id).await {
                self.newer.push(keyring);
            }
        }
    }

    /// The backup that the object names, and then all others: that one may be damaged or deleted.
    async fn next_backup(&mut self, object: &JournalObject) -> Option<String> {
        if self.tried.insert(object.backup.clone()) {
            return Some(object.backup.clone());
        }
        if self.backups.is_none() {
            self.backups = Some(self.repository.ids().await.unwrap_or_default());
        }
        let id = self.backups.as_ref()?.iter().rfind(|id| !self.tried.contains(*id))?.clone();
        self.tried.insert(id.clone());
        Some(id)
    }

    async fn open(&self, id: &str) -> Result<Keyring, RecoverError> {
        let signed = self.repository.manifest(id).await.map_err(|defect| defect.of(id))?;
        let manifest = signed.authenticate(self.signer).map_err(|defect| defect.of(id))?;
        let snapshot = self.repository.download_snapshot(manifest).await?;
        open_backup(&signed, &snapshot, self.operator_shares)
    }
}

/// Decides each `RestoreKey` and `RestoreStoredKey` as the recovered node will, without a commit.
struct Preview<'a> {
    opened: &'a OpenedSource,
    keyring: &'a Keyring,
    options: &'a JournalOptions,
}

impl Preview<'_> {
    /// `saved_ms` has the time of each entry.
    async fn add_keys(
        &self,
        entries: &[JournalEntry],
        saved_ms: &[u64],
        summary: &mut JournalSummary,
    ) -> Result<(), RecoverError> {
        let is_kept = |kind| !matches!(kind, Kind::Grant | Kind::KeyPolicy | Kind::Alias);
        let records = read_keeping(&self.opened.locked.source, is_kept).await?.keys;
        let regions = self.regions()?;
        let mut stored_keys =
            StoredKeyPreview::new(&records, self.keyring, self.stored_key_requests(entries)?);
        for states in group_by_key(entries, entry_key) {
            let saved = states.entries.iter().map(|entry| SavedKey::decrypt(entry, self.keyring));
            let saved: Result<Vec<_>, _> = saved.collect();
            let restore = saved.ok().and_then(RestoreKey::new).ok_or_else(unreadable)?;
            let key_id = states.id.to_string();
            stored_keys.add_key(&restore, regions.as_deref()).map_err(|_| unreadable())?;
            let preview = restore.preview(&records, self.keyring, regions.as_deref());
            let restored = match preview.map_err(|_| unreadable())? {
                Ok(restored) => restored,
                Err(refusal) => {
                    summary.skipped.push(SkippedKey { key_id, reason: refusal.to_string() });
                    continue;
                }
            };
            if restored.has_unfit_material {
                let reason = UNFIT_MATERIAL.to_owned();
                summary.skipped.push(SkippedKey { key_id: key_id.clone(), reason });
            } else if restored.effect != RestoreEffect::Destroyed {
                summary.change_times_ms.insert(key_id.clone(), restore.change_times_ms());
            }
            let is_new = match restored.effect {
                RestoreEffect::Created => true,
                RestoreEffect::Extended => false,
                RestoreEffect::Unchanged | RestoreEffect::Destroyed => continue,
            };
            summary.missing_accounts.extend(restored.missing_account);
            summary.keys.push(KeySummary {
                key_id,
                is_new,
                is_disabled: restored.is_disabled,
                is_rotation_undone: restored.is_rotation_undone,
                versions: restored.versions,
                saved_ms: saved_ms[states.last_position],
            });
        }
        let source_ms = self.opened.summary.time_ms;
        summary.stored_keys = stored_keys.finish(source_ms).map_err(|_| unreadable())?;
        for (id, reason) in &summary.stored_keys.skipped {
            summary.skipped.push(SkippedKey { key_id: id.to_string(), reason: reason.clone() });
        }
        Ok(())
    }

    fn stored_key_requests(
        &self,
        entries: &[JournalEntry],
    ) -> Result<Vec<RestoreStoredKey>, RecoverError> {
        let mut requests = Vec::new();
        for states in group_by_key(entries, entry_stored_key) {
            let saved = states.entries.iter().map(|it| SavedStoredKey::decrypt(it, self.keyring));
            let saved: Result<Vec<_>, _> = saved.collect();
            requests.push(saved.ok().and_then(RestoreStoredKey::new).ok_or_else(unreadable)?);
        }
        Ok(requests)
    }

    /// The allowed regions after the recovery. `None`: every region.
    fn regions(&self) -> Result<Option<Vec<String>>, RecoverError> {
        let Some(placement) = &self.opened.summary.terms.placement else { return Ok(None) };
        let added = self.options.add_region.as_ref().map(AsRef::<str>::as_ref);
        Ok(Some(match added.filter(|added| !placement.allows(added)) {
            Some(added) => placement.with_region(added)?.to_record().regions,
            None => placement.to_record().regions,
        }))
    }
}

fn unreadable() -> RecoverError {
    RecoverError::NotInitialized("readable keys")
}
