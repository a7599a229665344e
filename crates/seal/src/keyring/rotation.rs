//! Rotates the domain key, and retires old domain keys.
//!
//! The *domain key* encrypts the replicated records, and each version of the key is an *epoch*. The
//! domain-keys record holds a *wrap* of every epoch: the key, encrypted under the root key. The
//! functions here only build txns (atomic changes of records), which the server proposes. A txn
//! that is *guarded* on a record commits only if the record is unchanged.
//!
//! A rotation adds a wrap to the domain-keys record and makes the new epoch current. New data is
//! then encrypted under the new epoch. Older records are re-encrypted in the background
//! ([`super::reencryption`]). When no stale record is left, the old wraps are deleted (*retired*).
//!
//! **Invariant: every encrypting txn is guarded.** A txn that writes an encrypted record or an
//! idempotency record is guarded on the domain-keys record of its keyring
//! ([`Keyring::domain_keys_guard`]). So after a rotation, even a stale node cannot commit data
//! under an older epoch, and a record never returns to an older epoch. Therefore a single paged
//! scan over all records proves that an epoch is unused.
//!
//! For the replacement of the root key, which rewraps the existing epochs, see [`crate::dealing`].

use std::collections::BTreeMap;

use conclave_crypto::entropy::Entropy;
use conclave_crypto::secret::Key;
use conclave_proto::record;
use conclave_store::{GuardDigest, Kind, ReadError, RecordId, View, Write};
use prost::Message;

use super::key_epochs::DOMAIN_KEYS;
pub use super::key_epochs::DomainKeyEpochs;
use super::load::encode_secret_key;
use super::reencryption::NoStaleRecords;
use super::{Keyring, encrypt_blob, wrap_domain_key};

use crate::shares::epochs::ShareEpochs;

/// The maximum number of domain key epochs at a time. More than two exist only while rotations
/// outpace re-encryption.
pub const DOMAIN_KEYS_MAX: usize = 16;

/// The minimum age of the newest epoch before older epochs are retired, in milliseconds of cluster
/// time.
///
/// Idempotency records (the stored results of mutations) are not re-encrypted, so the old key must
/// outlive all retries of mutations that committed before the rotation. Clients retry for 30 s, a
/// node works on a request for 8 s, and the rotation was decided at most 5 s before its timestamp.
pub const RETIRE_AFTER_MS: u64 = 45_000;

const SHARE_EPOCH: RecordId = RecordId::singleton(Kind::ShareEpoch);

/// The txn of a rotation or a retirement.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DomainKeyChange {
    /// The guards on the records that the change depends on.
    pub guards: BTreeMap<RecordId, Option<GuardDigest>>,
    /// The new domain-keys record, and the related writes of a rotation.
    pub writes: Vec<Write>,
    /// The epochs after the commit.
    pub epochs: DomainKeyEpochs,
}

impl Keyring {
    /// The epoch under which the keyring encrypts.
    pub fn domain_key_epoch(&self) -> u32 {
        self.current
    }

    /// The guard that every txn with ciphertext from this keyring must have.
    pub fn domain_keys_guard(&self) -> (RecordId, Option<GuardDigest>) {
        (DOMAIN_KEYS, self.source_digests.get(&DOMAIN_KEYS).map(|digest| digest.guard()))
    }

    /// Whether the keyring was loaded from the domain-keys record in `view`. A stale keyring may
    /// fail to decrypt records, and cannot commit ciphertext. See [`Keyring::reload_if_changed`].
    pub fn knows_domain_keys_of(&self, view: &dyn View) -> bool {
        self.source_digests.get(&DOMAIN_KEYS) == view.digest(&DOMAIN_KEYS).as_ref()
    }

    /// Generates a domain key and an entry key, and returns the txn that activates both.
    ///
    /// # Errors
    /// [`DomainKeyError`].
    pub fn rotate_domain_key(
        &self,
        view: &dyn View,
        now_ms: u64,
        entropy: &mut dyn Entropy,
    ) -> Result<DomainKeyChange, DomainKeyError> {
        let mut record = self.domain_keys_record(view)?;
        // Drop wraps above the current epoch. No data uses such wraps, and only a compromised
        // member can have planted them.
        let current = record.current;
        record.wraps.retain(|wrap| wrap.epoch <= current);
        let epochs = DomainKeyEpochs::from_record(&record);
        if epochs.older.len() + 1 >= DOMAIN_KEYS_MAX {
            return Err(DomainKeyError::TooMany { older: epochs.older.len() });
        }
        let epoch = current.checked_add(1).ok_or(DomainKeyError::Unreadable)?;
        let (domain, share_epoch) = (self.domain, self.root_epoch);
        // Share epochs number the root keys. The new domain key gets a single wrap, so this keyring
        // must have the only active root key. A pending share epoch means that two are active.
        let mut epochs = share_epochs(view)?;
        if epochs.pending.is_some() {
            return Err(DomainKeyError::Pending);
        }
        if epochs.complete.number != share_epoch {
            return Err(DomainKeyError::Stale);
        }
        let key = Key::generate(entropy);
        let wrap = wrap_domain_key(domain, &self.root, share_epoch, epoch, &key, entropy);
        record.wraps.push(wrap);
        record.current = epoch;
        record.since_ms = now_ms;
        let mut change = self.build_change(view, &record);
        // The old domain key reveals the entry keys too, so later audit entries need a new entry
        // key.
        let newest = self.secrets.audit.last_key_value().map_or(0, |(number, _)| *number);
        let number = newest.checked_add(1).ok_or(DomainKeyError::Unreadable)?;
        let audit = RecordId::numbered(Kind::AuditKey, number.into());
        if view.digest(&audit).is_some() {
            return Err(DomainKeyError::Stale);
        }
        let plaintext = encode_secret_key(&Key::generate(entropy), number.into());
        let encrypted = encrypt_blob(domain, epoch, &key, &audit, &plaintext, entropy);
        change.guards.insert(audit, None);
        change.writes.push(Write::put(audit, encrypted));
        // Nodes load entry keys up to the first gap in the numbers. Delete the record after the new
        // key: if a compromised member has planted a key there, that key would become the newest.
        let planted = RecordId::numbered(Kind::AuditKey, u64::from(number) + 1);
        change.guards.insert(planted, view.guard(&planted));
        change.writes.push(Write::delete(planted));

        // `domain_key_due` requests a rotation, for example after the removal of a node. Clear the
        // request.
        if std::mem::take(&mut epochs.domain_key_due) {
            change.writes.push(Write::put(SHARE_EPOCH, epochs.encode()));
        }
        Ok(change)
    }

    /// Returns the txn that deletes all domain keys below the epoch of `proof`.
    ///
    /// # Errors
    /// [`DomainKeyError`].
    pub fn retire_domain_keys(
        &self,
        view: &dyn View,
        now_ms: u64,
        proof: NoStaleRecords,
    ) -> Result<DomainKeyChange, DomainKeyError> {
        let mut record = self.domain_keys_record(view)?;
        let in_use_for_ms = now_ms.saturating_sub(record.since_ms);
        if in_use_for_ms < RETIRE_AFTER_MS {
            return Err(DomainKeyError::TooSoon { left_ms: RETIRE_AFTER_MS - in_use_for_ms });
        }
        record.wraps.retain(|wrap| wrap.epoch >= proof.epoch_min() || wrap.epoch == record.current);
        Ok(self.build_change(view, &record))
    }

    /// Reads the domain-keys record. Fails if the record has changed since the keyring was loaded.
    fn domain_keys_record(&self, view: &dyn View) -> Result<record::DomainKeys, DomainKeyError> {
        if !self.knows_domain_keys_of(view) {
            return Err(DomainKeyError::Stale);
        }
        let blob = view.blob(&DOMAIN_KEYS)?.ok_or(DomainKeyError::Stale)?;
        record::DomainKeys::decode(&*blob).map_err(|_| DomainKeyError::Unreadable)
    }

    fn build_change(&self, view: &dyn View, record: &record::DomainKeys) -> DomainKeyChange {
        DomainKeyChange {
            guards: BTreeMap::from([
                self.domain_keys_guard(),
                (SHARE_EPOCH, view.guard(&SHARE_EPOCH)),
            ]),
            writes: vec![Write::put(DOMAIN_KEYS, record.encode_to_vec())],
            epochs: DomainKeyEpochs::from_record(record),
        }
    }
}

fn share_epochs(view: &dyn View) -> Result<ShareEpochs, DomainKeyError> {
    let blob = view.blob(&SHARE_EPOCH)?.ok_or(DomainKeyError::Stale)?;
    ShareEpochs::parse(&blob).map_err(|_| DomainKeyError::Unreadable)
}

/// The domain keys cannot be changed now.
#[derive(Debug, thiserror::Error)]
#[expect(missing_docs, reason = "the error messages are the documentation")]
pub enum DomainKeyError {
    /// The keyring is older than the records, and must be reloaded.
    #[error("the domain keys changed concurrently; retry")]
    Stale,
    /// A new domain key would need a wrap under both active root keys, but a keyring has only one.
    #[error(
        "a rotation of the root key is pending; start and unseal the missing nodes, or remove them with `conclave node remove`"
    )]
    Pending,
    #[error("this version cannot read the domain-keys record; upgrade the node")]
    Unreadable,
    #[error(
        "{older} older domain keys are still in use, and the limit is {DOMAIN_KEYS_MAX} keys; wait until the records are re-encrypted, see `conclave status`"
    )]
    TooMany { older: usize },
    /// Retries may still need idempotency records under the old key. `left_ms` is cluster time.
    #[error("the newest domain key has not been in use for long enough; {left_ms} ms are left")]
    TooSoon { left_ms: u64 },
    #[error(transparent)]
    Read(#[from] ReadError),
}
