//! The way from a key to its store's device, and the writes of key stores.

#![expect(clippy::disallowed_methods, reason = "returns a key store's signature")]

use std::sync::Arc;

use conclave_crypto::{Key, Secret};
use conclave_planted_bugs::Bug;

use super::{Abort, TxnBuilder};
use crate::ciphertext::Salt;
use crate::engine::plan::DecideError;
use crate::engine::reads::key_record_id;
use crate::engine::store_question::StoreAnswers;
use crate::model::key_store::{
    DeviceCall, DeviceInput, KeyStore, SignMechanism, StoreObject, StoreOfKey, own_object_key_id,
};
use crate::model::records::{KeyRecord, RecordError};
use crate::model::refusal::bounds::foreign_text;
use crate::model::refusal::key_store::KeyStoreRefusal;

/// The device of a connected store, as one decision sees it. A call without a kept answer ends the
/// decision with a question.
pub(crate) struct Device<'a> {
    store: Arc<KeyStore>,
    answers: &'a StoreAnswers,
    node: String,
}

impl Device<'_> {
    /// The answer of `secret` to a challenge.
    pub(crate) fn mac(&self, secret: &StoreObject, challenge: [u8; 32]) -> Result<Key, Abort> {
        let answer = self.ask(secret, DeviceInput::Mac(challenge))?;
        Key::from_secret(&answer)
            .map_err(|_| self.failing(secret, "its answer does not have 32 bytes"))
    }

    /// A signature that nobody has verified yet.
    pub(crate) fn sign(
        &self,
        pair: &StoreObject,
        mechanism: SignMechanism,
        input: Vec<u8>,
    ) -> Result<Vec<u8>, Abort> {
        Ok(self.ask(pair, DeviceInput::Sign(mechanism, input))?.expose().to_vec())
    }

    /// The refusal for a device that does not work at this node.
    pub(crate) fn failing(&self, object: &StoreObject, reason: &str) -> Abort {
        let subject = format!("the object {} of its key store", object.label);
        KeyStoreRefusal::Failing { subject, node: self.node.clone(), reason: foreign_text(reason) }
            .into()
    }

    fn ask(&self, object: &StoreObject, input: DeviceInput) -> Result<Arc<Secret>, Abort> {
        let call = DeviceCall { object: object.clone(), input };
        let answer = self.answers.of_use(&self.store, call)?;
        answer.map_err(|error| self.failing(object, &error.to_string()))
    }
}

impl<'a> TxnBuilder<'a> {
    /// The device that `key` needs, or `None` for an ordinary key. Refuses a key whose store is
    /// disconnected, and guards the store's record.
    pub(crate) fn device_of(&mut self, key: &KeyRecord) -> Result<Option<Device<'a>>, Abort> {
        let Some(of_key) = &key.store else { return Ok(None) };
        // The label and the public key come from the record, which a member could have rewritten.
        if of_key.has_own_object {
            let object = key.backing_keys.first().and_then(|version| version.object());
            let id = object.map(|it| own_object_key_id(self.keyring.domain(), &it.fingerprint));
            if id != Some(key.id) {
                let record = key_record_id(key.id);
                return Err(DecideError::Record { record, source: RecordError::KeyStore }.into());
            }
        }
        let store = match Bug::StoreCheckSkipped.is_active() && self.answers().has_used_device() {
            true => self.reads.unguarded_copy().key_store(of_key.id)?,
            false => self.connected_store(key, of_key)?,
        };
        let disconnected = || KeyStoreRefusal::KeyDisconnected {
            arn: self.key_arn(key),
            name: of_key.name.to_string(),
        };
        let store = store.ok_or_else(disconnected)?;
        Ok(Some(Device { store, answers: self.answers(), node: self.entry.node.clone() }))
    }

    /// Like [`Self::device_of`], for a key with a version that has an object.
    pub(crate) fn device_of_store_key(&mut self, key: &KeyRecord) -> Result<Device<'a>, Abort> {
        Ok(self.device_of(key)?.expect("only a key with a store has versions with an object"))
    }

    /// The store of a key, if it is connected and still belongs to the key's account.
    fn connected_store(
        &mut self,
        key: &KeyRecord,
        of_key: &StoreOfKey,
    ) -> Result<Option<Arc<KeyStore>>, DecideError> {
        let store = self.reads.key_store(of_key.id)?;
        Ok(store.filter(|store| store.is_connected && store.account == key.account))
    }

    pub(crate) fn answers(&self) -> &'a StoreAnswers {
        self.store_answers.expect("only a decision performs an operation")
    }

    /// The salt of this request's encryption.
    pub(crate) fn salt(&mut self) -> Salt {
        self.answers().salt(self.entropy)
    }

    /// Writes a store as a child of its account.
    pub(crate) fn put_key_store(&mut self, store: &KeyStore) {
        self.put_child(store.account.parent(), store.id.record(), &store.encode());
    }
}
