//! Finds the key behind a name.

use std::sync::Arc;
use std::time::Duration;

use conclave_kms::Exception;
use conclave_proto::v1::{self, KeyMetadata};

use super::cache::ExpiringCache;
use super::key_type::{KeyAlgorithm, KeyType};
use crate::cluster::{CallError, Cluster};
use crate::transit::wire::{KeyName, Result, TransitError, invalid};

/// The symmetric type that the creator has asked for. Only a label.
pub(super) const TYPE_TAG: &str = "transit:type";
/// `true` if each request needs a context.
pub(super) const DERIVED_TAG: &str = "transit:derived";
/// `true` if DELETE may schedule the deletion.
pub(super) const DELETION_TAG: &str = "transit:deletion_allowed";
/// The id of the key with the version before, on a key that a rotation has created.
pub(super) const PREVIOUS_TAG: &str = "transit:previous";
/// The mount and the name in Vault, on an imported key.
pub(crate) const SOURCE_TAG: &str = "transit:source";

/// The cluster's keys by their transit names. No cache here can allow a use of a key.
pub(crate) struct KeyDirectory {
    pub(crate) cluster: Arc<dyn Cluster>,
    /// The aliases of symmetric keys, and whether each key is derived. Saves a DescribeKey, and its
    /// audit entry, before each encryption.
    pub(crate) symmetric: ExpiringCache<bool>,
    /// The ARNs of the keys whose rotations the agent may not read. A client that polls a key would
    /// otherwise fill the audit log with denials.
    pub(super) hidden_rotations: ExpiringCache<()>,
}

impl KeyDirectory {
    pub(crate) fn new(cluster: Arc<dyn Cluster>) -> Self {
        Self {
            cluster,
            symmetric: ExpiringCache::new(Duration::from_secs(60)),
            hidden_rotations: ExpiringCache::new(Duration::from_secs(3_600)),
        }
    }

    pub(super) async fn find(&self, name: &KeyName) -> Result<Option<TransitKey>> {
        let metadata = describe(&*self.cluster, name.alias()).await?;
        let key = metadata.map(|metadata| TransitKey::new(name, metadata)).transpose()?;
        let symmetric = key.as_ref().filter(|key| key.is_symmetric());
        self.symmetric.set(name.alias(), symmetric.map(TransitKey::is_derived)).await;
        Ok(key)
    }

    pub(crate) async fn require(&self, name: &KeyName) -> Result<TransitKey> {
        self.find(name).await?.ok_or_else(|| {
            invalid(format!("key not found: there is no {}; check the name, or create the key with a write to keys/{name}", name.alias()))
        })
    }
}

/// A transit key at one moment.
pub(crate) struct TransitKey {
    pub(crate) name: KeyName,
    pub(crate) key_type: KeyType,
    pub(crate) latest: u32,
    /// Of the key that holds the latest version.
    pub(crate) metadata: KeyMetadata,
}

impl TransitKey {
    pub(crate) fn new(name: &KeyName, metadata: KeyMetadata) -> Result<Self> {
        let spec = &metadata.key_spec;
        let label = metadata
            .transit
            .as_ref()
            .map(|origin| origin.cipher.as_str())
            .or(find_tag(&metadata, TYPE_TAG));
        let key_type = KeyType::find(|row| row.spec == spec && Some(row.name) == label)
            .or_else(|| KeyType::find(|row| row.spec == spec))
            .ok_or_else(|| {
                invalid(format!(
                    "{} has the key spec {spec}, which transit lacks; use the AWS API",
                    name.alias()
                ))
            })?;
        let latest = match key_type.family {
            KeyAlgorithm::Symmetric => metadata.versions,
            _ => name.find_version_among(&metadata.aliases).unwrap_or(1),
        };
        Ok(Self { name: name.clone(), key_type, latest, metadata })
    }

    pub(crate) fn is_symmetric(&self) -> bool {
        self.key_type.family == KeyAlgorithm::Symmetric
    }

    pub(crate) fn is_derived(&self) -> bool {
        self.metadata.transit.as_ref().is_some_and(|origin| origin.derived)
            || find_tag(&self.metadata, DERIVED_TAG) == Some("true")
    }

    pub(super) fn allows_deletion(&self) -> bool {
        find_tag(&self.metadata, DELETION_TAG) == Some("true")
    }

    pub(crate) fn can_encrypt(&self) -> bool {
        !self.metadata.encryption_algorithms.is_empty()
    }

    pub(crate) fn can_sign(&self) -> bool {
        !self.metadata.signing_algorithms.is_empty()
    }

    /// The `KeyId` for a version of a key that is not symmetric.
    pub(crate) fn version_id(&self, version: u32) -> Result<String> {
        if version > self.latest {
            return Err(self.too_new());
        }
        self.existing_data_id(version)
    }

    /// Like [`Self::version_id`], to verify or to decrypt. A restore can move the transit key's alias
    /// back, while an import returns the later versions with their own aliases. Pass an error of the
    /// call to [`Self::explain`].
    pub(crate) fn existing_data_id(&self, version: u32) -> Result<String> {
        if version == self.latest {
            return Ok(self.metadata.arn.clone());
        }
        // Disabling the key behind the name stops all versions.
        self.require_enabled()?;
        Ok(self.name.version_alias(version))
    }

    /// The error for the client, after a call with `key_id` has failed.
    pub(crate) fn explain(&self, key_id: &str, error: CallError) -> TransitError {
        let is_later = self.name.find_version(key_id).is_some_and(|version| version > self.latest);
        if is_later && error.is(Exception::NotFound) { self.too_new() } else { error.into() }
    }

    fn too_new(&self) -> TransitError {
        invalid(format!(
            "version is too new: the latest version of {} is {}",
            self.name, self.latest
        ))
    }

    pub(super) fn require_enabled(&self) -> Result<()> {
        if is_usable(&self.metadata) {
            return Ok(());
        }
        let (alias, state) = (self.name.alias(), &self.metadata.key_state);
        Err(invalid(format!("{alias} has the state {state}; see `conclave key describe {alias}`")))
    }
}

/// `None` if there is no such key.
pub(crate) async fn describe(
    cluster: &dyn Cluster,
    key_id: String,
) -> Result<Option<KeyMetadata>, CallError> {
    match cluster.call(v1::DescribeKeyRequest { key_id, ..Default::default() }).await {
        Ok(response) => response.key_metadata.map(Some).ok_or_else(CallError::malformed),
        Err(error) if error.is(Exception::NotFound) => Ok(None),
        Err(error) => Err(error),
    }
}

pub(super) fn is_usable(key: &KeyMetadata) -> bool {
    key.enabled || key.key_state == "Updating"
}

pub(crate) fn find_tag<'a>(key: &'a KeyMetadata, name: &str) -> Option<&'a str> {
    key.tags.iter().find(|tag| tag.tag_key == name).map(|tag| tag.tag_value.as_str())
}

pub(crate) fn new_tag(name: &str, value: &str) -> v1::Tag {
    v1::Tag { tag_key: name.to_owned(), tag_value: value.to_owned() }
}
