//! The key journal, with a list of entries in place of the repository.

mod accounts;
mod continuous;
mod formats;
mod histories;
mod markers;
mod replicas;
mod require;
mod restore;
mod stored_keys;

use std::collections::BTreeMap;

use conclave_kms::journal::{
    RestoreKey, RestoredKey, SavedKey, UnsavedKeys, read_backlog, read_confirmed_object,
    read_unsaved,
};
use conclave_kms::{Caller, KeyId, Refusal, Request, Response};
use conclave_proto::record::{self, JournalEntry};
use conclave_proto::{Feature, v1};
use conclave_store::{Kind, MemoryStore, RecordId, View, feature_level};
use prost::Message;

use crate::common::{CallResult, Service, decrypt};
use crate::import_helpers::describe;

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
    pub(crate) fn with_journal(mode: &str) -> Self {
        let mut service = Self::new();
        service.start_journal(mode);
        service
    }

    pub(crate) fn start_journal(&mut self, mode: &str) {
        self.store.write(vec![feature_level::raise_to(Feature::KeyJournal.level())]);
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

    /// A round of the leader. Returns the entries of the object.
    pub(crate) fn save_keys(&mut self) -> Vec<JournalEntry> {
        let unsaved = self.unsaved();
        for request in self.save_requests(&unsaved) {
            self.as_node(&request).reply.unwrap();
        }
        unsaved.entries
    }

    fn release_keys(&mut self) {
        while let Some(request) = Request::release_keys(&self.store).unwrap() {
            self.as_node(&request).reply.unwrap();
        }
    }

    fn restore_requests(&self, entries: &[JournalEntry]) -> Vec<RestoreKey> {
        let mut by_key: BTreeMap<KeyId, Vec<SavedKey>> = BTreeMap::new();
        for entry in entries {
            let saved = SavedKey::decrypt(entry, &self.keyring).unwrap();
            by_key.entry(saved.id()).or_default().push(saved);
        }
        by_key.into_values().map(|saved| RestoreKey::new(saved).unwrap()).collect()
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
