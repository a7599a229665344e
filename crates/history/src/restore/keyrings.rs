//! Finds the domain keys of saved records, and encrypts the records under the source's domain key.
//!
//! Two histories use the same numbers for different domain keys, so only a trial tells which key
//! opens a record.

use std::collections::BTreeSet;

use conclave_backup::{ChangeSpan, JournalObject};
use conclave_crypto::{Secret, SystemEntropy};
use conclave_kms::journal::reencrypt_entry;
use conclave_kms::residency::Rules;
use conclave_proto::record::{DomainKeys, JournalEntry, JournalRecord, Residency};
use conclave_seal::keyring::SavedDomainKeys;
use conclave_seal::{Keyring, OperatorKeyRecord, SecretFree};
use conclave_store::{Kind, MemoryStore, RecordId};
use prost::Message;
use zeroize::Zeroizing;

use crate::error::PlanError;
use crate::restore::files::FoundBackup;
use crate::shares::{decrypt_roots, open_backup};

/// The keyring of the source, and the keys of the backups and objects that were needed so far.
pub(crate) struct Keyrings<'a> {
    pub(crate) source: &'a Keyring,
    shares: &'a [Zeroizing<String>],
    /// The backups that no entry has needed yet, oldest first.
    untried: Vec<&'a FoundBackup>,
    of_backups: Vec<Keyring>,
    of_objects: Vec<SavedDomainKeys>,
    /// The wrapped forms of `of_objects`.
    unwrapped: BTreeSet<Vec<u8>>,
}

impl<'a> Keyrings<'a> {
    pub(crate) fn new(
        source: &'a Keyring,
        shares: &'a [Zeroizing<String>],
        backups: &'a [FoundBackup],
    ) -> Self {
        let untried = backups.iter().collect();
        Self {
            source,
            shares,
            untried,
            of_backups: Vec::new(),
            of_objects: Vec::new(),
            unwrapped: BTreeSet::new(),
        }
    }

    /// Adds the domain keys that an object carries, if the shares open them.
    pub(crate) fn add_object(&mut self, object: &JournalObject, span: &ChangeSpan) {
        if !self.unwrapped.contains(&span.wrapped_domain_keys)
            && let Some(keys) = self.unwrap(object, span)
        {
            self.unwrapped.insert(span.wrapped_domain_keys.clone());
            self.of_objects.push(keys);
        }
    }

    /// Adds the keyring in the `records` of a backup.
    pub(crate) fn add_backup(
        &mut self,
        backup: &FoundBackup,
        records: &MemoryStore,
    ) -> Result<(), PlanError> {
        self.of_backups.push(open_backup(&backup.signed, records, self.shares)?);
        Ok(())
    }

    /// `None` if no known key decrypts the record.
    pub(crate) fn decrypt_record(&self, record: RecordId, blob: &[u8]) -> Option<Secret> {
        let of_objects = self.of_objects.iter().rev().map(|it| it.decrypt_record(&record, blob));
        let of_backups = self.keyrings().map(|it| it.decrypt_record(&record, blob));
        of_objects.chain(of_backups).find_map(Result::ok)
    }

    /// Like [`Self::decrypt_record`], and encrypts the record for the source.
    pub(crate) fn reencrypt_record(&self, record: RecordId, blob: &[u8]) -> Option<JournalRecord> {
        let plaintext = self.decrypt_record(record, blob)?;
        let blob = self.source.encrypt_secret_record(&record, &plaintext, &mut SystemEntropy);
        Some(JournalRecord { id: record.to_bytes().to_vec(), blob })
    }

    /// The residency rules in the encrypted `blob`, if a known key decrypts it.
    pub(crate) fn decrypt_rules(&self, blob: &[u8]) -> Option<Rules> {
        let plaintext = self.decrypt_record(RecordId::singleton(Kind::Residency), blob)?;
        let Residency { version, rules } = Residency::from_plaintext(&plaintext).ok()?;
        Rules::parse(version, &rules).ok()
    }

    /// For an object without domain keys. Tries the backup that it names, and then all others,
    /// because that one may be damaged or deleted.
    pub(crate) fn reencrypt_entry(
        &mut self,
        entry: &JournalEntry,
        object: &JournalObject,
    ) -> Result<Option<JournalEntry>, PlanError> {
        loop {
            for keyring in self.keyrings() {
                if let Ok(entry) = reencrypt_entry(entry, keyring, self.source, &mut SystemEntropy)
                {
                    return Ok(Some(entry));
                }
            }
            let named = self.untried.iter().position(|it| it.manifest().id == object.backup);
            let Some(position) = named.or(self.untried.len().checked_sub(1)) else {
                return Ok(None);
            };
            let backup = self.untried.remove(position);
            // The caller names the object that stays closed.
            if let Ok(records) = backup.records(false)? {
                let _ = self.add_backup(backup, records);
            }
        }
    }

    fn keyrings(&self) -> impl Iterator<Item = &Keyring> {
        self.of_backups.iter().rev().chain([self.source])
    }

    fn unwrap(&self, object: &JournalObject, span: &ChangeSpan) -> Option<SavedDomainKeys> {
        let domain = self.source.domain();
        let record = OperatorKeyRecord::parse(&span.operator_key).ok()?;
        let (operator, roots) = decrypt_roots(domain, &record, self.shares).ok()?;
        // Anybody can encrypt a root key to the operators, but only their nodes can sign for them.
        let (epoch, root) = roots.last().filter(|_| object.signers.contains(&operator.domain()))?;
        let wrapped = DomainKeys::decode(&*span.wrapped_domain_keys).ok()?;
        SavedDomainKeys::open(domain, *epoch, root, &wrapped).ok()
    }
}
