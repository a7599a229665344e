//! A stored key as an entry of a journal object has it.

use conclave_crypto::{Entropy, Secret};
use conclave_proto::record::{JournalEntry, JournalRecord};
use conclave_seal::Keyring;
use conclave_store::{Kind, RecordId};

use super::saved_key::{EntryError, SavedKey};
use crate::engine::reads::stored_keys::stored_key_record_id;
use crate::model::records::RecordError;
use crate::model::stored_key::{StoredKeyId, StoredKeyRecord};

/// The decrypted and checked record of a stored key, at the time of one save. The value is still
/// encrypted under the parent.
#[derive(Debug)]
pub struct SavedStoredKey {
    pub(super) stored: StoredKeyRecord,
    plaintext: Secret,
}

/// The stored key of an entry, without decryption. `None` if the entry is not about a stored key.
pub fn entry_stored_key(entry: &JournalEntry) -> Option<StoredKeyId> {
    let record = RecordId::parse(&entry.records.first()?.id).ok()?;
    (record.kind() == Kind::StoredKey).then(|| StoredKeyId::new(*record.id()))
}

/// Checks an entry of either kind, and returns it under the current domain key of `to`.
///
/// # Errors
/// [`EntryError`] unless `from` opens the entry, and its records belong together.
pub fn reencrypt_entry(
    entry: &JournalEntry,
    from: &Keyring,
    to: &Keyring,
    entropy: &mut dyn Entropy,
) -> Result<JournalEntry, EntryError> {
    if entry_stored_key(entry).is_none() {
        return Ok(SavedKey::decrypt(entry, from)?.encrypt(to, entropy));
    }
    let saved = SavedStoredKey::decrypt(entry, from)?;
    let record = stored_key_record_id(saved.stored.id);
    let blob = to.encrypt_secret_record(&record, &saved.plaintext, entropy);
    Ok(JournalEntry { records: vec![JournalRecord { id: record.to_bytes().to_vec(), blob }] })
}

impl SavedStoredKey {
    /// Decrypts and checks an entry.
    ///
    /// # Errors
    /// [`EntryError`] unless the entry has exactly one stored key, which the keyring opens.
    pub fn decrypt(entry: &JournalEntry, keyring: &Keyring) -> Result<Self, EntryError> {
        let (Some(id), [only]) = (entry_stored_key(entry), entry.records.as_slice()) else {
            return Err(EntryError::NoKey);
        };
        let record = stored_key_record_id(id);
        let plaintext = keyring.decrypt_record(&record, &only.blob)?;
        match StoredKeyRecord::decode(&plaintext) {
            Ok(stored) if stored.id == id => Ok(Self { stored, plaintext }),
            Ok(_) => Err(EntryError::Record { record, source: RecordError::Misplaced }),
            Err(source) => Err(EntryError::Record { record, source }),
        }
    }

    /// Whether its owner has destroyed the stored key.
    pub fn is_destroyed(&self) -> bool {
        self.stored.is_destroyed()
    }
}
