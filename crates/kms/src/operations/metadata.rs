//! The description of a key in responses.

use crate::ciphertext::transit::cipher_of;
use crate::model::algorithm::{EncapsulationAlgorithm, KeyAgreementAlgorithm};
use crate::model::key_state::{CREATING, UNAVAILABLE, UPDATING};
use crate::model::key_store::ObjectInUse;
use crate::model::material::{MaterialId, material_id_text};
use crate::model::replication::KeyCopy;
use crate::model::spec::Origin;
use crate::operations::prelude::*;

/// The properties of a key that are fixed at creation.
#[derive(Debug, Clone, Copy)]
pub(crate) struct KeyProperties {
    pub(crate) spec: KeySpec,
    pub(crate) usage: KeyUsage,
    pub(crate) origin: Origin,
    pub(crate) multi_region: bool,
}

impl KeyRecord {
    pub(crate) fn properties(&self) -> KeyProperties {
        let Self { spec, usage, multi_region, .. } = *self;
        KeyProperties { spec, usage, origin: self.origin(), multi_region }
    }

    pub(crate) fn metadata(&self, domain: &DomainInfo) -> v1::KeyMetadata {
        let newest = self.newest().map(|(_, version)| version);
        let expires = self.backing_keys.iter().filter_map(|version| version.valid_to_ms).min();
        let imported = self.external && self.current().is_some();
        let mut metadata = v1::KeyMetadata {
            description: self.description.clone(),
            creation_date_ms: self.created_ms,
            valid_to_ms: expires.filter(|_| imported),
            expiration_model: imported.then(|| expiration_model(expires).to_owned()),
            tags: api_tags(&self.tags),
            versions: self.versions(),
            transit: self.transit.map(|origin| v1::TransitOrigin {
                cipher: cipher_of(&origin).map_or("", |(name, _)| name).to_owned(),
                derived: origin.derived,
                ignores_context: origin.ignores_context,
                versions: origin.versions,
            }),
            ..self.properties().metadata(domain, self.id, self.state, newest.map(|key| &key.id))
        };
        if self.is_creating() && self.state == KeyState::Enabled {
            show_as_creating(&mut metadata);
        }
        if let Some(store) = &self.store {
            metadata.custom_key_store_id = Some(store.id.to_string());
            metadata.key_store = store.name.to_string();
            metadata.key_store_objects = self.objects().iter().map(ObjectInUse::describe).collect();
            let own = metadata.key_store_objects.first().filter(|_| store.has_own_object);
            let id = own.map(|object| match object.label.split_once('.') {
                Some((_, name)) if store.has_short_xks_key_id => name,
                _ => &object.label,
            });
            metadata.xks_key_configuration =
                id.map(|id| v1::XksKeyConfiguration { id: id.to_owned() });
        }
        if let Some(copies) = &self.copies {
            metadata.multi_region_configuration = describe_copies(domain, self);
            if copies.is_handing_over && self.state == KeyState::Enabled {
                (metadata.key_state, metadata.enabled) = (UPDATING.to_owned(), false);
            }
            if self.state == KeyState::PendingReplicaDeletion {
                metadata.pending_deletion_window_in_days = self.deletion_days.try_into().ok();
            }
        }
        metadata
    }
}

/// The metadata of a key, with what only its store's record knows.
pub(crate) fn describe_with_store(
    txn: &mut TxnBuilder<'_>,
    key: &KeyRecord,
) -> Result<v1::KeyMetadata, DecideError> {
    let mut metadata = key.metadata(&txn.domain_of(key.account));
    let Some(of_key) = &key.store else { return Ok(metadata) };
    let store = txn.reads.key_store(of_key.id)?.filter(|store| store.account == key.account);
    for (shown, used) in metadata.key_store_objects.iter_mut().zip(key.objects()) {
        let known = store.as_ref().and_then(|it| it.with_fingerprint(&used.object.fingerprint));
        shown.weaknesses = known.map(|it| it.weaknesses.clone()).unwrap_or_default();
    }
    if metadata.enabled && !store.is_some_and(|store| store.is_connected) {
        UNAVAILABLE.clone_into(&mut metadata.key_state);
        metadata.enabled = false;
    }
    Ok(metadata)
}

/// Sets the state of a key that waits for the journal, or of a replica that does not exist yet.
pub(crate) fn show_as_creating(metadata: &mut v1::KeyMetadata) {
    CREATING.clone_into(&mut metadata.key_state);
    metadata.enabled = false;
}

/// The primary and the replicas of a key that was replicated.
pub(crate) fn describe_copies(
    domain: &DomainInfo,
    key: &KeyRecord,
) -> Option<v1::MultiRegionConfiguration> {
    let copies = key.copies.as_ref()?;
    let describe = |copy: &KeyCopy| {
        let domain = DomainInfo { name: copy.domain.clone(), account: domain.account.clone() };
        v1::MultiRegionKey { arn: domain.key_arn(key.id), region: domain.name }
    };
    let replicas = copies.header.copies.iter().filter(|copy| copy.id != copies.header.primary);
    Some(v1::MultiRegionConfiguration {
        multi_region_key_type: if copies.is_primary() { "PRIMARY" } else { "REPLICA" }.to_owned(),
        primary_key: Some(describe(copies.header.primary_copy())),
        replica_keys: replicas.map(describe).collect(),
        detached: copies.is_detached(),
        primary_lost: copies.is_primary_lost,
        extra_versions: key.extra.len().try_into().unwrap_or(u32::MAX),
        pending_version: key.pending.is_some(),
        ..Default::default()
    })
}

impl KeyProperties {
    /// Builds the metadata implied by the properties and arguments. The remaining fields are empty.
    pub(crate) fn metadata(
        self,
        domain: &DomainInfo,
        id: KeyId,
        state: KeyState,
        material: Option<&MaterialId>,
    ) -> v1::KeyMetadata {
        let Self { spec, usage, origin, multi_region } = self;
        let arn = domain.key_arn(id);
        let algorithms = Algorithms::new(self);
        v1::KeyMetadata {
            aws_account_id: domain.account.clone(),
            key_id: id.to_string(),
            enabled: state == KeyState::Enabled,
            key_usage: usage.name().to_owned(),
            key_state: state.name().to_owned(),
            deletion_date_ms: Some(state.deletion_ms()).filter(|deletion_ms| *deletion_ms != 0),
            origin: origin.name().to_owned(),
            key_manager: "CUSTOMER".to_owned(),
            customer_master_key_spec: spec
                .is_customer_master_key_spec()
                .then(|| spec.name().to_owned()),
            key_spec: spec.name().to_owned(),
            encryption_algorithms: algorithms.encryption,
            signing_algorithms: algorithms.signing,
            key_agreement_algorithms: algorithms.key_agreement,
            mac_algorithms: algorithms.mac,
            encapsulation_algorithms: algorithms.encapsulation,
            multi_region,
            multi_region_configuration: multi_region.then(|| v1::MultiRegionConfiguration {
                multi_region_key_type: "PRIMARY".to_owned(),
                primary_key: Some(v1::MultiRegionKey {
                    arn: arn.clone(),
                    region: domain.name.clone(),
                }),
                ..Default::default()
            }),
            current_key_material_id: material
                .filter(|_| spec == KeySpec::SymmetricDefault)
                .map(material_id_text),
            arn,
            ..Default::default()
        }
    }
}

/// The names of a key's algorithms. Only the list for the key's usage is filled.
#[derive(Debug, Default)]
pub(crate) struct Algorithms {
    pub(crate) encryption: Vec<String>,
    pub(crate) signing: Vec<String>,
    pub(crate) key_agreement: Vec<String>,
    pub(crate) mac: Vec<String>,
    pub(crate) encapsulation: Vec<String>,
}

impl Algorithms {
    pub(crate) fn new(KeyProperties { spec, usage, origin, .. }: KeyProperties) -> Self {
        let mut all = Self::default();
        match usage {
            KeyUsage::EncryptDecrypt => {
                let names = spec.encryption_algorithms().iter().map(|algorithm| algorithm.name());
                all.encryption = names.map(str::to_owned).collect();
            }
            KeyUsage::SignVerify => {
                let offered = spec.signing_algorithms().iter();
                let offered =
                    offered.filter(|it| origin != Origin::ExternalKeyStore || it.suits_key_store());
                all.signing = offered.map(|algorithm| algorithm.name().to_owned()).collect();
            }
            KeyUsage::GenerateVerifyMac => {
                let names = spec.mac_algorithms().iter().map(|algorithm| algorithm.name());
                all.mac = names.map(str::to_owned).collect();
            }
            KeyUsage::KeyAgreement => {
                all.key_agreement = vec![KeyAgreementAlgorithm::Ecdh.name().to_owned()];
            }
            KeyUsage::EncapsulateDecapsulate => {
                all.encapsulation = vec![EncapsulationAlgorithm::MlKem.name().to_owned()];
            }
        }
        all
    }
}

pub(crate) fn expiration_model(valid_to_ms: Option<u64>) -> &'static str {
    match valid_to_ms {
        Some(_) => "KEY_MATERIAL_EXPIRES",
        None => "KEY_MATERIAL_DOES_NOT_EXPIRE",
    }
}

pub(crate) fn api_tags(tags: &[(String, String)]) -> Vec<v1::Tag> {
    let tag = |(key, value): &(String, String)| v1::Tag {
        tag_key: key.clone(),
        tag_value: value.clone(),
    };
    tags.iter().map(tag).collect()
}
