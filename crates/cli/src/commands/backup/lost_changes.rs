//! The changes that a restore would undo, from the audit entries after the backup.
//!
//! The entries come from the key journal, the audit archive, an export, or a newer backup. Without any,
//! nobody can know the changes, and the report says so.

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::RangeInclusive,
    path::PathBuf,
};

use conclave_analysis::change_list::{ChangeList, is_change};
use conclave_analysis::locked_out::LockedOutClients;
use conclave_audit::VerifierKey;
use conclave_audit::{
    Expectation, Hash, Verifier,
    export::{DecryptedEntry, Line},
};
use conclave_backup::{BackupError, Manifest, Repository, SignedManifest, read_segment};
use conclave_history::JournalSummary;
use conclave_proto::audit::Entry;
use conclave_seal::Keyring;
use serde_json::{Value, json};

use crate::{
    app::App,
    commands::{audit::history::HistoryReader, recover::saved_keys::drop_salvaged},
    error::CliError,
    time::utc,
};

/// The successful changes after a backup.
///
/// An earlier recovery can have split the history. So entries are identified by their place in the
/// Raft log, and the changes of all histories are listed.
pub(super) struct LostChanges {
    /// The number of audit entries in the backup.
    backup_size: u64,
    /// The chain hash and the time of the last known entry of each history.
    tips: BTreeMap<Hash, u64>,
    /// The last chain hashes of the newer backups that no source has covered yet.
    pub(super) uncovered: BTreeSet<Hash>,
    /// The log index and the position of each change that is listed.
    seen: BTreeSet<(u64, u32)>,
    /// The log indexes that the replay covers.
    replayed: RangeInclusive<u64>,
    /// The cluster time that the replay reaches.
    replayed_ms: u64,
    /// The cluster time that the audit archive reaches.
    archived_ms: u64,
    changes: ChangeList,
    pub(super) clients: LockedOutClients,
}

impl LostChanges {
    pub(super) fn after(
        backup: &Manifest,
        newer: &[SignedManifest],
        journal: &JournalSummary,
    ) -> Self {
        let checkpoint = &backup.checkpoint;
        Self {
            backup_size: checkpoint.size,
            tips: BTreeMap::from([(checkpoint.head, checkpoint.time_ms)]),
            uncovered: newer.iter().map(|it| it.unauthenticated().checkpoint.head).collect(),
            seen: BTreeSet::new(),
            archived_ms: 0,
            replayed: backup.log_index..=journal.replay.as_ref().map_or(0, |it| it.log_index),
            replayed_ms: journal.replay.as_ref().map_or(0, |it| it.time_ms),
            changes: ChangeList::default(),
            clients: LockedOutClients::default(),
        }
    }

    /// Takes the entries of consecutive exports.
    pub(super) fn add_history(
        &mut self,
        paths: &[PathBuf],
        backup: &Manifest,
        given_key: Option<VerifierKey>,
    ) -> Result<(), CliError> {
        let mut before = backup.checkpoint.head;
        read_history(paths, std::slice::from_ref(backup), given_key, |exported| {
            if exported.index >= self.backup_size {
                self.add(
                    std::mem::replace(&mut before, exported.hash),
                    exported.hash,
                    (exported.data.log_index, exported.data.position),
                    &exported.entry,
                );
            }
        })
    }

    /// Takes the changes in the summaries that continue `backup`, if an archive is given.
    pub(super) async fn add_archive(
        &mut self,
        app: &App,
        backup: &Manifest,
    ) -> Result<(), CliError> {
        let key = app.audit_key().unwrap_or_else(|_| backup.audit_key.clone());
        let Some(archive) = app.offline_archive(key).await? else { return Ok(()) };
        let end = Expectation { size: backup.checkpoint.size, hash: backup.checkpoint.head };
        let reading = archive.visit_later_summaries(
            &end,
            backup.checkpoint.time_ms,
            &backup.audit_key,
            |summary| {
                self.archived_ms = self.archived_ms.max(summary.link.last_ms);
                for (place, entry) in
                    summary.entries().filter(|(it, _)| it.index >= backup.checkpoint.size)
                {
                    self.list((place.log_index, place.position), entry);
                }
            },
        );
        Ok(app.wait("reading the audit archive", reading).await?)
    }

    /// Takes the entry that leads from the chain hash `before` to `hash`.
    fn add(&mut self, before: Hash, hash: Hash, revision: (u64, u32), entry: &Entry) {
        self.tips.remove(&before);
        self.tips.insert(hash, entry.time_ms);
        self.uncovered.remove(&hash);
        self.list(revision, entry);
    }

    fn list(&mut self, revision: (u64, u32), entry: &Entry) {
        if is_change(entry) && !self.replayed.contains(&revision.0) && self.seen.insert(revision) {
            self.changes.add(entry);
            self.clients.add_entry(entry);
        }
    }

    /// Takes the entries of the `newer` backup that `backup` lacks. `newer` has the keyring
    /// `keyring`, and may be of a history that has split off before `backup`.
    ///
    /// # Errors
    /// If `newer` is invalid, or the kept audit logs of the two backups do not meet.
    pub(super) async fn add_backup(
        &mut self,
        repository: &Repository,
        backup: &Manifest,
        newer: &Manifest,
        keyring: &Keyring,
    ) -> Result<(), CliError> {
        let mut is_continued = false;
        for segment in &newer.segments {
            // All histories cut their common entries into the same segments.
            let own = backup.segments.iter().find(|own| own.number == segment.number);
            is_continued |=
                segment.hash_before == own.map_or(backup.checkpoint.head, |own| own.hash_before);
            if !is_continued || own.is_some_and(|own| own.hash == segment.hash) {
                continue;
            }
            let mut common = BTreeSet::new();
            if let Some(own) = own.filter(|own| own.hash_before == segment.hash_before) {
                let file = repository.segment_file(backup, own).await?;
                read_segment(backup.domain.0, own, &file, |entry| _ = common.insert(entry.hash))
                    .map_err(|defect| defect.of(&backup.id))?;
            }
            let file = repository.segment_file(newer, segment).await?;
            let (mut before, mut is_readable) = (segment.hash_before, true);
            let read = read_segment(newer.domain.0, segment, &file, |entry| {
                let hash = entry.hash.as_slice().try_into().unwrap_or_default();
                if is_readable && !common.contains(&entry.hash) {
                    match keyring.decrypt_entry(&entry.entry.unwrap_or_default()) {
                        Ok(decrypted) => self.add(
                            before,
                            hash,
                            (entry.log_index, entry.position),
                            &decrypted.entry,
                        ),
                        Err(_) => is_readable = false,
                    }
                }
                before = hash;
            });
            read.map_err(|defect| BackupError::Invalid { id: newer.id.clone(), defect })?;
            if !is_readable {
                return Err(CliError::NotDone("an audit entry cannot be decrypted".to_owned()));
            }
        }
        match is_continued {
            true => Ok(()),
            false => Err(CliError::NotDone("its audit log does not continue this backup".into())),
        }
    }

    /// Takes the saved changes that are not replayed, and drops what the salvage brings back.
    pub(super) fn add_journal(&mut self, journal: &JournalSummary) {
        for (revision, entry) in &journal.left_out {
            entry.iter().for_each(|it| self.list((revision.log_index.0, revision.position), it));
        }
        drop_salvaged(&mut self.changes, journal);
    }

    fn known_until(&self) -> String {
        utc(self
            .tips
            .values()
            .copied()
            .min()
            .unwrap_or_default()
            .max(self.replayed_ms)
            .max(self.archived_ms))
    }

    pub(super) fn to_text(&self) -> String {
        let until = self.known_until();
        let mut text = self.changes.to_text();
        if text.is_empty() {
            text += &format!("\nUntil {until}, no change is known that the restore would undo.\n");
        } else {
            text.insert_str(0, "\nThe restore undoes these changes:\n");
        }
        text += &self.clients.to_text();
        if self.tips.len() > 1 {
            text += "\nA recovery has split the history. The list covers all known histories.\n";
        }
        if self.replayed_ms > 0 {
            return format!(
                "{text}\nIf the key journal has missed or lost a change after {until}, that change is undone \
                 too. Only a later export of the audit log can show it (--history).\n"
            );
        }
        format!(
            "{text}\nAll changes after {until} are undone too, and cannot be listed. An export of \
             the audit log from after this time would show more (--history).\n\
             Certificates that were revoked after the backup work again. Nodes refuse the \
             certificates that an issuing CA has issued after the backup, so a client that has \
             enrolled or renewed twice since then needs a new token.\n"
        )
    }

    pub(super) fn to_json(&self) -> Value {
        let changes = self.changes.to_json();
        json!({
            "known_until": self.known_until(),
            "histories": self.tips.len(),
            "changes": changes,
            "locked_out": self.clients.to_json(),
        })
    }
}

/// Verifies that consecutive exports of the audit log extend all `backups`, and gives each entry to `take`.
/// The last export has the audit key of the last backup, or after a replacement the `given_key`.
pub(super) fn read_history(
    paths: &[PathBuf],
    backups: &[Manifest],
    given_key: Option<VerifierKey>,
    mut take: impl FnMut(&DecryptedEntry),
) -> Result<(), CliError> {
    let checkpoints = backups.iter().map(|backup| &backup.checkpoint);
    let expectations = checkpoints.map(|it| Expectation { size: it.size, hash: it.head }).collect();
    let audit_key = backups.last().map(|backup| backup.audit_key.clone());
    let mut history = HistoryReader::new(Verifier::new(audit_key, expectations).partial());
    history.read_files(paths, |line, _| {
        if let Line::Entry(exported) = line {
            take(exported);
        }
    })?;
    let signer = history.verifier.finish_with_any_key()?.signed_by;
    if given_key.as_ref() != Some(&signer) {
        history.verifier.check_key(&signer)?;
    }
    Ok(())
}
