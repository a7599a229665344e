//! The replicated record of a key, with all versions. A version is also called a *backing key*.
//!
//! Operations read a `KeyRecord`, which has parsed key material. To change a key, an operation
//! calls `to_stored`, edits the resulting `EditableKey`, and passes the copy to
//! `TxnBuilder::put_key`.
//!
//! Decoding moves key material into zeroizing types and wipes the intermediate protobuf message.

#![expect(clippy::disallowed_methods, reason = "copies key material into a key's record")]

use conclave_crypto::Secret;
use conclave_proto::record;

use super::editable_key::{EditableKey, Rotation};
use super::encoding::{RecordError, decode_key_id, stored_tags};
use crate::model::account::Account;
use crate::model::key_ref::KeyId;
use crate::model::key_state::KeyState;
use crate::model::key_store::{ObjectInUse, StoreObject, StoreOfKey};
use crate::model::material::{KeyPair, Material, MaterialId};
use crate::model::replication::Replication;
use crate::model::spec::{KeySpec, KeyUsage, Origin};

/// A decoded key with all backing keys.
#[derive(Debug)]
pub(crate) struct KeyRecord {
    pub(crate) id: KeyId,
    pub(crate) account: Account,
    pub(crate) spec: KeySpec,
    pub(crate) usage: KeyUsage,
    /// Whether the key material is imported (origin `EXTERNAL`).
    pub(crate) external: bool,
    pub(crate) multi_region: bool,
    pub(crate) description: String,
    /// Pairs of key and value, sorted by key.
    pub(crate) tags: Vec<(String, String)>,
    pub(crate) state: KeyState,
    pub(crate) created_ms: u64,
    /// The waiting period chosen in the last ScheduleKeyDeletion, in days.
    pub(crate) deletion_days: u32,
    pub(crate) rotation: Option<record::AutomaticRotation>,
    pub(crate) on_demand_rotations: u32,
    /// Version n is at index n − 1, and the last version is current. Empty only before the first
    /// import.
    pub(crate) backing_keys: Vec<BackingKey>,
    /// The next version: imported material, or generated material that waits for the journal or
    /// the other copies.
    pub(crate) pending: Option<BackingKey>,
    /// The versions of a second primary or another history, with their numbers. They only decrypt.
    pub(crate) extra: Vec<(BackingKey, u32)>,
    /// `None` for a key that was never replicated.
    pub(crate) copies: Option<Replication>,
    /// Marks the first versions as those of Vault, which decrypt only Vault's own ciphertexts.
    pub(crate) transit: Option<record::TransitOrigin>,
    /// Set exactly if the id [needs a store](KeyId::needs_key_store). Each version then has an object.
    pub(crate) store: Option<Box<StoreOfKey>>,
}

/// A version of a key.
#[derive(Debug)]
pub(crate) struct BackingKey {
    /// `None` after imported material was deleted or has expired.
    pub(crate) material: Option<Material>,
    pub(crate) id: MaterialId,
    pub(crate) created_ms: u64,
    /// How the version became current. `None` for the first version.
    pub(crate) rotation: Option<Rotation>,
    pub(crate) rotated_ms: u64,
    /// The expiry time of imported material. `None` if the material never expires.
    pub(crate) valid_to_ms: Option<u64>,
    pub(crate) description: String,
    /// Imported in another domain and never here. The key works without this version.
    pub(crate) is_awaited: bool,
    /// Unusable until the key journal has the material.
    pub(crate) is_unsaved: bool,
    /// Taken from the key journal. Only decrypts.
    pub(crate) is_restored: bool,
}

impl KeyRecord {
    pub(crate) fn decode(plaintext: &Secret) -> Result<Self, RecordError> {
        let stored = EditableKey::decode(plaintext)?;
        let spec =
            KeySpec::from_proto(stored.spec).ok_or(RecordError::Spec { found: stored.spec })?;
        let usage =
            KeyUsage::from_proto(stored.usage).ok_or(RecordError::Usage { found: stored.usage })?;
        let state = stored.key_state().ok_or(RecordError::State { found: stored.state })?;
        let mut backing_keys = Vec::with_capacity(stored.backing_keys.len());
        for (key, version) in stored.backing_keys.iter().zip(1..) {
            backing_keys.push(BackingKey::decode(spec, usage, key, version)?);
        }
        // Pending material is not a version yet, and is stored with the number 0.
        let pending = stored.pending.as_ref().map(|key| BackingKey::decode(spec, usage, key, 0));
        let mut extra = Vec::with_capacity(stored.extra.len());
        for key in &stored.extra {
            extra.push((BackingKey::decode(spec, usage, key, key.version)?, key.version));
        }
        if !stored.has_all_material() && !stored.external {
            return Err(RecordError::BackingKeys);
        }
        Ok(Self {
            id: decode_key_id(&stored.id)?,
            store: StoreOfKey::parse(&stored)?.map(Box::new),
            account: Account::from_stored(&stored.account)?,
            spec,
            usage,
            external: stored.external,
            multi_region: stored.multi_region,
            description: stored.description.clone(),
            tags: stored.tags.iter().map(|tag| (tag.key.clone(), tag.value.clone())).collect(),
            state,
            created_ms: stored.created_ms,
            deletion_days: stored.deletion_days,
            rotation: stored.rotation,
            on_demand_rotations: stored.on_demand_rotations,
            backing_keys,
            pending: pending.transpose()?,
            extra,
            copies: stored.copies.clone(),
            transit: stored.transit,
        })
    }

    /// Creates a copy for editing and writing back.
    pub(crate) fn to_stored(&self) -> EditableKey {
        let mut stored = EditableKey::new(record::Key {
            id: self.id.bytes().to_vec(),
            account: self.account.to_stored(),
            description: self.description.clone(),
            tags: stored_tags(&self.tags),
            state: self.state.to_proto() as i32,
            created_ms: self.created_ms,
            deletion_ms: self.state.deletion_ms(),
            backing_keys: self.backing_keys.iter().zip(1..).map(BackingKey::encode).collect(),
            spec: self.spec.to_proto() as i32,
            usage: self.usage.to_proto() as i32,
            external: self.external,
            multi_region: self.multi_region,
            deletion_days: self.deletion_days,
            rotation: self.rotation,
            pending: self.pending.as_ref().map(|key| BackingKey::encode((key, 0))),
            on_demand_rotations: self.on_demand_rotations,
            extra: self
                .extra
                .iter()
                .map(|(key, number)| BackingKey::encode((key, *number)))
                .collect(),
            replication: None,
            transit: self.transit,
            key_store: self.store.iter().map(|store| store.name.as_str()).collect(),
            has_own_object: self.store.as_ref().is_some_and(|store| store.has_own_object),
            has_short_xks_key_id: self
                .store
                .as_ref()
                .is_some_and(|store| store.has_short_xks_key_id),
        });
        stored.copies.clone_from(&self.copies);
        stored.stored_due_ms = stored.due_ms();
        stored.stored_versions = stored.held_versions();
        stored
    }

    /// Whether the key has versions and every version has material or is awaited.
    pub(crate) fn has_all_material(&self) -> bool {
        let mut versions = self.backing_keys.iter();
        !self.backing_keys.is_empty() && versions.all(|it| it.material.is_some() || it.is_awaited)
    }

    pub(crate) fn origin(&self) -> Origin {
        Origin::of(self.external, self.store.as_deref())
    }

    /// The objects that the versions need, each once, and that of the newest version last.
    pub(crate) fn objects(&self) -> Vec<ObjectInUse> {
        let Some(store) = &self.store else { return Vec::new() };
        let mut objects: Vec<ObjectInUse> = Vec::new();
        let versions = self.all_versions().chain(self.backing_keys.last());
        for object in versions.filter_map(BackingKey::object) {
            objects.retain(|earlier| earlier.object != *object);
            objects.push(ObjectInUse {
                object: object.clone(),
                key: store.has_own_object.then_some(self.id),
                is_pair: self.spec.is_asymmetric(),
                weaknesses: Vec::new(),
            });
        }
        objects
    }

    /// Whether this copy may change the shared state. True for a key that was never replicated.
    pub(crate) fn is_primary(&self) -> bool {
        self.copies.as_ref().is_none_or(Replication::is_primary)
    }

    /// The versions, the pending version and the extra versions.
    pub(crate) fn all_versions(&self) -> impl Iterator<Item = &BackingKey> {
        self.backing_keys.iter().chain(&self.pending).chain(self.extra.iter().map(|(key, _)| key))
    }

    /// The versions that may have made a ciphertext with this number. Another copy, or this domain
    /// before a restore, may have encrypted with the pending version, and two primaries may have
    /// given the same number.
    pub(crate) fn versions_numbered(&self, number: u32) -> impl Iterator<Item = &BackingKey> {
        let is_next = (self.copies.is_some() || !self.external) && number == self.versions() + 1;
        let extra = self.extra.iter().filter(move |(_, own)| *own == number).map(|(key, _)| key);
        let pending = self.pending.as_ref().filter(|_| is_next);
        let is_own = self.transit.is_none_or(|origin| number > origin.versions);
        self.version(number).filter(|_| is_own).into_iter().chain(pending).chain(extra)
    }

    /// The version for encrypting and signing, with the version number. `None` if the material is
    /// missing.
    pub(crate) fn current(&self) -> Option<(u32, &BackingKey)> {
        self.newest().filter(|(_, current)| current.material.is_some())
    }

    /// Looks up a version by number.
    pub(crate) fn version(&self, version: u32) -> Option<&BackingKey> {
        let position = usize::try_from(version).ok()?.checked_sub(1)?;
        self.backing_keys.get(position)
    }

    /// The key pair of a version. `None` if the material is missing or symmetric.
    pub(crate) fn pair(&self, version: u32) -> Option<&KeyPair> {
        self.version(version)?.material.as_ref()?.pair()
    }

    pub(crate) fn versions(&self) -> u32 {
        u32::try_from(self.backing_keys.len()).expect("a key has at most VERSIONS_MAX versions")
    }
}

impl BackingKey {
    /// The object that each use of this version needs.
    pub(crate) fn object(&self) -> Option<&StoreObject> {
        self.material.as_ref()?.object()
    }

    fn decode(
        spec: KeySpec,
        usage: KeyUsage,
        stored: &record::BackingKey,
        version: u32,
    ) -> Result<Self, RecordError> {
        let damaged = || RecordError::BackingKeys;
        let material = match (stored.material.as_slice(), &stored.object) {
            (bytes, Some(object)) => {
                let material = StoreObject::from_stored(&object.label, &object.fingerprint)
                    .and_then(|object| Material::parse_for_store(spec, usage, bytes, object));
                Some(material.ok_or(RecordError::KeyStore)?)
            }
            ([], None) => None,
            (bytes, None) => Some(Material::parse(spec, usage, bytes).map_err(|_| damaged())?),
        };
        if stored.version != version {
            return Err(damaged());
        }
        Ok(Self {
            material,
            id: stored.id.as_slice().try_into().map_err(|_| damaged())?,
            created_ms: stored.created_ms,
            rotation: match record::RotationType::try_from(stored.rotation) {
                Ok(record::RotationType::Unspecified) => None,
                Ok(record::RotationType::Automatic) => Some(Rotation::Automatic),
                Ok(record::RotationType::OnDemand) => Some(Rotation::OnDemand),
                Err(_) => return Err(damaged()),
            },
            rotated_ms: stored.rotated_ms,
            valid_to_ms: stored.valid_to_ms,
            description: stored.description.clone(),
            is_awaited: stored.awaited,
            is_unsaved: stored.unsaved,
            is_restored: stored.restored,
        })
    }

    fn encode((key, version): (&Self, u32)) -> record::BackingKey {
        record::BackingKey {
            version,
            material: key.material.as_ref().map(|m| m.bytes().to_vec()).unwrap_or_default(),
            id: key.id.to_vec(),
            created_ms: key.created_ms,
            rotation: key.rotation.map_or(0, |rotation| rotation.to_proto() as i32),
            rotated_ms: key.rotated_ms,
            valid_to_ms: key.valid_to_ms,
            description: key.description.clone(),
            awaited: key.is_awaited,
            unsaved: key.is_unsaved,
            restored: key.is_restored,
            object: key.object().map(StoreObject::to_stored),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Pins the stored format of a key, and checks the round trip.
    #[test]
    fn golden_key() {
        let version = |version: u32| record::BackingKey {
            version,
            material: vec![0x11; 32],
            created_ms: 1,
            id: vec![0x22; 32],
            rotation: if version == 1 { 0 } else { record::RotationType::OnDemand as i32 },
            rotated_ms: u64::from(version - 1),
            valid_to_ms: None,
            ..Default::default()
        };
        let stored = EditableKey::new(record::Key {
            id: vec![0x33; 16],
            description: "d".to_owned(),
            tags: vec![record::Tag { key: "k".to_owned(), value: "v".to_owned() }],
            state: record::KeyState::PendingDeletion as i32,
            created_ms: 2,
            deletion_ms: 3,
            backing_keys: vec![version(1), version(2)],
            spec: record::KeySpec::SymmetricDefault as i32,
            usage: record::KeyUsage::EncryptDecrypt as i32,
            external: false,
            multi_region: true,
            deletion_days: 7,
            rotation: Some(record::AutomaticRotation { period_days: 90, next_ms: 4 }),
            pending: None,
            on_demand_rotations: 1,
            ..Default::default()
        });
        let encoded = stored.encode();
        assert_eq!(
            hex::encode(encoded.expose()),
            "0a10333333333333333333333333333333331201641a060a016b1201762003280230033a4808\
             0112201111111111111111111111111111111111111111111111111111111111111111180122\
             2022222222222222222222222222222222222222222222222222222222222222223a4c080212\
             2011111111111111111111111111111111111111111111111111111111111111111801222022\
             2222222222222222222222222222222222222222222222222222222222222228023001480150\
             01600168077204085a1004800101"
        );
        let read = KeyRecord::decode(&encoded).unwrap();
        assert_eq!(read.to_stored().encode().expose(), encoded.expose());
        assert_eq!(read.state, KeyState::PendingDeletion { deletion_ms: 3 });
        assert_eq!(read.current().map(|(version, _)| version), Some(2));
    }
}
