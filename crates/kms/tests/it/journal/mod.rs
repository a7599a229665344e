//! The key journal, with a list of entries in place of the repository.
//!
//! Continuous backup saves every change, and marks only material that waits. The journal of 0.4
//! marks all new material, and saves only the marked keys. Most tests run with both.

mod accounts;
mod continuous;
mod erasure;
mod formats;
mod histories;
mod markers;
mod replicas;
mod require;
mod restore;
mod stored_keys;

use std::collections::{BTreeMap, BTreeSet};

use conclave_kms::journal::{
    RestoreKey, RestoredKey, SavedKey, UnsavedKeys, read_backlog, read_confirmed_object,
    read_unsaved,
};
use conclave_kms::{Caller, KeyId, Refusal, Request, Response};
use conclave_proto::record::{self, JournalEntry};
use conclave_proto::{Feature, v1};
use conclave_seeds::Levels;
use conclave_store::{Kind, MemoryStore, RecordId, View};
use prost::Message;

use crate::common::{CallResult, Service, decrypt};
use crate::import_helpers::describe;

/// The feature level of 0.4, whose journal has only keys.
const KEYS_ONLY_LEVEL: u32 = 14;

/// Runs `test` at the newest feature level, and at that of each release with a journal.
#[expect(clippy::print_stdout, reason = "the output of a test")]
fn at_each_level(mut test: impl FnMut(u32)) {
    for level in Levels::having(Feature::KeyJournal).iter() {
        println!("at feature level {level}");
        test(level);
    }
}

fn is_continuous(store: &MemoryStore) -> bool {
    Feature::ContinuousBackup.is_in(store.feature_level())
}

/// The backlog after new material for one key, which does not wait.
fn one_unblocked(level: u32) -> [u32; 2] {
    if Feature::ContinuousBackup.is_in(level) { [0, 0] } else { [1, 0] }
}

/// The entry that a salvage makes of a key or a stored key. `None` if the record is gone.
fn salvage_entry(store: &MemoryStore, record: RecordId) -> Option<JournalEntry> {
    store.digest(&record)?;
    let parts = [Kind::KeyPolicy, Kind::Alias].map(|kind| store.list(kind, None, usize::MAX));
    let parts = parts.into_iter().flatten().filter(|it| store.parent(it) == Some(record));
    let account = store.parent(&record).filter(|parent| parent.kind() == Kind::Account);
    let read = |id: RecordId| record::JournalRecord {
        id: id.to_bytes().to_vec(),
        blob: store.blob(&id).unwrap().unwrap().to_vec(),
    };
    let records = [record].into_iter().chain(parts).chain(account);
    Some(JournalEntry { records: records.map(read).collect() })
}

fn set_mode(mode: &str) -> v1::SetBackupJournalRequest {
    v1::SetBackupJournalRequest { mode: mode.to_owned(), adopt: false }
}

fn rotate(key: &str) -> v1::RotateKeyOnDemandRequest {
    v1::RotateKeyOnDemandRequest { key_id: key.to_owned() }
}

fn enable(key: &str) -> v1::EnableKeyRequest {
    v1::EnableKeyRequest { key_id: key.to_owned() }
}

fn disable(key: &str) -> v1::DisableKeyRequest {
    v1::DisableKeyRequest { key_id: key.to_owned() }
}

fn record_of(kind: Kind, key: &str) -> RecordId {
    RecordId::new(kind, *KeyId::parse(key).unwrap().bytes())
}

/// The effect, the number of added versions, and the flags.
fn restore_line(restored: &RestoredKey) -> String {
    let flags = [
        (restored.is_disabled, " disabled"),
        (restored.is_rotation_undone, " undone"),
        (restored.has_unfit_material, " unfit"),
    ];
    let flags: String = flags.iter().filter(|(is_set, _)| *is_set).map(|(_, text)| *text).collect();
    format!("{:?} +{}{flags}", restored.effect, restored.versions)
}

impl Service {
    pub(crate) fn with_journal(mut self, mode: &str) -> Self {
        self.start_journal(mode);
        self
    }

    pub(crate) fn start_journal(&mut self, mode: &str) {
        self.call("olga", set_mode(mode)).reply.unwrap();
    }

    fn as_node(&mut self, request: &Request) -> CallResult {
        self.call_as(&Caller::node("node-1"), request)
    }

    fn unsaved(&self) -> UnsavedKeys {
        read_unsaved(&self.store, None, usize::MAX).unwrap()
    }

    /// The numbers of marked keys and of blocked keys.
    fn backlog(&self) -> [u32; 2] {
        let backlog = read_backlog(&self.store).unwrap();
        [backlog.keys, backlog.blocked_keys]
    }

    /// The requests that confirm `unsaved` as the next object.
    fn save_requests(&self, unsaved: &UnsavedKeys) -> Vec<Request> {
        let previous = read_confirmed_object(&self.store).unwrap().unwrap_or_default();
        let name = format!("keys/{}", self.store.applied());
        unsaved.save_requests(&record::ConfirmedObject { name, ..Default::default() }, &previous)
    }

    /// A round of the leader. Returns the entries of the object, or those that a salvage takes from
    /// its changes.
    pub(crate) fn save_keys(&mut self) -> Vec<JournalEntry> {
        let mut unsaved = self.unsaved();
        let writes = self.store.take_changes().into_iter().flat_map(|change| change.writes);
        let mut changed = BTreeSet::from_iter(writes.map(|write| write.record));
        changed.retain(|record| matches!(record.kind(), Kind::Key | Kind::StoredKey));
        unsaved.entries.extend(changed.into_iter().filter_map(|it| salvage_entry(&self.store, it)));
        for request in self.save_requests(&unsaved) {
            self.as_node(&request).reply.unwrap();
        }
        // The confirmation has only released material that is saved.
        self.store.take_changes();
        unsaved.entries
    }

    fn release_keys(&mut self) {
        while let Some(request) = Request::release_keys(&self.store).unwrap() {
            self.as_node(&request).reply.unwrap();
        }
    }

    /// As in a recovery from the present store, which only gains if it has continuous backup.
    fn restore_requests(&self, entries: &[JournalEntry]) -> Vec<RestoreKey> {
        let mut by_key: BTreeMap<KeyId, Vec<SavedKey>> = BTreeMap::new();
        for entry in entries {
            let saved = SavedKey::decrypt(entry, &self.keyring).unwrap();
            by_key.entry(saved.id()).or_default().push(saved);
        }
        let requests = by_key.into_values().map(|saved| RestoreKey::new(saved).unwrap());
        requests.map(|request| request.only_adding(is_continuous(&self.store))).collect()
    }

    /// Returns to `backup`, and adds `entries`. Checks each result against its preview.
    pub(crate) fn restore_keys(
        &mut self,
        backup: &MemoryStore,
        entries: &[JournalEntry],
    ) -> Vec<Result<RestoredKey, Refusal>> {
        self.store = backup.clone();
        let mut results = Vec::new();
        for request in self.restore_requests(entries) {
            let preview = request.preview(&self.store, &self.keyring, None).unwrap();
            let result = self.as_node(&request.into()).reply.map(|response| match response {
                Response::RestoredKey(restored) => *restored,
                other => panic!("{other:?}"),
            });
            assert_eq!(preview.as_ref().map(restore_line), result.as_ref().map(restore_line));
            results.push(result);
        }
        results
    }

    /// Like [`Self::restore_keys`], for the entries of one key.
    #[track_caller]
    fn restore_key(&mut self, backup: &MemoryStore, entries: &[JournalEntry]) -> String {
        let [result] = self.restore_keys(backup, entries).try_into().unwrap();
        restore_line(&result.unwrap())
    }

    fn stored_key(&self, key: &str) -> Option<record::Key> {
        let record = record_of(Kind::Key, key);
        Some(self.decode_key(record, &self.store.blob(&record).unwrap()?))
    }

    fn decode_key(&self, record: RecordId, blob: &[u8]) -> record::Key {
        record::Key::decode(self.keyring.decrypt_record(&record, blob).unwrap().expose()).unwrap()
    }

    /// The state and the number of versions.
    fn key_line(&mut self, key: &str) -> String {
        let found = describe(self, key);
        format!("{} v{}", found.key_state, found.versions)
    }

    fn can_decrypt(&mut self, ciphertext: &[u8]) -> bool {
        self.call("uma", decrypt(ciphertext)).reply.is_ok()
    }

    /// The version that an Encrypt uses.
    fn version_in_use(&mut self, key: &str) -> u32 {
        let ciphertext = self.encrypt(key, b"x");
        conclave_kms::ciphertext::Envelope::parse(&ciphertext).unwrap().header.version
    }
}
