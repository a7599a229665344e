//! The only way to write a key. The records that follow from the key change in the same txn.

use conclave_crypto::Secret;
use conclave_proto::record;
use conclave_store::{RecordId, Write, newest_key_version};
use prost::Message;

use super::TxnBuilder;
use crate::engine::plan::DecideError;
use crate::engine::reads::journal::{marker_record_id, marker_write};
use crate::engine::reads::key_stores::store_key_record_id;
use crate::engine::reads::{key_record_id, scheduled_action_record_id};
use crate::model::account::Account;
use crate::model::journal::JournalMode;
use crate::model::key_ref::KeyId;
use crate::model::key_store::{KeyStore, StoreOfKey};
use crate::model::material::Material;
use crate::model::records::{EditableKey, KeyRecord, canary, new_version};
use crate::model::spec::{KeySpec, KeyUsage};

impl TxnBuilder<'_> {
    /// Writes a new key as a child of its account.
    pub(crate) fn put_new_key(&mut self, id: KeyId, key: &EditableKey) -> Result<(), DecideError> {
        let write = self.encrypt_key(id, key)?;
        let account = Account::from_stored(&key.account).expect("a checked account has set it");
        self.writes.push(write.under(account.parent()));
        if let Some(store) = parse_store(id, key)? {
            let counted = Secret::from_vec(record::KeyStoreKey {}.encode_to_vec());
            self.put_child(store.id.record(), store_key_record_id(id), &counted);
        }
        Ok(())
    }

    /// Deletes a key. Its own object leaves the store's list, and so does a former default secret
    /// with the store's last key.
    pub(crate) fn delete_key(&mut self, key: &KeyRecord) -> Result<(), DecideError> {
        self.delete(key_record_id(key.id));
        let Some(of_key) = &key.store else { return Ok(()) };
        self.delete(store_key_record_id(key.id));
        let Some(store) = self.reads.key_store(of_key.id)? else { return Ok(()) };
        // The guard on the count would conflict with every new key of a busy store.
        let is_last =
            self.reads.unguarded_keys_in(of_key.id) == 1 && self.reads.keys_in(of_key.id) == 1;
        let mut changed = KeyStore::clone(&store);
        changed.objects.retain(|used| match used.key {
            Some(owner) => owner != key.id,
            None => !is_last || store.default_secret.as_ref() == Some(&used.object),
        });
        if changed.objects != store.objects {
            self.put_key_store(&changed);
        }
        Ok(())
    }

    /// A version with new material for a symmetric key. In a store, it keeps the key's own secret,
    /// or else takes the present default secret.
    pub(crate) fn generate_version(
        &mut self,
        key: &EditableKey,
    ) -> Result<record::BackingKey, DecideError> {
        let mut version = self.generate_version_with_last_object(key)?;
        if let Some(of_key) = parse_store(key.key_id(), key)?.filter(|it| !it.has_own_object) {
            let store = self.reads.key_store(of_key.id)?;
            let store = store.filter(|it| it.account.to_stored() == key.account);
            if let Some(default) = store.as_ref().and_then(|store| store.default_secret.as_ref()) {
                version.object = Some(default.to_stored());
            }
        }
        Ok(version)
    }

    /// For a key that comes back after a restore, whose store may have an older secret than the key.
    pub(crate) fn generate_version_with_last_object(
        &mut self,
        key: &EditableKey,
    ) -> Result<record::BackingKey, DecideError> {
        let material =
            Material::generate(KeySpec::SymmetricDefault, KeyUsage::EncryptDecrypt, self.entropy)?;
        let mut version =
            new_version(&material, key.key_id(), self.now_ms, self.reads.journal_mode()?);
        version.object = key.backing_keys.last().and_then(|last| last.object.clone());
        Ok(version)
    }

    /// Overwrites an existing key.
    pub(crate) fn put_key(&mut self, key: &EditableKey) -> Result<(), DecideError> {
        let write = self.encrypt_key(key.key_id(), key)?;
        self.writes.push(write);
        Ok(())
    }

    /// Lets a canary key count for backups from now on, because it gets a new name or purpose.
    pub(crate) fn mark_if_canary(&mut self, description: &str) {
        if description == canary::DESCRIPTION {
            self.replace_write(newest_key_version::write(self.reads.unguarded_applied()));
        }
    }

    fn encrypt_key(&mut self, id: KeyId, key: &EditableKey) -> Result<Write, DecideError> {
        // No node could read a version that lacks its object.
        parse_store(id, key)?;
        self.put_scheduled_action(id, key);
        if key.has_new_material() {
            self.mark_new_material(id, key)?;
        }
        let record = key_record_id(id);
        let blob = self.keyring.encrypt_secret_record(&record, &key.encode(), self.entropy);
        Ok(Write::put(record, blob))
    }

    /// Records that the backups so far, and the journal, lack material of the key.
    fn mark_new_material(&mut self, id: KeyId, key: &EditableKey) -> Result<(), DecideError> {
        if !key.is_canary {
            self.replace_write(newest_key_version::write(self.reads.unguarded_applied()));
        }
        self.mark_unsaved(key_record_id(id), key.awaits_journal())
    }

    /// Gives the record `marked` a new marker. The mode is guarded even if it is off, so nothing
    /// commits unmarked after the journal has started.
    pub(super) fn mark_unsaved(
        &mut self,
        marked: RecordId,
        blocks_use: bool,
    ) -> Result<(), DecideError> {
        // Continuous backup saves every change, so only material that waits needs a marker.
        let needs_marker = blocks_use || !self.reads.has_continuous_backup();
        if !needs_marker || self.reads.journal_mode()? == JournalMode::Off {
            return Ok(());
        }
        let record = marker_record_id(marked);
        let mut marker = self.reads.unguarded_next_marker(marked, self.now_ms, self.entropy)?;
        marker.blocks_use = blocks_use;
        // The save of one version can start the next rotation.
        if self.writes.contains(&Write::delete(record)) {
            marker.since_ms = self.now_ms;
        }
        self.replace_write(marker_write(record, &marker));
        Ok(())
    }

    /// A txn may write a record only once.
    pub(super) fn replace_write(&mut self, write: Write) {
        self.writes.retain(|earlier| earlier.record != write.record);
        self.writes.push(write);
    }

    /// Keeps the key's `ScheduledAction` record in step with the key. A key with a coming rotation,
    /// expiry or destruction has exactly one such record, by which the scheduler finds the key. The
    /// record's id contains the due time, so a new due time needs a new record.
    fn put_scheduled_action(&mut self, id: KeyId, key: &EditableKey) {
        let (was_due, is_due) = (key.stored_due_ms, key.due_ms());
        if was_due == is_due {
            return;
        }
        if let Some(at_ms) = was_due {
            let record = scheduled_action_record_id(at_ms, id);
            self.reads.guard(record);
            self.delete(record);
        }
        if let Some(at_ms) = is_due {
            let record = scheduled_action_record_id(at_ms, id);
            self.reads.guard(record);
            let due = record::ScheduledAction { key_id: id.bytes().to_vec(), ..Default::default() };
            self.put_message(record, &due);
        }
    }
}

fn parse_store(id: KeyId, key: &EditableKey) -> Result<Option<StoreOfKey>, DecideError> {
    StoreOfKey::parse(key)
        .map_err(|source| DecideError::Record { record: key_record_id(id), source })
}
