//! The only way to write a stored key. The record of its name, its scheduled deletion and its marker
//! for the key journal change in the same txn.

use conclave_crypto::Secret;
use conclave_proto::{Feature, record};
use conclave_store::{RecordId, RecordUse, newest_key_version};
use prost::Message;

use super::TxnBuilder;
use crate::engine::plan::DecideError;
use crate::engine::reads::key_record_id;
use crate::engine::reads::stored_keys::{deletion_record_id, stored_key_record_id};
use crate::model::action::Action;
use crate::model::stored_key::StoredKeyRecord;

impl TxnBuilder<'_> {
    /// Replaces `old`, which was read with a guard. The name that `new` holds must be its own or free.
    pub(crate) fn put_stored_key(
        &mut self,
        old: Option<&StoredKeyRecord>,
        new: &StoredKeyRecord,
    ) -> Result<(), DecideError> {
        assert!(old.is_none_or(|old| old.has_value_of(new)), "a value and its type never change");
        if old.and_then(StoredKeyRecord::held_name) != new.held_name() {
            if let Some(old) = old {
                self.delete_name(old);
            }
            self.put_name(new);
        }
        if old.and_then(StoredKeyRecord::deletion_ms) != new.deletion_ms() {
            if let Some(old) = old {
                self.cancel_deletion(old);
            }
            self.schedule_deletion(new);
        }
        if old.is_none() {
            self.replace_write(newest_key_version::write(self.reads.unguarded_applied()));
        } else if self.reads.has(Feature::MovedStoredKeys)? {
            // Without a guard, so that changes of different stored keys do not conflict.
            self.put_pointer(self.reads.last_change_id(new.parent), new);
        }
        let record = stored_key_record_id(new.id);
        self.put_child(key_record_id(new.parent), record, &new.encode());
        // Clients find their keys by names and attributes, so the journal saves every change.
        self.mark_unsaved(record, new.is_unsaved)
    }

    /// Records the time of a read. Like a key's last use, it conflicts with nothing.
    pub(crate) fn record_read(&mut self, stored: &StoredKeyRecord) {
        let record = stored_key_record_id(stored.id);
        self.key_uses.extend(
            Action::GetStoredKey.use_number().map(|operation| RecordUse { record, operation }),
        );
    }

    /// Ends the wait for the journal, which needs no further copy.
    pub(crate) fn release_stored_key(&mut self, stored: StoredKeyRecord) {
        let released = StoredKeyRecord { is_unsaved: false, ..stored };
        self.put(stored_key_record_id(released.id), &released.encode());
    }

    /// Deletes a stored key for good, with at most two writes. The journal drops its marker.
    pub(crate) fn delete_stored_key(&mut self, stored: &StoredKeyRecord) {
        self.delete(stored_key_record_id(stored.id));
        self.delete_name(stored);
        self.cancel_deletion(stored);
    }

    fn put_name(&mut self, stored: &StoredKeyRecord) {
        let Some(name) = stored.held_name() else { return };
        self.put_pointer(self.reads.stored_key_name_id(stored.parent, name), stored);
    }

    fn put_pointer(&mut self, record: RecordId, stored: &StoredKeyRecord) {
        // In a restore, another stored key can lose its name in the same txn.
        self.writes.retain(|earlier| earlier.record != record);
        let pointer = record::StoredKeyName { stored_key: stored.id.bytes().to_vec() };
        let plaintext = Secret::from_vec(pointer.encode_to_vec());
        self.put_child(key_record_id(stored.parent), record, &plaintext);
    }

    fn delete_name(&mut self, stored: &StoredKeyRecord) {
        if let Some(name) = stored.held_name() {
            self.delete(self.reads.stored_key_name_id(stored.parent, name));
        }
    }

    fn schedule_deletion(&mut self, stored: &StoredKeyRecord) {
        if let Some(at_ms) = stored.deletion_ms() {
            let due = record::ScheduledAction {
                key_id: stored.parent.bytes().to_vec(),
                stored_key_id: stored.id.bytes().to_vec(),
            };
            self.put_message(deletion_record_id(at_ms, stored.id), &due);
        }
    }

    fn cancel_deletion(&mut self, stored: &StoredKeyRecord) {
        if let Some(at_ms) = stored.deletion_ms() {
            self.delete(deletion_record_id(at_ms, stored.id));
        }
    }
}
