//! What the loops of the key journal (`backup::journal`) share with the backup job and the status.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use conclave_history::JournalTerms;
use conclave_kms::journal::{read_backlog, read_confirmed_object, read_settings};
use conclave_proto::Feature;
use conclave_proto::v1::JournalStatus;
use conclave_store::{ReadError, View, public};
use parking_lot::Mutex;

/// This node's progress with the journal.
#[derive(Debug, Default)]
pub(crate) struct JournalProgress {
    wants_backup: AtomicBool,
    lacks_repository: AtomicBool,
    is_superseded: AtomicBool,
    damaged_index: AtomicU64,
    checked_start: AtomicU64,
    restore: Mutex<RestoreOutcome>,
}

/// The result of this process's restore of saved keys.
#[derive(Clone, Debug, Default)]
pub(crate) struct RestoreOutcome {
    /// The keys that were created, or have gained versions.
    pub(crate) restored_keys: u64,
    /// The stored keys that were created or changed.
    pub(crate) restored_stored_keys: u64,
    /// The first skipped keys and stored keys, each with the reason.
    pub(crate) skipped_keys: Vec<String>,
    /// The first keys that came back without an alias, each with the alias.
    pub(crate) lost_aliases: Vec<String>,
}

impl JournalProgress {
    /// Whether this node leads, reaches the repository, and needs a backup for the journal.
    pub(crate) fn wants_backup(&self) -> bool {
        self.wants_backup.load(Ordering::Relaxed)
    }

    pub(crate) fn set_wants_backup(&self, wants_backup: bool) {
        self.wants_backup.store(wants_backup, Ordering::Relaxed);
    }

    /// Whether this node's last check has found another repository in its location, or none.
    pub(crate) fn lacks_repository(&self) -> bool {
        self.lacks_repository.load(Ordering::Relaxed)
    }

    pub(crate) fn set_lacks_repository(&self, lacks_repository: bool) {
        self.lacks_repository.store(lacks_repository, Ordering::Relaxed);
    }

    /// Whether this node's last check has found a backup of a later history.
    pub(crate) fn is_superseded(&self) -> bool {
        self.is_superseded.load(Ordering::Relaxed)
    }

    pub(crate) fn set_superseded(&self, is_superseded: bool) {
        self.is_superseded.store(is_superseded, Ordering::Relaxed);
    }

    /// Whether a backup at `log_index` is from before the last damage or gap that this node has found.
    pub(crate) fn precedes_damage(&self, log_index: u64) -> bool {
        log_index <= self.damaged_index()
    }

    pub(crate) fn damaged_index(&self) -> u64 {
        self.damaged_index.load(Ordering::Relaxed)
    }

    /// Asks the backup job for a backup after `log_index`.
    pub(crate) fn note_damage(&self, log_index: u64) {
        self.damaged_index.fetch_max(log_index, Ordering::Relaxed);
    }

    /// The last start of the journal for which the findings tell whether this node has the repository.
    pub(crate) fn checked_start(&self) -> u64 {
        self.checked_start.load(Ordering::Acquire)
    }

    pub(crate) fn set_checked_start(&self, start: u64) {
        self.checked_start.store(start, Ordering::Release);
    }

    pub(crate) fn restore_outcome(&self) -> RestoreOutcome {
        self.restore.lock().clone()
    }

    pub(crate) fn set_restore_outcome(&self, outcome: RestoreOutcome) {
        *self.restore.lock() = outcome;
    }
}

/// The state of the journal, from public records.
pub(crate) fn read_journal_status(view: &impl View) -> Result<JournalStatus, ReadError> {
    let backlog = read_backlog(view)?;
    let settings = read_settings(view)?;
    let confirmed = read_confirmed_object(view)?.unwrap_or_default();
    Ok(JournalStatus {
        mode: settings.mode.name().to_owned(),
        starts: settings.starts,
        repository: public::JOURNAL_REPOSITORY.read(view)?.unwrap_or_default().location,
        waiting_keys: backlog.keys,
        blocked_keys: backlog.blocked_keys,
        oldest_waiting_ms: backlog.oldest_ms.unwrap_or_default(),
        last_saved_ms: confirmed.confirmed_ms,
        last_object: confirmed.name,
        awaits_backup: match JournalTerms::read(view)? {
            Some(terms) => !terms.is_recorded(view)?,
            None => false,
        },
        continuous: Feature::ContinuousBackup.is_in(view.feature_level()),
        waiting_changes: 0,
    })
}

#[cfg(test)]
mod tests {
    use conclave_backup::{JournalCoverage, read_restores};
    use conclave_proto::record::{self, Backups};
    use conclave_seal::ShareEpochs;
    use conclave_seal::membership::Roster;
    use conclave_store::{AuditStart, MemoryStore, Write};
    use prost::Message;

    use super::*;

    #[test]
    fn no_reader_takes_a_malformed_record_for_absent_or_the_journal_for_off() {
        type Reader = fn(&MemoryStore) -> Option<ReadError>;
        let readers: [(_, Reader); 11] = [
            (public::JOURNAL_SETTINGS.id, |it| JournalTerms::read(it).err()),
            (public::DOMAIN_KEYS.id, |it| JournalTerms::read(it).err()),
            (public::OPERATOR_KEY.id, |it| JournalTerms::read(it).err()),
            (public::JOURNAL_SETTINGS.id, |it| read_journal_status(it).err()),
            (public::JOURNAL_OBJECT.id, |it| read_journal_status(it).err()),
            (public::JOURNAL_RESTORES.id, |it| read_restores(it).err()),
            (public::JOURNAL_RESTORES.id, |it| JournalCoverage::read(it, 1).err()),
            (public::MEMBERS.id, |it| JournalCoverage::read(it, 1).err()),
            (public::MEMBERS.id, |it| Roster::read(it).err()),
            (public::SHARE_EPOCH.id, |it| ShareEpochs::RECORD.read(it).err()),
            (public::AUDIT_START.id, |it| AuditStart::read(&[1; 16], it).err()),
        ];
        let journal = Some(record::JournalSettings { mode: 1, starts: 1 });
        let settings = Backups { journal, ..Backups::default() }.encode_to_vec();
        let domain_keys = record::DomainKeys { current: 1, ..Default::default() }.encode_to_vec();
        for (record, read) in readers {
            let mut store = MemoryStore::new([1; 16]);
            store.write(vec![Write::put(public::JOURNAL_SETTINGS.id, settings.clone())]);
            store.write(vec![Write::put(public::DOMAIN_KEYS.id, domain_keys.clone())]);
            store.write(vec![Write::put(record, vec![0xff])]);
            assert_eq!(read(&store).map(|error| error.record()), Some(record));
        }
    }
}
