//! The part of CreateKey that chooses an object in a key store.

use std::sync::Arc;

use super::common::{StoreRef, record_object};
use super::survey::{add_object, find_owner, survey_object};
use super::update_store::OBJECT_NAME_BYTES_MAX;
use crate::model::key_store::{
    DeviceError, KeyStore, ObjectInUse, ObjectLabel, StoreName, StoreObject, own_object_key_id,
};
use crate::model::material::Material;
use crate::model::refusal::bounds::check_len;
use crate::model::spec::Origin;
use crate::operations::prelude::*;

/// The store and the object that a CreateKey names.
#[derive(Debug)]
pub(crate) struct StoreChoice {
    store: StoreRef,
    /// The name or label of the key's own object. `None` for the default secret.
    own_object: Option<String>,
}

/// The object of a new key.
pub(crate) struct ChosenObject {
    pub(crate) store: StoreName,
    pub(crate) object: StoreObject,
    /// The id of a key with an object of its own.
    pub(crate) own_key_id: Option<KeyId>,
    /// Whether the request has named that object without the store.
    pub(crate) has_short_name: bool,
    /// The only material of a pair's key.
    pub(crate) public_key: Option<Material>,
}

impl StoreChoice {
    /// `None` for an ordinary key.
    pub(crate) fn parse(
        request: &v1::CreateKeyRequest,
        origin: Origin,
        spec: KeySpec,
        usage: KeyUsage,
    ) -> Result<Option<Self>, Refusal> {
        let (store, object) = (&request.custom_key_store_id, &request.xks_key_id);
        let broken_rule = match origin {
            Origin::AwsKms | Origin::External if store.is_empty() && object.is_empty() => {
                return Ok(None);
            }
            Origin::AwsKms | Origin::External => {
                Some("a key of a key store needs the origin AWS_CLOUDHSM or EXTERNAL_KEY_STORE")
            }
            Origin::AwsCloudHsm if !object.is_empty() => {
                Some("XksKeyId needs the origin EXTERNAL_KEY_STORE")
            }
            Origin::ExternalKeyStore if object.is_empty() => {
                Some("the origin EXTERNAL_KEY_STORE needs XksKeyId, the name of an object")
            }
            Origin::AwsCloudHsm | Origin::ExternalKeyStore => None,
        };
        if let Some(rule) = broken_rule {
            return Err(KeyStoreRefusal::Parameters(rule).into());
        }
        let store = StoreRef::parse_id(store.clone())?;
        check_len("xksKeyId", object.len(), 0, OBJECT_NAME_BYTES_MAX, "")?;
        let unsupported = if request.multi_region {
            "a key of a key store cannot be a multi-region key"
        } else if !spec.suits_key_store(usage) {
            "a key store holds only symmetric encryption keys, and RSA, ECC and Ed25519 keys for \
             SIGN_VERIFY"
        } else if spec.is_asymmetric() && object.is_empty() {
            "nodes create no key pair in a store; make one with `conclave hsm create-key`, and name \
             it with --hsm-key or XksKeyId"
        } else {
            let own_object = Some(object.clone()).filter(|name| !name.is_empty());
            return Ok(Some(Self { store, own_object }));
        };
        Err(KeyStoreRefusal::Unsupported(unsupported).into())
    }

    pub(crate) fn describe(&self, audit: &mut AuditFields<'_>) {
        self.store.describe(audit);
        audit.put_non_empty("XksKeyId", self.own_object.as_deref().unwrap_or_default());
    }

    /// Adds what the request alone says about the store. A retry must get the same response.
    pub(crate) fn add_to(&self, metadata: &mut v1::KeyMetadata) {
        metadata.custom_key_store_id = self.store.id.map(|id| id.to_string());
        metadata.xks_key_configuration =
            self.own_object.clone().map(|id| v1::XksKeyConfiguration { id });
    }

    /// Finds the object, and notes a key's own object in the store's record.
    pub(crate) fn choose(
        &self,
        txn: &mut TxnBuilder<'_>,
        spec: KeySpec,
    ) -> Result<ChosenObject, Abort> {
        txn.require(Feature::KeyStores)?;
        let store = self.store.find(txn)?;
        let Some(default) = store.default_secret.clone().filter(|_| store.is_connected) else {
            return Err(KeyStoreRefusal::Disconnected { name: store.name.to_string() }.into());
        };
        let chosen = match &self.own_object {
            Some(name) => take_object(txn, &store, name, spec)?,
            None => ChosenObject {
                store: store.name.clone(),
                object: default,
                own_key_id: None,
                has_short_name: false,
                public_key: None,
            },
        };
        record_object(txn, &chosen.object);
        Ok(chosen)
    }
}

/// Makes the object `name` the own object of a new key.
fn take_object(
    txn: &mut TxnBuilder<'_>,
    store: &Arc<KeyStore>,
    name: &str,
    spec: KeySpec,
) -> Result<ChosenObject, Abort> {
    let label = ObjectLabel::parse_in(&store.name, name)?;
    let text = || label.to_string();
    let unfit = |reason: String| KeyStoreRefusal::UnfitObject { label: text(), reason };
    let in_use = |reason: String| KeyStoreRefusal::ObjectInUse { label: text(), reason };
    let facts = survey_object(txn, store, &label)?.map_err(|it| match it.common {
        Some(DeviceError::Unusable(_)) => unfit(it.summary),
        _ => KeyStoreRefusal::ObjectMissing { label: text(), reason: it.summary },
    })?;
    if let Some(owner) = find_owner(txn, &facts.fingerprint)? {
        return Err(in_use(owner).into());
    }
    let stores = txn.reads.key_stores_of(store.account)?;
    if let Some(user) = stores.iter().find(|it| it.with_fingerprint(&facts.fingerprint).is_some()) {
        return Err(in_use(format!("is or was the default secret of {}", user.name)).into());
    }
    if store.labelled(&label).is_some() {
        return Err(in_use("has the label of another object in use".to_owned()).into());
    }
    let object = StoreObject { label: label.clone(), fingerprint: facts.fingerprint };
    let public_key = match (&facts.public_key, spec.is_asymmetric()) {
        (None, false) => None,
        (Some(_), false) => {
            return Err(unfit("it is a key pair; give its key spec and usage".to_owned()).into());
        }
        (None, true) => return Err(unfit("it is a secret, and no key pair".to_owned()).into()),
        (Some(spki), true) => {
            let parsed =
                Material::parse_for_store(spec, KeyUsage::SignVerify, spki, object.clone());
            Some(parsed.ok_or_else(|| unfit(format!("it is no {} key", spec.name())))?)
        }
    };
    let id = own_object_key_id(txn.keyring.domain(), &object.fingerprint);
    let mut changed = KeyStore::clone(store);
    let used = ObjectInUse {
        object: object.clone(),
        key: Some(id),
        is_pair: public_key.is_some(),
        weaknesses: facts.weaknesses,
    };
    add_object(&mut changed, used)?;
    txn.put_key_store(&changed);
    Ok(ChosenObject {
        store: changed.name,
        object,
        own_key_id: Some(id),
        has_short_name: name != label.as_str(),
        public_key,
    })
}
