//! What the record of a key says about its store.

use conclave_crypto::sha256;
use conclave_proto::record;
use conclave_seal::DomainId;

use super::device::Fingerprint;
use super::name::{KeyStoreId, ObjectLabel, StoreName};
use crate::model::key_ref::KeyId;
use crate::model::record_error::RecordError;
use crate::model::spec::Origin;

/// The store of a key.
#[derive(Debug)]
pub(crate) struct StoreOfKey {
    pub(crate) name: StoreName,
    pub(crate) id: KeyStoreId,
    /// Whether the key has an object to itself, instead of the store's default secret.
    pub(crate) has_own_object: bool,
    /// Terraform replaces a key whose `XksKeyId` comes back in another spelling.
    pub(crate) has_short_xks_key_id: bool,
}

impl StoreOfKey {
    /// `None` for an ordinary key. Refuses a record that disagrees with its id, or that has any
    /// version or feature that would work without the store.
    pub(crate) fn parse(key: &record::Key) -> Result<Option<Self>, RecordError> {
        let id = KeyId::new(key.id.as_slice().try_into().map_err(|_| RecordError::Id)?);
        let mut versions = key.backing_keys.iter().chain(&key.pending).chain(&key.extra);
        if !id.needs_key_store() {
            let is_ordinary = key.key_store.is_empty() && versions.all(|it| it.object.is_none());
            return if is_ordinary { Ok(None) } else { Err(RecordError::KeyStore) };
        }
        let name = StoreName::parse(&key.key_store).map_err(|_| RecordError::KeyStore)?;
        let first = key.backing_keys.first().and_then(|it| it.object.as_ref());
        let has_fitting_object = |version: &record::BackingKey| {
            version.object.as_ref().is_some_and(|object| {
                ObjectLabel::parse(&object.label).is_ok_and(|label| label.is_in(&name))
                    && (!key.has_own_object || Some(object) == first)
            })
        };
        let is_symmetric = key.spec == record::KeySpec::SymmetricDefault as i32;
        let fits = versions.all(has_fitting_object)
            && (is_symmetric || key.has_own_object)
            && !key.external
            && !key.multi_region
            && key.transit.is_none();
        match fits {
            true => Ok(Some(Self {
                id: name.id(),
                name,
                has_own_object: key.has_own_object,
                has_short_xks_key_id: key.has_short_xks_key_id,
            })),
            false => Err(RecordError::KeyStore),
        }
    }
}

/// The id of the key that has an object to itself. No second key, with another policy, can then be
/// created on that object, and no record can give the key another one.
pub(crate) fn own_object_key_id(domain: DomainId, fingerprint: &Fingerprint) -> KeyId {
    let hash = sha256(&[b"conclave/kms/hsm-key-id/v1", &domain.0, fingerprint]);
    KeyId::new(*hash.first_chunk().expect("SHA-256 has 32 bytes")).into_key_store()
}

impl Origin {
    pub(crate) fn of(is_imported: bool, store: Option<&StoreOfKey>) -> Self {
        match store {
            Some(store) if store.has_own_object => Self::ExternalKeyStore,
            Some(_) => Self::AwsCloudHsm,
            None if is_imported => Self::External,
            None => Self::AwsKms,
        }
    }
}
