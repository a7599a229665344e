//! The replicated record of a key store.

#![expect(clippy::disallowed_methods, reason = "stores and loads a key store's PIN")]

use std::sync::Arc;

use conclave_crypto::Secret;
use conclave_proto::{record, v1};
use prost::Message;
use zeroize::Zeroize;

use super::device::{Fingerprint, Login, StoreObject};
use super::name::{KeyStoreId, ObjectLabel, StoreName};
use crate::model::account::Account;
use crate::model::key_ref::KeyId;
use crate::model::record_error::RecordError;

/// The stores of one account, as in AWS KMS.
pub(crate) const KEY_STORES_MAX: u32 = 10;
/// The objects in use in one store. Every node checks each of them every minute.
pub(crate) const OBJECTS_MAX: usize = 256;
/// The PIN of a cloud HSM is `user:password`.
pub(crate) const PIN_BYTES_MAX: usize = 255;

/// A decoded key store.
#[derive(Debug, Clone)]
pub struct KeyStore {
    /// The name in the nodes' configuration.
    pub name: StoreName,
    pub(crate) id: KeyStoreId,
    /// The only account with keys in the store.
    pub account: Account,
    pub(crate) created_ms: u64,
    /// The token's PIN. Empty for a KMS, and in a store that only a restored key has brought back.
    pub login: Arc<Login>,
    /// Whether its keys are usable.
    pub is_connected: bool,
    /// The secret for new keys and versions, and one of `objects`. `None` before the first connection.
    pub(crate) default_secret: Option<StoreObject>,
    /// The objects that keys need, in the order of their first use.
    pub objects: Vec<ObjectInUse>,
}

/// An object that keys need.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ObjectInUse {
    /// Its label and fingerprint.
    pub object: StoreObject,
    /// The one key that uses it. `None` for a present or former default secret.
    pub key: Option<KeyId>,
    /// Otherwise it is a secret.
    pub is_pair: bool,
    pub(crate) weaknesses: Vec<String>,
}

impl KeyStore {
    /// A disconnected token without a PIN.
    pub(crate) fn new(name: StoreName, account: Account, created_ms: u64) -> Self {
        Self {
            id: name.id(),
            name,
            account,
            created_ms,
            login: Arc::new(Login { pin: Secret::zeroed(0), set_ms: created_ms }),
            is_connected: false,
            default_secret: None,
            objects: Vec::new(),
        }
    }

    pub(crate) fn decode(plaintext: &Secret) -> Result<Self, RecordError> {
        let mut stored = record::KeyStore::decode(plaintext.expose())?;
        let pin = Secret::from_vec(std::mem::take(&mut stored.pin));
        let name = StoreName::parse(&stored.name).map_err(|_| RecordError::KeyStore)?;
        let mut objects = Vec::new();
        for entry in &stored.objects {
            let used = ObjectInUse::from_stored(entry).filter(|it| it.object.label.is_in(&name));
            objects.push(used.ok_or(RecordError::KeyStore)?);
        }
        let mut shared = objects.iter().filter(|used| used.key.is_none()).map(|used| &used.object);
        Ok(Self {
            account: Account::from_stored(&stored.account)?,
            created_ms: stored.created_ms,
            login: Arc::new(Login { pin, set_ms: stored.pin_set_ms }),
            is_connected: stored.connected,
            default_secret: shared
                .find(|it| Some(it.to_stored()) == stored.default_secret)
                .cloned(),
            id: name.id(),
            name,
            objects,
        })
    }

    pub(crate) fn encode(&self) -> Secret {
        let mut stored = record::KeyStore {
            name: self.name.to_string(),
            account: self.account.to_stored(),
            created_ms: self.created_ms,
            pin: self.login.pin.expose().to_vec(),
            pin_set_ms: self.login.set_ms,
            connected: self.is_connected,
            default_secret: self.default_secret.as_ref().map(StoreObject::to_stored),
            objects: self.objects.iter().map(ObjectInUse::to_stored).collect(),
        };
        let encoded = Secret::from_vec(stored.encode_to_vec());
        stored.pin.zeroize();
        encoded
    }

    /// Whether the device is another KMS, which takes no PIN.
    pub(crate) fn is_kms(&self) -> bool {
        self.login.pin.is_empty()
    }

    pub(crate) fn labelled(&self, label: &ObjectLabel) -> Option<&ObjectInUse> {
        self.objects.iter().find(|used| used.object.label == *label)
    }

    pub(crate) fn with_fingerprint(&self, fingerprint: &Fingerprint) -> Option<&ObjectInUse> {
        self.objects.iter().find(|used| used.object.fingerprint == *fingerprint)
    }
}

impl ObjectInUse {
    pub(crate) fn from_stored(entry: &record::KeyStoreEntry) -> Option<Self> {
        let key = match entry.key_id.as_slice() {
            [] => None,
            id => Some(KeyId::new(id.try_into().ok()?)),
        };
        Some(Self {
            object: StoreObject::from_stored(&entry.label, &entry.fingerprint)?,
            key,
            is_pair: entry.is_pair,
            weaknesses: entry.weaknesses.clone(),
        })
    }

    pub(crate) fn to_stored(&self) -> record::KeyStoreEntry {
        record::KeyStoreEntry {
            fingerprint: self.object.fingerprint.to_vec(),
            label: self.object.label.to_string(),
            key_id: self.key.map(|id| id.bytes().to_vec()).unwrap_or_default(),
            is_pair: self.is_pair,
            weaknesses: self.weaknesses.clone(),
        }
    }

    /// The form in responses.
    pub fn describe(&self) -> v1::KeyStoreObject {
        v1::KeyStoreObject {
            label: self.object.label.to_string(),
            fingerprint: hex::encode(self.object.fingerprint),
            key_id: self.key.map(|id| id.to_string()).unwrap_or_default(),
            is_pair: self.is_pair,
            weaknesses: self.weaknesses.clone(),
        }
    }
}
