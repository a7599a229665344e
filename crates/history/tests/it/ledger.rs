//! What has really happened to each piece of key material, whatever the records remember.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use conclave_kms::KeyId;
use conclave_kms::stored_keys::StoredKeyId;
use conclave_proto::record;
use conclave_seal::Keyring;
use conclave_store::{Kind, MemoryStore, RecordId, View};
use prost::Message;

/// A version of a key, or the value of a stored key.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Material {
    pub(crate) record: RecordId,
    /// Empty for a stored key.
    pub(crate) id: Vec<u8>,
}

pub(crate) type Materials = BTreeSet<Material>;

/// Each pair begins with the position of a domain.
#[derive(Clone, Default)]
pub(crate) struct Ledger {
    /// The material that has been a version, and so may protect data, with the region where it began.
    pub(crate) origins: BTreeMap<Material, &'static str>,
    /// Where each generated version was first held. It may wait there, while a restored copy releases it.
    pub(crate) generated_in: BTreeMap<Material, &'static str>,
    /// The material that somebody has deleted in any history.
    pub(crate) deleted: BTreeSet<(usize, Material)>,
    /// The material that somebody has imported again after its deletion.
    pub(crate) imported_again: BTreeSet<(usize, Material)>,
    /// The material whose loss operators have confirmed.
    pub(crate) given_up: BTreeSet<(usize, Material)>,
    /// The ids of the destroyed copies of each key.
    pub(crate) destroyed: BTreeSet<(usize, RecordId, u64)>,
    /// The ids of the copies that have held each piece of material.
    pub(crate) holders: BTreeMap<(usize, Material), BTreeSet<u64>>,
    /// The material that has ever been in a repository.
    pub(crate) saved: Materials,
    pub(crate) ciphertexts: Vec<(Material, Vec<u8>)>,
}

impl Ledger {
    /// Whether nothing but a fault can explain that `domain` loses `material`.
    pub(crate) fn must_keep(&self, domain: usize, material: &Material) -> bool {
        let pair = (domain, material.clone());
        self.origins.contains_key(material)
            && !self.deleted.contains(&pair)
            && !self.given_up.contains(&pair)
    }
}

impl Material {
    /// The id of the key or the stored key, as a summary has it.
    pub(crate) fn owner(&self) -> String {
        match self.record.kind() {
            Kind::Key => KeyId::new(*self.record.id()).to_string(),
            _ => StoredKeyId::new(*self.record.id()).to_string(),
        }
    }
}

impl fmt::Debug for Material {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {:02x?}", self.owner(), self.id.get(..2).unwrap_or_default())
    }
}

pub(crate) fn read_key(
    store: &MemoryStore,
    keyring: &Keyring,
    id: RecordId,
) -> Option<record::Key> {
    let blob = store.blob(&id).unwrap()?;
    Some(record::Key::decode(keyring.decrypt_record(&id, &blob).unwrap().expose()).unwrap())
}

pub(crate) fn read_keys(store: &MemoryStore, keyring: &Keyring) -> BTreeMap<RecordId, record::Key> {
    let ids = store.list(Kind::Key, None, usize::MAX).into_iter();
    ids.map(|id| (id, read_key(store, keyring, id).unwrap())).collect()
}

/// The material in the encrypted `blob` of any record.
pub(crate) fn find_materials(keyring: &Keyring, record: RecordId, blob: &[u8]) -> Materials {
    match record.kind() {
        Kind::Key => {
            let plaintext = keyring.decrypt_record(&record, blob).unwrap();
            materials_of(record, &record::Key::decode(plaintext.expose()).unwrap())
        }
        Kind::StoredKey => [Material { record, id: Vec::new() }].into(),
        _ => Materials::new(),
    }
}

pub(crate) fn materials_of(record: RecordId, key: &record::Key) -> Materials {
    let versions = key.backing_keys.iter().chain(&key.pending).chain(&key.extra);
    let held = versions.filter(|version| !version.material.is_empty());
    held.map(|version| Material { record, id: version.id.clone() }).collect()
}

pub(crate) fn held_materials(store: &MemoryStore, keyring: &Keyring) -> Materials {
    let ids = [Kind::Key, Kind::StoredKey].map(|kind| store.list(kind, None, usize::MAX)).concat();
    let of_record = |id| find_materials(keyring, id, &store.blob(&id).unwrap().unwrap());
    ids.into_iter().flat_map(of_record).collect()
}

pub(crate) fn copy_id(key: &record::Key) -> u64 {
    key.replication.as_ref().map_or(0, |it| it.copy_id)
}
