//! The keys of a domain in the memory of an open node, and the operations that use the keys.
//!
//! A node is *open* once it has reconstructed the root key from Shamir shares. The keys form a
//! hierarchy:
//! - The *root key* wraps the domain keys and the identity key. Each *dealing* (a new split among
//!   the members, numbered by a *share epoch*) has a new root key.
//! - The *domain keys* encrypt the replicated records. Domain keys have their own epoch numbers:
//!   the current key encrypts, and older keys only decrypt.
//! - Encrypted records hold the index key, the entry keys and the audit signing key.
//!
//! A keyring's keys never change. When the records that hold the keys (the *source records*) change,
//! [`Keyring::reload_if_changed`] builds a new keyring, and the node swaps keyrings.
//!
//! - `load` reads a keyring from the records.
//! - `entries` encrypts audit entries, and `import_token` encrypts import tokens.
//! - `audit_index` encrypts the search index of the audit log.
//! - `name_cache` remembers the record ids of names.
//! - [`rotation`] and [`reencryption`] replace the domain key.
//! - [`unknown_fields`] keeps the fields of a newer version in rewritten records.
//!
//! The *index key* turns names into record ids, so that ids reveal no names, and derives the
//! idempotency keys. An *entry key* is a secret key that encrypts audit entries; its record has the
//! kind `AuditKey`. The *audit key* of the manual is the public half of the audit signing key.

mod audit_index;
mod entries;
mod import_token;
mod key_epochs;
mod load;
mod name_cache;
pub mod reencryption;
pub mod rotation;
mod saved_keys;
pub mod unknown_fields;

use std::collections::BTreeMap;
use std::fmt;

use conclave_crypto::ed25519::SigningKey;
use conclave_crypto::entropy::Entropy;
use conclave_crypto::hmac::PreparedHmacKey;
use conclave_crypto::secret::{Key, Secret};
use conclave_crypto::{aead, hmac_sha256};
use conclave_proto::record;
use conclave_store::{BlobDigest, Kind, RecordId};
use prost::Message;

pub use entries::{DecryptedEntry, EntryError};
pub use import_token::ImportTokenError;
pub use load::KeyringError;
pub use saved_keys::SavedDomainKeys;

use self::name_cache::NameCache;
use crate::identity_key::IdentityKey;
use crate::ids::{DomainId, EpochNumber};
use crate::labels;
use crate::operator::OperatorKeyRecord;
use crate::shares::delivery::Delivery;
use crate::shares::epoch::ShareEpoch;
use crate::shares::members::Recipient;
use crate::shares::stored::Plan;

/// The format version of encrypted records.
pub const ENCRYPTED_RECORD_FORMAT: u32 = 1;

/// The maximum plaintext length of an idempotency record (the stored result of a mutation, for
/// retries), in bytes. With the 4-byte domain key epoch, the ciphertext then has 256 bytes, the
/// limit of the store.
pub const IDEMPOTENCY_RECORD_LEN_MAX: usize = 256 - 4 - aead::OVERHEAD;

/// All keys of one domain.
pub struct Keyring {
    domain: DomainId,
    root: Key,
    root_epoch: EpochNumber,
    /// The epoch of the domain key that encrypts.
    current: u32,
    domain_keys: BTreeMap<u32, Key>,
    secrets: Secrets,
    idempotency_hmac: PreparedHmacKey,
    /// The newest entry key, for the salts of new entries.
    salt_hmac: PreparedHmacKey,
    names: NameCache,
    /// The digests of the source records, to detect changes.
    source_digests: BTreeMap<RecordId, BlobDigest>,
    /// The view's count at the time of loading. An old domain has too many entry keys to compare.
    audit_key_writes: u64,
}

/// The keys that are stored encrypted in records.
struct Secrets {
    /// The HMAC key that derives record ids from names. Also yields the idempotency secret.
    index: Key,
    /// The keys that encrypt audit entries, by number.
    audit: BTreeMap<u32, Key>,
    audit_signing: Key,
    identity: IdentityKey,
}

impl Keyring {
    /// The id of the domain.
    pub fn domain(&self) -> DomainId {
        self.domain
    }

    /// The root key that opened the keyring. After a dealing, the key is outdated until the node
    /// has reconstructed the new root key. Both root keys wrap the same domain keys.
    pub fn root(&self) -> &Key {
        &self.root
    }

    /// The share epoch of [`Keyring::root`].
    pub fn root_epoch(&self) -> EpochNumber {
        self.root_epoch
    }

    /// Whether the record and the keyring have exactly the same domain keys.
    pub(crate) fn has_domain_keys(&self, keys: &record::DomainKeys) -> bool {
        self.covers(keys)
            && self.domain_keys.keys().all(|key| keys.wraps.iter().any(|w| w.epoch == *key))
    }

    /// Whether the keyring has every domain key of the record.
    fn covers(&self, keys: &record::DomainKeys) -> bool {
        keys.current == self.current
            && keys.wraps.iter().any(|wrap| wrap.epoch == keys.current)
            && keys.wraps.iter().all(|wrap| self.domain_keys.contains_key(&wrap.epoch))
    }

    /// Wraps every domain key under the root key of `epoch`.
    pub(crate) fn wrap_domain_keys(
        &self,
        root: &Key,
        epoch: EpochNumber,
        entropy: &mut dyn Entropy,
    ) -> Vec<record::DomainKeyWrap> {
        let keys = self.domain_keys.iter();
        let wrap = |(&number, key)| wrap_domain_key(self.domain, root, epoch, number, key, entropy);
        keys.map(wrap).collect()
    }

    /// All keys with descriptions, for the test that searches a node's memory for keys.
    #[cfg(feature = "every-key")]
    pub fn every_key(&self) -> Vec<(&'static str, Key)> {
        let secrets = &self.secrets;
        let single = [
            ("root key", self.root.duplicate()),
            ("index key", secrets.index.duplicate()),
            ("audit signing key", secrets.audit_signing.duplicate()),
            ("identity key", secrets.identity.seed().duplicate()),
            ("idempotency secret", labels::idempotency_secret(&secrets.index, self.domain)),
        ];
        let numbered = (self.domain_keys.values().map(|key| ("domain key", key)))
            .chain(secrets.audit.values().map(|key| ("audit key", key)));
        let numbered = numbered.map(|(name, key)| (name, key.duplicate()));
        single.into_iter().chain(numbered).collect()
    }

    /// The key that proves that this node is an open member of the domain. A root key that predates
    /// new operator shares decrypts only the older identity key.
    pub fn identity_key(&self) -> &IdentityKey {
        &self.secrets.identity
    }

    /// Signs a dealing with the identity key, for the members to store with their shares. Returns
    /// `None` if the keyring does not have the identity key of `operator` yet.
    pub fn sign_plan(&self, dealing: ShareEpoch, operator: OperatorKeyRecord) -> Option<Plan> {
        let is_current = *self.identity_key().keys() == operator.identity;
        is_current.then(|| Plan::new(dealing, operator, self.domain, self.identity_key()))
    }

    /// The key that signs audit checkpoints.
    pub fn audit_signing_key(&self) -> SigningKey {
        SigningKey::from_seed(&self.secrets.audit_signing)
    }

    /// Encrypts the root key of `plan` to a `member` that missed the dealing. Returns `None` if the
    /// keyring's root key belongs to a different share epoch, or the dealing has no share for
    /// `member`.
    pub fn deliver(
        &self,
        plan: &Plan,
        member: &Recipient,
        entropy: &mut dyn Entropy,
    ) -> Option<Delivery> {
        plan.dealing.derive_share(self.domain, &self.root, member.raft_id).ok()?;
        Delivery::new(member, self.domain, plan, &self.root, entropy).ok()
    }

    /// Encrypts a record under the current domain key. The ciphertext is bound to `id`.
    pub fn encrypt_record(
        &self,
        id: &RecordId,
        plaintext: &[u8],
        entropy: &mut dyn Entropy,
    ) -> Vec<u8> {
        let key =
            self.domain_keys.get(&self.current).expect("checked when the keyring was created");
        encrypt_blob(self.domain, self.current, key, id, plaintext, entropy)
    }

    /// Like [`Keyring::encrypt_record`], for a plaintext in secret memory.
    pub fn encrypt_secret_record(
        &self,
        id: &RecordId,
        plaintext: &Secret,
        entropy: &mut dyn Entropy,
    ) -> Vec<u8> {
        let key =
            self.domain_keys.get(&self.current).expect("checked when the keyring was created");
        let aad = record_aad(self.domain, id, ENCRYPTED_RECORD_FORMAT);
        encode_blob(self.current, aead::encrypt_secret(key, entropy, &aad, plaintext))
    }

    /// Decrypts the record `id`.
    ///
    /// # Errors
    /// [`RecordError`] unless a keyring of this domain encrypted the blob for `id`.
    pub fn decrypt_record(&self, id: &RecordId, blob: &[u8]) -> Result<Secret, RecordError> {
        decrypt_blob(self.domain, &self.domain_keys, id, blob)
    }

    /// Derives a record id from a name. The id is a MAC, so the id does not reveal the name.
    pub fn name_id(&self, kind: Kind, account: &str, name: &str) -> RecordId {
        let message = labels::name_message(self.domain, account, kind.byte(), name);
        let tag = hmac_sha256(&self.secrets.index, &[&message]);
        let mut id = [0; 16];
        id.copy_from_slice(&tag[..16]);
        RecordId::new(kind, id)
    }

    /// Like [`Keyring::name_id`], for a counter of uses or a group of them. No record has the kind 0.
    pub fn counter_id(&self, account: &str, name: &str) -> [u8; 16] {
        let message = labels::name_message(self.domain, account, 0, name);
        let tag = hmac_sha256(&self.secrets.index, &[&message]);
        *tag.first_chunk().expect("a tag has 32 bytes")
    }

    /// Like [`Keyring::name_id`], for a name that many requests look up. A new id is kept only if
    /// `is_in_use` accepts it, so that invented names cannot displace real ones.
    pub fn cached_name_id(
        &self,
        kind: Kind,
        account: &str,
        name: &str,
        is_in_use: impl FnOnce(RecordId) -> bool,
    ) -> RecordId {
        let message = labels::name_message(self.domain, account, kind.byte(), name);
        if let Some(id) = self.names.get(&message) {
            return id;
        }
        let id = self.name_id(kind, account, name);
        if is_in_use(id) {
            self.names.insert(message, id);
        }
        id
    }

    /// Derives the idempotency key that identifies retries of a mutation.
    pub fn idempotency_key(&self, principal: &str, request_id: &str) -> [u8; 32] {
        self.idempotency_hmac.mac(&[&labels::idempotency_key_message(principal, request_id)])
    }

    /// The id of the key that a mutation creates, formatted as a version 4 UUID.
    pub fn derived_key_id(&self, idempotency_key: &[u8; 32]) -> [u8; 16] {
        labels::key_id(self.domain, idempotency_key)
    }

    /// The id of the grant that a mutation creates, for a grant without a name.
    pub fn derived_grant_id(&self, idempotency_key: &[u8; 32]) -> [u8; 16] {
        labels::grant_id(self.domain, idempotency_key)
    }

    /// Encrypts the result that retries of a mutation receive.
    ///
    /// # Errors
    /// [`IdempotencyRecordError::TooLong`] beyond [`IDEMPOTENCY_RECORD_LEN_MAX`] bytes.
    pub fn encrypt_idempotency_record(
        &self,
        idempotency_key: &[u8; 32],
        plaintext: &[u8],
        entropy: &mut dyn Entropy,
    ) -> Result<Vec<u8>, IdempotencyRecordError> {
        if plaintext.len() > IDEMPOTENCY_RECORD_LEN_MAX {
            return Err(IdempotencyRecordError::TooLong { found: plaintext.len() });
        }
        let aad = labels::idempotency_record_aad(self.domain, self.current, idempotency_key);
        let key =
            self.domain_keys.get(&self.current).expect("checked when the keyring was created");
        let mut encrypted = self.current.to_be_bytes().to_vec();
        encrypted.extend_from_slice(&aead::encrypt(key, entropy, &aad, plaintext));
        Ok(encrypted)
    }

    /// Decrypts the output of [`Keyring::encrypt_idempotency_record`].
    ///
    /// # Errors
    /// [`IdempotencyRecordError`] unless the record was encrypted for `idempotency_key` in this
    /// domain.
    pub fn decrypt_idempotency_record(
        &self,
        idempotency_key: &[u8; 32],
        encrypted: &[u8],
    ) -> Result<Secret, IdempotencyRecordError> {
        let (epoch, ciphertext) =
            encrypted.split_first_chunk::<4>().ok_or(IdempotencyRecordError::NotAuthentic)?;
        let epoch = u32::from_be_bytes(*epoch);
        let key =
            self.domain_keys.get(&epoch).ok_or(IdempotencyRecordError::UnknownEpoch { epoch })?;
        let aad = labels::idempotency_record_aad(self.domain, epoch, idempotency_key);
        aead::decrypt(key, &aad, ciphertext).map_err(|_| IdempotencyRecordError::NotAuthentic)
    }
}

impl fmt::Debug for Keyring {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Keyring").field("domain", &self.domain).finish_non_exhaustive()
    }
}

/// Wraps the domain key `number` under the root key of `epoch`.
fn wrap_domain_key(
    domain: DomainId,
    root: &Key,
    epoch: EpochNumber,
    number: u32,
    key: &Key,
    entropy: &mut dyn Entropy,
) -> record::DomainKeyWrap {
    let wrap_key = labels::domain_wrap_key(root, domain, epoch);
    let aad = labels::domain_key_aad(domain, number, epoch);
    let wrapped = aead::encrypt_secret(&wrap_key, entropy, &aad, key.as_secret());
    record::DomainKeyWrap { epoch: number, share_epoch: epoch.0, wrapped }
}

fn record_aad(domain: DomainId, id: &RecordId, format: u32) -> Vec<u8> {
    labels::record_aad(domain, id.kind().byte(), id.id(), format)
}

fn encrypt_blob(
    domain: DomainId,
    epoch: u32,
    key: &Key,
    id: &RecordId,
    plaintext: &[u8],
    entropy: &mut dyn Entropy,
) -> Vec<u8> {
    let aad = record_aad(domain, id, ENCRYPTED_RECORD_FORMAT);
    encode_blob(epoch, aead::encrypt(key, entropy, &aad, plaintext))
}

fn encode_blob(epoch: u32, ciphertext: Vec<u8>) -> Vec<u8> {
    record::EncryptedRecord { format: ENCRYPTED_RECORD_FORMAT, epoch, ciphertext }.encode_to_vec()
}

fn decrypt_blob(
    domain: DomainId,
    domain_keys: &BTreeMap<u32, Key>,
    id: &RecordId,
    blob: &[u8],
) -> Result<Secret, RecordError> {
    let record = *id;
    let blob =
        record::EncryptedRecord::decode(blob).map_err(|_| RecordError::Encoding { record })?;
    if blob.format != ENCRYPTED_RECORD_FORMAT {
        return Err(RecordError::Format { record, found: blob.format });
    }
    let key = domain_keys
        .get(&blob.epoch)
        .ok_or(RecordError::UnknownEpoch { record, epoch: blob.epoch })?;
    let aad = record_aad(domain, id, blob.format);
    aead::decrypt(key, &aad, &blob.ciphertext).map_err(|_| RecordError::NotAuthentic { record })
}

/// A record cannot be decrypted. The error never occurs on a healthy replica.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[expect(missing_docs, reason = "the error messages are the documentation")]
pub enum RecordError {
    #[error("record {record} is not an encrypted record")]
    Encoding { record: RecordId },
    #[error(
        "record {record} has format {found}, this version knows {ENCRYPTED_RECORD_FORMAT}; upgrade the node"
    )]
    Format { record: RecordId, found: u32 },
    #[error("record {record} is encrypted under domain key {epoch}, which this node does not have")]
    UnknownEpoch { record: RecordId, epoch: u32 },
    #[error(
        "record {record} failed authentication: the data was altered, or belongs to another record or domain"
    )]
    NotAuthentic { record: RecordId },
}

/// An idempotency record cannot be encrypted or decrypted.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[expect(missing_docs, reason = "the error messages are the documentation")]
pub enum IdempotencyRecordError {
    #[error(
        "the idempotency record has {found} bytes, and the limit is {}",
        IDEMPOTENCY_RECORD_LEN_MAX
    )]
    TooLong { found: usize },
    #[error("the idempotency record was altered, or belongs to another request")]
    NotAuthentic,
    /// The domain key was most likely retired.
    #[error(
        "the idempotency record is encrypted under domain key {epoch}, which this node does not have"
    )]
    UnknownEpoch { epoch: u32 },
}
