//! The operator key, reconstructed from operator shares, and the keys derived from the operator
//! key.
//!
//! People hold the operator shares, and any k of m shares reconstruct the operator key. A node
//! needs the operator key only briefly, and the whole key is never stored. Every root key is
//! encrypted to the derived [recovery key](super::recovery_key), for the case that no node share is
//! available.
//!
//! The replicated `OperatorKeyRecord` holds the public keys and the encrypted root keys. New
//! operator shares bring a new *generation* of the operator key. Each root key has an *epoch*
//! number. The *identity key* is a derived Ed25519 key, with which *open* nodes (nodes that have
//! the root key) prove that they belong to the domain.

#![expect(clippy::disallowed_methods, reason = "derives the recovery key and a check value")]

use std::collections::{BTreeMap, BTreeSet};

use conclave_crypto::aead;
use conclave_crypto::ed25519::VerifyingKey;
use conclave_crypto::entropy::Entropy;
use conclave_crypto::hpke::{HpkeError, HpkePrivateKey, HpkePublicKey};
use conclave_crypto::secret::Key;
use conclave_crypto::x_wing::{XWingPrivateKey, XWingPublicKey};
use conclave_pki::domain::IdentityKeys;
use conclave_proto::record;
use conclave_proto::v1::RecoveryKeyState;
use conclave_store::public;
use prost::Message;

use crate::identity_key::IdentityKey;
use crate::ids::{DomainId, EpochNumber, OperatorGeneration};
use crate::labels;
use crate::operator::recovery_key::{RecoveryKind, RecoveryPrivateKey, RecoveryPublicKey};
use crate::operator::split::{OperatorSplit, SplitError};

/// The operator key of one generation.
#[derive(Debug)]
pub struct OperatorKey {
    /// The version of the key.
    pub generation: OperatorGeneration,
    /// The secret that the operator shares reconstruct.
    pub key: Key,
}

impl OperatorKey {
    /// The public check value of the key.
    pub fn check(&self, domain: DomainId) -> Key {
        labels::operator_check(&self.key, domain, self.generation)
    }

    /// Builds the public record of the key and the shares, without wrapped root keys. `identity` is
    /// the chain that ends with [`OperatorKey::identity_seed`].
    pub fn record(
        &self,
        domain: DomainId,
        split: OperatorSplit,
        signing_keys: Vec<VerifyingKey>,
        identity: IdentityKeys,
        recovery: RecoveryKind,
    ) -> OperatorKeyRecord {
        OperatorKeyRecord {
            generation: self.generation,
            split,
            signing_keys,
            check: *self.check(domain).expose(),
            recovery: self.recovery(domain, recovery).public(),
            exposed_domain_key: 0,
            root_wraps: BTreeMap::new(),
            identity,
            identity_wraps: BTreeMap::new(),
            previous: None,
        }
    }

    /// Decrypts the root key of `epoch` from `record`. Needs no node share.
    ///
    /// # Errors
    /// [`RecoveryError`] if the record belongs to a different operator key, was altered, or lacks
    /// the root key.
    pub fn unwrap_root(
        &self,
        domain: DomainId,
        record: &OperatorKeyRecord,
        epoch: EpochNumber,
    ) -> Result<Key, RecoveryError> {
        let record = record.generations().find(|r| r.is_key(domain, self)).ok_or(RecoveryError)?;
        let wrapped = record.root_wraps.get(&epoch).ok_or(RecoveryError)?;
        let info = labels::root_wrap_info(domain, self.generation, epoch);
        let recovery = self.recovery(domain, record.recovery.kind());
        let root = recovery.open(&info, wrapped).map_err(|_| RecoveryError)?;
        Key::from_secret(&root).map_err(|_| RecoveryError)
    }

    /// All root keys in `record` that the operator key decrypts, oldest first.
    pub fn unwrap_roots(
        &self,
        domain: DomainId,
        record: &OperatorKeyRecord,
    ) -> Vec<(EpochNumber, Key)> {
        let epochs = record.generations().flat_map(|record| record.root_wraps.keys().copied());
        let epochs: BTreeSet<EpochNumber> = epochs.collect();
        let root = |epoch| Some((epoch, self.unwrap_root(domain, record, epoch).ok()?));
        epochs.into_iter().filter_map(root).collect()
    }

    /// The seed of the domain's identity key for this operator generation.
    pub fn identity_seed(&self) -> Key {
        labels::identity_key(&self.key, self.generation)
    }

    /// The hash of this generation's identity key, which serves as a domain id. Only nodes that
    /// were open after the generation was created can sign for the id.
    pub fn domain(&self) -> DomainId {
        IdentityKey::first(self.identity_seed()).keys().domain()
    }

    /// The private half of the recovery key.
    pub(crate) fn recovery(&self, domain: DomainId, kind: RecoveryKind) -> RecoveryPrivateKey {
        match kind {
            RecoveryKind::X25519 => {
                let private = labels::recovery_key(&self.key, domain, self.generation);
                let private = HpkePrivateKey::from_bytes(private.expose());
                RecoveryPrivateKey::X25519(private.expect("a key has 32 bytes"))
            }
            RecoveryKind::Hybrid => {
                let seed = labels::hybrid_recovery_key(&self.key, domain, self.generation);
                RecoveryPrivateKey::Hybrid(XWingPrivateKey::from_seed(seed))
            }
        }
    }
}

/// The validated public record of the operator key.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct OperatorKeyRecord {
    /// The version of the operator key.
    pub generation: OperatorGeneration,
    /// The threshold and the number of shares.
    pub split: OperatorSplit,
    /// The public signing key of every operator share, in share order. A share that derives a
    /// different key is invalid.
    pub signing_keys: Vec<VerifyingKey>,
    /// The check value for a reconstructed operator key.
    pub check: [u8; 32],
    /// The public key that encrypts root keys for recovery.
    pub recovery: RecoveryPublicKey,
    /// With a hybrid recovery key: the newest domain key that X25519 alone has protected, or 0.
    pub exposed_domain_key: u32,
    /// The active root keys, encrypted to `recovery`.
    pub root_wraps: BTreeMap<EpochNumber, Vec<u8>>,
    /// The identity keys of the domain. The newest derives from this operator key.
    pub identity: IdentityKeys,
    /// The private identity key, encrypted under the root keys. So only nodes that were open after
    /// this generation was dealt have the key.
    pub identity_wraps: BTreeMap<EpochNumber, Vec<u8>>,
    /// The previous generation, kept while nodes may still have shares wrapped for that generation.
    pub previous: Option<Box<OperatorKeyRecord>>,
}

impl OperatorKeyRecord {
    /// The stored record, as this checked type.
    pub const RECORD: public::PublicRecord<Self> =
        public::OPERATOR_KEY.parsed_by(|blob| Self::parse(blob).ok());

    /// Whether the record belongs to `key`, in constant time. Also compares the recovery key,
    /// because an attacker may have changed the record on the disk of a stopped node.
    pub fn is_key(&self, domain: DomainId, key: &OperatorKey) -> bool {
        let check = Key::from_array(Box::new(self.check));
        key.generation == self.generation
            && key.check(domain).ct_eq(&check)
            && key.recovery(domain, self.recovery.kind()).public() == self.recovery
            && key.domain() == self.identity.domain()
    }

    /// Whether both records describe the same operator key. The wrapped root keys may differ.
    pub fn is_same_key(&self, other: &Self) -> bool {
        (self.generation, self.split, self.check, &self.recovery, &self.signing_keys)
            == (other.generation, other.split, other.check, &other.recovery, &other.signing_keys)
            && self.identity == other.identity
            && self.exposed_domain_key == other.exposed_domain_key
    }

    /// The protection of the records that are written under the domain key `current`.
    pub fn recovery_state(&self, current: u32) -> RecoveryKeyState {
        match self.recovery.kind() {
            RecoveryKind::X25519 => RecoveryKeyState::X25519,
            RecoveryKind::Hybrid if current <= self.exposed_domain_key => RecoveryKeyState::Moving,
            RecoveryKind::Hybrid => RecoveryKeyState::Hybrid,
        }
    }

    /// The current generation, followed by the previous generation if still active.
    pub fn generations(&self) -> impl Iterator<Item = &Self> {
        std::iter::once(self).chain(self.previous.as_deref())
    }

    /// Encrypts the root key of `epoch` to the current operators. The previous operators can
    /// decrypt only the older root key.
    ///
    /// # Errors
    /// [`HpkeError`] never occurs for a record from an honest node.
    pub fn wrap_root(
        &mut self,
        domain: DomainId,
        epoch: EpochNumber,
        root: &Key,
        entropy: &mut dyn Entropy,
    ) -> Result<(), HpkeError> {
        let info = labels::root_wrap_info(domain, self.generation, epoch);
        let wrapped = self.recovery.seal(&info, root.as_secret(), entropy)?;
        self.root_wraps.insert(epoch, wrapped);
        Ok(())
    }

    /// Encrypts the identity key under the root key of `epoch`.
    pub(crate) fn wrap_identity(
        &mut self,
        domain: DomainId,
        (epoch, root): (EpochNumber, &Key),
        identity: &IdentityKey,
        entropy: &mut dyn Entropy,
    ) {
        let (key, aad) = (labels::identity_wrap_key(root, domain, epoch), self.generation.bytes());
        let wrapped = aead::encrypt_secret(&key, entropy, &aad, identity.seed().as_secret());
        self.identity_wraps.insert(epoch, wrapped);
    }

    /// Decrypts the identity key with the root key of `epoch`. A root key that predates new
    /// operator shares yields the older identity key.
    pub(crate) fn unwrap_identity(
        &self,
        domain: DomainId,
        epoch: EpochNumber,
        root: &Key,
    ) -> Option<IdentityKey> {
        let record =
            self.generations().find(|record| record.identity_wraps.contains_key(&epoch))?;
        let key = labels::identity_wrap_key(root, domain, epoch);
        let aad = record.generation.bytes();
        let seed = aead::decrypt(&key, &aad, record.identity_wraps.get(&epoch)?).ok()?;
        IdentityKey::from_seed(Key::from_secret(&seed).ok()?, &record.identity)
    }

    /// Drops the root key wraps and identity key wraps of all epochs except `epochs`.
    pub(crate) fn retain_roots(&mut self, epochs: &[EpochNumber]) {
        self.root_wraps.retain(|epoch, _| epochs.contains(epoch));
        self.identity_wraps.retain(|epoch, _| epochs.contains(epoch));
        if let Some(previous) = &mut self.previous {
            previous.retain_roots(epochs);
        }
    }

    /// Encodes the record.
    pub fn encode(&self) -> Vec<u8> {
        self.to_proto().encode_to_vec()
    }

    fn to_proto(&self) -> record::OperatorKey {
        let wrap = |(epoch, wrapped): (&EpochNumber, &Vec<u8>)| record::RootWrap {
            share_epoch: epoch.0,
            wrapped: wrapped.clone(),
        };
        // A hybrid record has no key of X25519, so an older version cannot encrypt to one.
        let (recovery_key, hybrid_recovery_key) = match &self.recovery {
            RecoveryPublicKey::X25519(key) => (key.as_bytes().to_vec(), Vec::new()),
            RecoveryPublicKey::Hybrid(key) => (Vec::new(), key.as_bytes().to_vec()),
        };
        record::OperatorKey {
            generation: self.generation.0,
            threshold: self.split.threshold().into(),
            shares: self.split.shares().into(),
            check: self.check.to_vec(),
            recovery_key,
            hybrid_recovery_key,
            exposed_domain_key: self.exposed_domain_key,
            root_wraps: self.root_wraps.iter().map(wrap).collect(),
            identity_keys: self.identity.as_bytes().to_vec(),
            identity_wraps: self.identity_wraps.iter().map(wrap).collect(),
            previous: self.previous.as_ref().map(|previous| Box::new(previous.to_proto())),
            signing_keys: self.signing_keys.iter().map(|key| key.as_bytes().to_vec()).collect(),
        }
    }

    /// Decodes and validates the record.
    ///
    /// # Errors
    /// [`OperatorKeyRecordError`] if the blob is malformed.
    pub fn parse(blob: &[u8]) -> Result<Self, OperatorKeyRecordError> {
        let mut record =
            record::OperatorKey::decode(blob).map_err(|_| OperatorKeyRecordError::Encoding)?;
        let previous = match record.previous.take() {
            Some(previous) if previous.previous.is_some() => {
                return Err(OperatorKeyRecordError::Encoding);
            }
            Some(previous) if previous.generation >= record.generation => {
                return Err(OperatorKeyRecordError::Encoding);
            }
            Some(previous) => Some(Box::new(Self::from_proto(*previous)?)),
            None => None,
        };
        let current = Self::from_proto(record)?;
        // No dealing leads back from a hybrid key, so a member refuses such a plan.
        if previous.as_ref().is_some_and(|it| it.recovery.kind() > current.recovery.kind()) {
            return Err(OperatorKeyRecordError::Recovery);
        }
        Ok(Self { previous, ..current })
    }

    fn from_proto(record: record::OperatorKey) -> Result<Self, OperatorKeyRecordError> {
        if record.generation == 0 || record.root_wraps.iter().any(|wrap| wrap.share_epoch == 0) {
            return Err(OperatorKeyRecordError::NumberZero);
        }
        let split = OperatorSplit::new(record.threshold, record.shares)?;
        if record.signing_keys.len() != usize::from(split.shares()) {
            return Err(OperatorKeyRecordError::SigningKeys);
        }
        let signing_keys = record.signing_keys.iter().map(|key| VerifyingKey::from_bytes(key));
        let signing_keys = signing_keys.collect::<Result<_, _>>();
        let recovery = match (&record.recovery_key[..], &record.hybrid_recovery_key[..]) {
            (key, []) => HpkePublicKey::from_bytes(key).map(RecoveryPublicKey::X25519),
            ([], key) => XWingPublicKey::from_bytes(key).map(RecoveryPublicKey::Hybrid),
            _ => return Err(OperatorKeyRecordError::Recovery),
        };
        let wraps = |wraps: Vec<record::RootWrap>| {
            wraps.into_iter().map(|wrap| (EpochNumber(wrap.share_epoch), wrap.wrapped)).collect()
        };
        Ok(Self {
            generation: OperatorGeneration(record.generation),
            split,
            signing_keys: signing_keys.map_err(|_| OperatorKeyRecordError::SigningKeys)?,
            check: record.check.as_slice().try_into().map_err(|_| OperatorKeyRecordError::Check)?,
            recovery: recovery.map_err(|_| OperatorKeyRecordError::Recovery)?,
            exposed_domain_key: record.exposed_domain_key,
            root_wraps: wraps(record.root_wraps),
            identity: IdentityKeys::from_bytes(&record.identity_keys)
                .ok_or(OperatorKeyRecordError::IdentityKeys)?,
            identity_wraps: wraps(record.identity_wraps),
            previous: None,
        })
    }
}

/// The operator key does not decrypt the root key in the record.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error(
    "these operator shares do not decrypt this domain's root key; use shares of the same domain and generation"
)]
pub struct RecoveryError;

/// An operator key record is malformed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[expect(missing_docs, reason = "the error messages are the documentation")]
pub enum OperatorKeyRecordError {
    #[error("the operator key record cannot be decoded")]
    Encoding,
    #[error("the operator key record lacks a generation or the number of a root key")]
    NumberZero,
    #[error("the operator key record has an invalid recovery key")]
    Recovery,
    #[error("the operator key record does not have a signing key for each operator share")]
    SigningKeys,
    #[error("the operator key record has invalid identity keys")]
    IdentityKeys,
    #[error("the operator key record has an invalid check value")]
    Check,
    #[error(transparent)]
    Split(#[from] SplitError),
}
