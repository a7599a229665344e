//! A key as an entry of a journal object has it.

use std::collections::BTreeSet;

use conclave_crypto::{Entropy, Secret};
use conclave_proto::record::{self, JournalEntry, JournalRecord};
use conclave_seal::{Keyring, SecretFree};
use conclave_store::{Kind, RecordId, RecordIdError};

use crate::model::key_ref::KeyId;
use crate::model::key_state::KeyState;
use crate::model::records::{AliasRecord, KeyPolicyRecord, KeyRecord, RecordError};

/// The decrypted and checked records of a key, at the time of one save.
#[derive(Debug)]
pub struct SavedKey {
    pub(crate) key: KeyRecord,
    /// `None` for the default policy.
    pub(crate) policy: Option<KeyPolicyRecord>,
    pub(crate) aliases: Vec<AliasRecord>,
    /// `None` for a key of the first account.
    pub(crate) account: Option<record::Account>,
    plaintexts: Vec<(RecordId, Secret)>,
}

/// The reason why an entry of a journal object is unusable.
#[derive(Debug, thiserror::Error)]
#[expect(missing_docs, reason = "the messages explain the variants and fields")]
pub enum EntryError {
    #[error("the entry does not begin with a key; a newer version may have written it")]
    NoKey,
    #[error(transparent)]
    Id(#[from] RecordIdError),
    #[error(transparent)]
    Decrypt(#[from] conclave_seal::keyring::RecordError),
    #[error("record {record} is unusable: {source}")]
    Record { record: RecordId, source: RecordError },
}

/// The key of an entry, without decryption. `None` if the entry is not about a key.
pub fn entry_key(entry: &JournalEntry) -> Option<KeyId> {
    let record = RecordId::parse(&entry.records.first()?.id).ok()?;
    (record.kind() == Kind::Key).then(|| KeyId::new(*record.id()))
}

impl SavedKey {
    /// Decrypts and checks an entry.
    ///
    /// # Errors
    /// [`EntryError`] unless the keyring opens all records, and they belong to one key.
    pub fn decrypt(entry: &JournalEntry, keyring: &Keyring) -> Result<Self, EntryError> {
        let id = entry_key(entry).ok_or(EntryError::NoKey)?;
        let mut plaintexts = Vec::new();
        for stored in &entry.records {
            let record = RecordId::parse(&stored.id)?;
            plaintexts.push((record, keyring.decrypt_record(&record, &stored.blob)?));
        }
        let (record, plaintext) = &plaintexts[0];
        let key = KeyRecord::decode(plaintext)
            .and_then(|key| if key.id == id { Ok(key) } else { Err(RecordError::Misplaced) })
            .map_err(|source| EntryError::Record { record: *record, source })?;
        let mut saved =
            Self { key, policy: None, aliases: Vec::new(), account: None, plaintexts: Vec::new() };
        for (record, plaintext) in &plaintexts[1..] {
            let added = saved.add_record(*record, plaintext);
            added.map_err(|source| EntryError::Record { record: *record, source })?;
        }
        Ok(Self { plaintexts, ..saved })
    }

    /// The entry under the current domain key of `keyring`.
    pub fn encrypt(&self, keyring: &Keyring, entropy: &mut dyn Entropy) -> JournalEntry {
        let encrypt = |(record, plaintext): &(RecordId, Secret)| JournalRecord {
            id: record.to_bytes().to_vec(),
            blob: keyring.encrypt_secret_record(record, plaintext, entropy),
        };
        JournalEntry { records: self.plaintexts.iter().map(encrypt).collect() }
    }

    /// The id of the key.
    pub fn id(&self) -> KeyId {
        self.key.id
    }

    /// The number of versions that have their material.
    pub fn versions_with_material(&self) -> u32 {
        self.key.to_stored().all_versions().filter(|it| !it.material.is_empty()).count() as u32
    }

    /// The ids of the versions that have their material, without a pending import, which its importer
    /// may withdraw. An earlier state matters only if it has one that the later state lacks.
    pub fn lasting_versions(&self) -> BTreeSet<[u8; 32]> {
        let import = self.key.pending.as_ref().filter(|_| self.key.external).map(|it| it.id);
        let held = self.key.all_versions().filter(|it| it.material.is_some());
        held.map(|version| version.id).filter(|id| Some(*id) != import).collect()
    }

    /// Whether the key was disabled.
    pub fn is_disabled(&self) -> bool {
        self.key.state == KeyState::Disabled
    }

    fn add_record(&mut self, record: RecordId, plaintext: &Secret) -> Result<(), RecordError> {
        match record.kind() {
            Kind::KeyPolicy if record.id() == self.key.id.bytes() => {
                self.policy = Some(KeyPolicyRecord::decode(plaintext)?);
            }
            Kind::Alias => {
                let alias = AliasRecord::decode(plaintext)?;
                if alias.key != self.key.id
                    || alias.account != self.key.account
                    || self.aliases.iter().any(|it| it.name == alias.name)
                {
                    return Err(RecordError::Misplaced);
                }
                self.aliases.push(alias);
            }
            Kind::Account if record == self.key.account.parent() => {
                self.account = Some(record::Account::from_plaintext(plaintext)?);
            }
            _ => return Err(RecordError::Misplaced),
        }
        Ok(())
    }
}
