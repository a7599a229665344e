//! What the loops of the key journal (`backup::journal`) share with the backup job, the status
//! and the offline step of a recovery.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};

use conclave_backup::Manifest;
use conclave_kms::journal::{JournalMode, read_backlog, read_confirmed_object, read_settings};
use conclave_proto::record::{Backups, JournalBase, JournalEntry, VerifiedBackup};
use conclave_proto::v1::JournalStatus;
use conclave_seal::OperatorKeyRecord;
use conclave_seal::keyring::rotation::DomainKeyEpochs;
use conclave_seal::membership::{LastRecovery, Roster};
use conclave_store::{Kind, RecordId, View};
use parking_lot::Mutex;
use prost::Message;

/// Why a part of a key's saved material is skipped.
pub(crate) const UNFIT_MATERIAL: &str = "some saved material does not fit the key with this id";

/// The records that decide which backups the journal can extend.
///
/// Such a backup is of this history, opens with the present operator shares, and has the present
/// domain key, and so all keys that encrypt a record. It is also from after the last start of the
/// journal, because older key versions have no markers.
#[derive(Debug)]
pub(crate) struct JournalTerms {
    pub(crate) mode: JournalMode,
    pub(crate) base: JournalBase,
    pub(crate) operator: OperatorKeyRecord,
    pub(crate) history: LastRecovery,
}

/// This node's progress with the journal.
#[derive(Debug, Default)]
pub(crate) struct JournalProgress {
    wants_backup: AtomicBool,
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

/// All saved states of one key or stored key.
pub(crate) struct KeyStates<'a, Id> {
    pub(crate) id: Id,
    /// Oldest first.
    pub(crate) entries: Vec<&'a JournalEntry>,
    /// The position of the last state among the entries of all keys.
    pub(crate) last_position: usize,
}

impl JournalTerms {
    /// `None` while the journal is off.
    pub(crate) fn read(view: &impl View) -> Option<Self> {
        let settings = read_settings(view).ok().filter(|it| it.mode != JournalMode::Off)?;
        let domain_key = DomainKeyEpochs::read(view).ok()??.current;
        let operator = view.blob(&RecordId::singleton(Kind::OperatorKey)).ok()??;
        Some(Self {
            mode: settings.mode,
            base: JournalBase { domain_key, starts: settings.starts },
            operator: OperatorKeyRecord::parse(&operator).ok()?,
            history: Roster::read(view)?.last_recovery(),
        })
    }

    /// Whether the journal can extend this backup of the node's own history.
    pub(crate) fn accepts(&self, backup: &Manifest) -> bool {
        backup.journal == Some(self.base)
            && backup.operator_generation == self.operator.generation.0
    }

    /// Whether a node has verified and recorded a backup that the journal can extend.
    pub(crate) fn is_recorded(&self, view: &impl View) -> bool {
        self.scheduled_backups(view).iter().any(|backup| {
            backup.journal == Some(self.base)
                && backup.operator_generation == self.operator.generation.0
        })
    }

    /// The recorded backups of this history in the nodes' own repositories, oldest first.
    pub(crate) fn scheduled_backups(&self, view: &impl View) -> Vec<VerifiedBackup> {
        let blob = view.blob(&RecordId::singleton(Kind::Backups)).ok().flatten();
        let list = blob.and_then(|blob| Backups::decode(&*blob).ok());
        let mut backups = list.unwrap_or_default().backups;
        backups.retain(|it| it.journal.is_some() && self.history.precedes(it.log_index));
        backups
    }
}

impl JournalProgress {
    /// Whether this node leads, reaches the repository, and needs a backup for the journal.
    pub(crate) fn wants_backup(&self) -> bool {
        self.wants_backup.load(Ordering::Relaxed)
    }

    pub(crate) fn set_wants_backup(&self, wants_backup: bool) {
        self.wants_backup.store(wants_backup, Ordering::Relaxed);
    }

    pub(crate) fn restore_outcome(&self) -> RestoreOutcome {
        self.restore.lock().clone()
    }

    pub(crate) fn set_restore_outcome(&self, outcome: RestoreOutcome) {
        *self.restore.lock() = outcome;
    }
}

/// The state of the journal, from public records. `None` if a record is unreadable.
pub(crate) fn read_journal_status(view: &impl View) -> Option<JournalStatus> {
    let backlog = read_backlog(view).ok()?;
    Some(JournalStatus {
        mode: read_settings(view).ok()?.mode.name().to_owned(),
        waiting_keys: backlog.keys,
        blocked_keys: backlog.blocked_keys,
        oldest_waiting_ms: backlog.oldest_ms.unwrap_or_default(),
        last_saved_ms: read_confirmed_object(view).ok()?.map_or(0, |object| object.confirmed_ms),
        awaits_backup: JournalTerms::read(view).is_some_and(|terms| !terms.is_recorded(view)),
    })
}

/// Groups those of `entries`, which are oldest first, that `id_of` gives an id. The key with the
/// newest state comes last.
pub(crate) fn group_by_key<Id: Copy + Ord>(
    entries: &[JournalEntry],
    id_of: fn(&JournalEntry) -> Option<Id>,
) -> Vec<KeyStates<'_, Id>> {
    let mut keys = BTreeMap::new();
    for (position, entry) in entries.iter().enumerate() {
        let Some(id) = id_of(entry) else { continue };
        let states =
            keys.entry(id).or_insert(KeyStates { id, entries: Vec::new(), last_position: 0 });
        states.entries.push(entry);
        states.last_position = position;
    }
    let mut keys: Vec<_> = keys.into_values().collect();
    keys.sort_by_key(|key| key.last_position);
    keys
}
