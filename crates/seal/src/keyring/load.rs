//! Loads a keyring from the applied state, and creates the keyring records of a new domain.
//!
//! The server calls `Keyring::open` when the node gets a root key:
//! 1. Find the root key's *dealing* (the numbered split of the key among the members). The records
//!    list one or two *active* dealings.
//! 2. Unwrap the *domain keys*, which encrypt the records, and the identity key.
//! 3. Decrypt the records of the index key, the entry keys and the audit signing key.
//!
//! The keyring remembers the digests of its *source records* and a count of the writes of audit
//! keys, so `reload_if_changed` detects changes in constant time.

#![expect(clippy::disallowed_methods, reason = "stores and loads the keyring's keys")]

use std::collections::BTreeMap;

use conclave_crypto::aead;
use conclave_crypto::entropy::Entropy;
use conclave_crypto::hmac::PreparedHmacKey;
use conclave_crypto::secret::Key;
use conclave_crypto::{SigningKey, VerifyingKey};
use conclave_proto::record;
use conclave_store::{BlobDigest, Kind, ReadError, RecordId, View};
use prost::Message;
use zeroize::{Zeroize, Zeroizing};

use super::name_cache::NameCache;
use super::{Keyring, RecordError, Secrets, decrypt_blob};
use crate::identity_key::IdentityKey;
use crate::ids::{DomainId, EpochNumber};
use crate::labels;
use crate::operator::OperatorKeyRecord;
use crate::shares::epoch::ShareEpochError;
use crate::shares::epochs::ShareEpochs;

/// The kinds of a keyring's source records that exist once.
const SINGLETON_KINDS: [Kind; 5] =
    [Kind::Domain, Kind::DomainKeys, Kind::OperatorKey, Kind::IndexKey, Kind::AuditSigningKey];

impl Keyring {
    /// Loads the keyring from the records, with the root key of any active dealing.
    ///
    /// # Errors
    /// [`KeyringError`] if `root` is not an active root key, or a record is missing or cannot be
    /// decrypted.
    pub fn open(root: &Key, view: &dyn View) -> Result<Self, KeyringError> {
        let blob = read_public_record(view, Kind::Domain)?;
        let domain = record::Domain::decode(&*blob)
            .ok()
            .and_then(|record| record.id.try_into().map(DomainId).ok())
            .ok_or(KeyringError::Public { kind: Kind::Domain })?;
        let epochs = ShareEpochs::parse(&read_public_record(view, Kind::ShareEpoch)?)?;
        let epoch = epochs.find_by_root(domain, root).ok_or(KeyringError::OtherRoot)?.number;
        let keys = domain_keys_record(view)?;
        let domain_keys = unwrap_domain_keys(root, domain, epoch, &keys)?;
        let root = (root.duplicate(), epoch);
        Self::read(domain, root, (keys.current, domain_keys), None, view)
    }

    /// Loads a new keyring if a source record has changed. Otherwise only compares digests and
    /// returns `None`.
    ///
    /// After a dealing, the new keyring reuses the domain keys in memory, until the node calls
    /// [`Keyring::open`] with the new root key.
    ///
    /// # Errors
    /// See [`Keyring::open`].
    pub fn reload_if_changed(&self, view: &dyn View) -> Result<Option<Self>, KeyringError> {
        // After a snapshot, the count can be the same by chance, so look for the next key too.
        let next = RecordId::numbered(Kind::AuditKey, self.newest_audit_key_number() + 1);
        if digests(view) == self.source_digests
            && view.audit_key_writes() == self.audit_key_writes
            && view.digest(&next).is_none()
        {
            return Ok(None);
        }
        let keys = domain_keys_record(view)?;
        // A completed dealing drops the wraps under older root keys. If this keyring's root key has
        // no wraps left, keep the domain keys in memory that the record still lists.
        let is_root_active = keys.wraps.iter().any(|wrap| wrap.share_epoch == self.root_epoch.0);
        let domain_keys = if is_root_active {
            unwrap_domain_keys(&self.root, self.domain, self.root_epoch, &keys)?
        } else if self.covers(&keys) {
            let wrapped = |epoch: &u32| keys.wraps.iter().any(|wrap| wrap.epoch == *epoch);
            let kept = self.domain_keys.iter().filter(|(epoch, _)| wrapped(epoch));
            kept.map(|(&epoch, key)| (epoch, key.duplicate())).collect()
        } else {
            // The record has a new domain key that only the new root key unwraps. Keeping the stale
            // keyring is safe: a txn with its ciphertext cannot commit, because the txn requires
            // the old domain-keys record to be unchanged.
            return Ok(None);
        };
        let root = (self.root.duplicate(), self.root_epoch);
        let identity = Some(self.identity_key());
        Self::read(self.domain, root, (keys.current, domain_keys), identity, view).map(Some)
    }

    /// Loads the remaining keys, given the domain keys.
    ///
    /// `identity` is the fallback if the operator key record does not yield the identity key: the
    /// record is encrypted under a newer root key, or a compromised member has damaged the record.
    fn read(
        domain: DomainId,
        (root, root_epoch): (Key, EpochNumber),
        (current, domain_keys): (u32, BTreeMap<u32, Key>),
        identity: Option<&IdentityKey>,
        view: &dyn View,
    ) -> Result<Self, KeyringError> {
        let reader = SecretReader { domain, domain_keys: &domain_keys, view };
        let unknown = KeyringError::Public { kind: Kind::OperatorKey };
        let operator = OperatorKeyRecord::parse(&read_public_record(view, Kind::OperatorKey)?);
        let unwrapped = operator.map(|it| it.unwrap_identity(domain, root_epoch, &root));
        let unwrapped = unwrapped.ok().flatten();
        let secrets = Secrets {
            identity: unwrapped.or(identity.map(IdentityKey::duplicate)).ok_or(unknown)?,
            index: reader.secret(&RecordId::singleton(Kind::IndexKey))?.key,
            audit: reader.audit_keys()?,
            audit_signing: reader.secret(&RecordId::singleton(Kind::AuditSigningKey))?.key,
        };
        let source_digests = digests(view);
        let mut keyring =
            Self::assemble(domain, root, root_epoch, current, domain_keys, secrets, source_digests);
        keyring.audit_key_writes = view.audit_key_writes();
        Ok(keyring)
    }

    /// The only constructor of a keyring. `current` must be among `domain_keys`.
    pub(super) fn assemble(
        domain: DomainId,
        root: Key,
        root_epoch: EpochNumber,
        current: u32,
        domain_keys: BTreeMap<u32, Key>,
        secrets: Secrets,
        source_digests: BTreeMap<RecordId, BlobDigest>,
    ) -> Self {
        let idempotency_secret = labels::idempotency_secret(&secrets.index, domain);
        let newest_audit_key = secrets.audit.values().next_back();
        let salt_hmac = PreparedHmacKey::new(newest_audit_key.expect("a keyring has an entry key"));
        Self {
            domain,
            root,
            root_epoch,
            current,
            domain_keys,
            secrets,
            idempotency_hmac: PreparedHmacKey::new(&idempotency_secret),
            salt_hmac,
            names: NameCache::default(),
            source_digests,
            audit_key_writes: 0,
        }
    }

    /// Creates the first keyring of a new domain. Generates all keys except the root key and the
    /// identity key.
    pub(crate) fn create(
        domain: DomainId,
        root: Key,
        root_epoch: EpochNumber,
        identity: IdentityKey,
        entropy: &mut dyn Entropy,
    ) -> Self {
        let domain_keys = BTreeMap::from([(1, Key::generate(entropy))]);
        let secrets = Secrets {
            index: Key::generate(entropy),
            audit: BTreeMap::from([(1, Key::generate(entropy))]),
            audit_signing: Key::generate(entropy),
            identity,
        };
        Self::assemble(domain, root, root_epoch, 1, domain_keys, secrets, BTreeMap::new())
    }

    /// Notes the digests of the key records that the domain's first txn writes. Later txns are
    /// guarded on the digest of the domain-keys record: they commit only if the record is
    /// unchanged.
    pub(crate) fn set_source_records(&mut self, records: &[(RecordId, Vec<u8>)]) {
        self.source_digests =
            records.iter().map(|(id, blob)| (*id, BlobDigest::of(blob))).collect();
    }

    /// Encodes the records of the domain keys, the index key, the audit signing key and the audit
    /// keys.
    pub(crate) fn records(&self, entropy: &mut dyn Entropy) -> Vec<(RecordId, Vec<u8>)> {
        let wraps = self.wrap_domain_keys(&self.root, self.root_epoch, entropy);
        let keys = record::DomainKeys { current: self.current, wraps, ..Default::default() };
        let mut records = vec![(RecordId::singleton(Kind::DomainKeys), keys.encode_to_vec())];

        let mut seal = |id: RecordId, key: &Key, number: u64| {
            records.push((id, self.encrypt_key_record(&id, key, number, entropy)));
        };
        let secrets = &self.secrets;
        seal(RecordId::singleton(Kind::IndexKey), &secrets.index, 0);
        seal(RecordId::singleton(Kind::AuditSigningKey), &secrets.audit_signing, 0);
        for (&number, key) in &secrets.audit {
            seal(RecordId::numbered(Kind::AuditKey, number.into()), key, number.into());
        }
        records
    }

    /// Generates the next audit signing key. Returns its public half, and the blob for its record.
    pub fn generate_audit_signing_key(&self, entropy: &mut dyn Entropy) -> (VerifyingKey, Vec<u8>) {
        let seed = Key::generate(entropy);
        let id = RecordId::singleton(Kind::AuditSigningKey);
        (
            SigningKey::from_seed(&seed).verifying_key(),
            self.encrypt_key_record(&id, &seed, 0, entropy),
        )
    }

    /// Generates the entry key `number`, and returns the blob for its record.
    pub fn generate_entry_key(&self, number: u64, entropy: &mut dyn Entropy) -> Vec<u8> {
        let key = Key::generate(entropy);
        self.encrypt_key_record(&RecordId::numbered(Kind::AuditKey, number), &key, number, entropy)
    }

    fn encrypt_key_record(
        &self,
        id: &RecordId,
        key: &Key,
        number: u64,
        entropy: &mut dyn Entropy,
    ) -> Vec<u8> {
        self.encrypt_record(id, &encode_secret_key(key, number), entropy)
    }
}

/// Encodes the plaintext of a record that holds a single key.
pub(super) fn encode_secret_key(key: &Key, number: u64) -> Zeroizing<Vec<u8>> {
    let mut message = record::SecretKey { key: key.expose().to_vec(), number };
    let plaintext = Zeroizing::new(message.encode_to_vec());
    message.key.zeroize();
    plaintext
}

fn domain_keys_record(view: &dyn View) -> Result<record::DomainKeys, KeyringError> {
    record::DomainKeys::decode(&*read_public_record(view, Kind::DomainKeys)?)
        .map_err(|_| KeyringError::Public { kind: Kind::DomainKeys })
}

pub(super) fn unwrap_domain_keys(
    root: &Key,
    domain: DomainId,
    epoch: EpochNumber,
    keys: &record::DomainKeys,
) -> Result<BTreeMap<u32, Key>, KeyringError> {
    let wrap_key = labels::domain_wrap_key(root, domain, epoch);
    let mut domain_keys = BTreeMap::new();
    for wrap in keys.wraps.iter().filter(|wrap| wrap.share_epoch == epoch.0) {
        let aad = labels::domain_key_aad(domain, wrap.epoch, epoch);
        let key = aead::decrypt(&wrap_key, &aad, &wrap.wrapped)
            .ok()
            .and_then(|key| Key::from_secret(&key).ok())
            .ok_or(KeyringError::DomainKey { epoch: wrap.epoch })?;
        domain_keys.insert(wrap.epoch, key);
    }
    if domain_keys.contains_key(&keys.current) {
        Ok(domain_keys)
    } else {
        Err(KeyringError::DomainKey { epoch: keys.current })
    }
}

struct SecretReader<'a> {
    domain: DomainId,
    domain_keys: &'a BTreeMap<u32, Key>,
    view: &'a dyn View,
}

struct SecretRecord {
    key: Key,
    number: u64,
}

impl SecretReader<'_> {
    fn secret(&self, id: &RecordId) -> Result<SecretRecord, KeyringError> {
        let blob = self.view.blob(id)?.ok_or(KeyringError::Missing { record: *id })?;
        let plaintext = decrypt_blob(self.domain, self.domain_keys, id, &blob)?;
        let broken = KeyringError::Secret { record: *id };
        let Ok(mut message) = record::SecretKey::decode(plaintext.expose()) else {
            return Err(broken);
        };
        let key = Key::from_slice(&message.key);
        message.key.zeroize();
        key.map(|key| SecretRecord { key, number: message.number }).map_err(|_| broken)
    }

    fn audit_keys(&self) -> Result<BTreeMap<u32, Key>, KeyringError> {
        let mut keys = BTreeMap::new();
        // Entry keys are numbered from 1 without gaps, so stop at the first gap. A compromised
        // member could plant a key with the highest number, and leave no number for the next key.
        for number in 1.. {
            let id = RecordId::numbered(Kind::AuditKey, number.into());
            if self.view.digest(&id).is_none() {
                break;
            }
            let secret = self.secret(&id)?;
            if secret.number != u64::from(number) {
                return Err(KeyringError::Secret { record: id });
            }
            keys.insert(number, secret.key);
        }
        if keys.is_empty() {
            return Err(KeyringError::Missing { record: RecordId::numbered(Kind::AuditKey, 1) });
        }
        Ok(keys)
    }
}

fn read_public_record(view: &dyn View, kind: Kind) -> Result<std::sync::Arc<[u8]>, KeyringError> {
    let record = RecordId::singleton(kind);
    view.blob(&record)?.ok_or(KeyringError::Missing { record })
}

fn digests(view: &dyn View) -> BTreeMap<RecordId, BlobDigest> {
    let single = SINGLETON_KINDS.into_iter().map(RecordId::singleton);
    single.filter_map(|id| Some((id, view.digest(&id)?))).collect()
}

/// A keyring cannot be loaded.
#[derive(Debug, thiserror::Error)]
#[expect(missing_docs, reason = "the error messages are the documentation")]
pub enum KeyringError {
    /// The root key matches no check value in the share-epoch record.
    #[error("the root key does not belong to an active share epoch of this domain")]
    OtherRoot,
    #[error("record {record} is missing; wait until the node has caught up")]
    Missing { record: RecordId },
    #[error(transparent)]
    ShareEpoch(#[from] ShareEpochError),
    #[error("this version cannot read the public record {kind:?}; upgrade or rebuild the node")]
    Public { kind: Kind },
    /// A wrap fails authentication, or the current domain key has no wrap.
    #[error("cannot decrypt domain key {epoch} with the root key")]
    DomainKey { epoch: u32 },
    #[error(transparent)]
    Record(#[from] RecordError),
    #[error("this version cannot read the key in record {record}; upgrade or rebuild the node")]
    Secret { record: RecordId },
    #[error(transparent)]
    Read(#[from] ReadError),
}
