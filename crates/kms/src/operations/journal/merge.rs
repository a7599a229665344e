//! Adds the saved versions of a key to the key of a backup.
//!
//! The merge only adds, so its repetition changes nothing. A saved version keeps its number. It
//! becomes an *extra* version if that number is taken, or if the key has copies: the list of
//! versions is shared with them, and their next message is newer than the backup.

use conclave_proto::record;

use super::saved_key::SavedKey;
use crate::model::key_state::KeyState;
use crate::model::material::Material;
use crate::model::records::{EditableKey, KeyRecord};
use crate::model::replication::EXTRA_VERSIONS_MAX;
use crate::model::spec::{KeySpec, VERSIONS_MAX};

/// A key with the saved versions.
pub(crate) struct MergedKey {
    pub(crate) stored: EditableKey,
    /// The number of versions that have got their material.
    pub(crate) added: u32,
    /// Whether some saved material has no place in this key.
    pub(crate) has_unfit_material: bool,
    /// Whether the backup's key had all its material.
    was_complete: bool,
    /// Whether deleted material stays deleted, and expiries stay as they are.
    only_adds: bool,
}

impl MergedKey {
    /// Merges `older` and `newest` into `own`, or into a new key with the properties of `newest`.
    /// A key that gets all its material in this way is disabled.
    pub(crate) fn new(
        own: Option<&KeyRecord>,
        older: &[SavedKey],
        newest: &SavedKey,
        only_adds: bool,
    ) -> Self {
        let mut merged = Self {
            stored: own.map_or_else(|| without_versions(&newest.key), KeyRecord::to_stored),
            added: 0,
            has_unfit_material: false,
            was_complete: own.is_some_and(KeyRecord::has_all_material),
            only_adds: only_adds && own.is_some(),
        };
        merged.add_key(&newest.key);
        merged.add_pending_import(&newest.key.to_stored());
        for saved in older.iter().rev() {
            merged.add_key(&saved.key);
        }
        // The journal of 0.4 has every state, and so also the imports that were withdrawn.
        for saved in older.iter().chain([newest]).filter(|_| only_adds) {
            merged.add_shared_import(&saved.key);
        }
        let stored = &mut merged.stored;
        if stored.state() == record::KeyState::PendingImport && stored.has_all_material() {
            stored.set_state(KeyState::Disabled);
        }
        // No rotation can follow. Such a key is disabled, so a person decides about its use.
        if !merged.was_complete
            && stored.versions() >= VERSIONS_MAX
            && let Some(last) = stored.backing_keys.last_mut()
        {
            last.restored = false;
        }
        merged
    }

    fn add_key(&mut self, key: &KeyRecord) {
        let saved = key.to_stored();
        if !self.is_same_kind(&saved) {
            self.has_unfit_material = true;
            return;
        }
        if self.stored.backing_keys.is_empty() {
            return self.adopt_versions(&saved);
        }
        let generated = saved.pending.iter().filter(|_| !saved.external);
        for version in saved.backing_keys.iter().chain(generated) {
            self.fill_material(key, version);
            self.add_version(saved.number_of(version), version);
        }
        for version in &saved.extra {
            self.fill_material(key, version);
            self.add_extra(version.version, version);
        }
    }

    /// ImportTransitKey turns a key without versions into a key with generated material.
    fn is_same_kind(&self, saved: &EditableKey) -> bool {
        let own = &self.stored;
        let is_transit_import = own.backing_keys.is_empty() && saved.transit.is_some();
        own.account == saved.account
            && own.spec == saved.spec
            && own.usage == saved.usage
            && own.key_store == saved.key_store
            && (is_transit_import || own.external == saved.external && own.transit == saved.transit)
    }

    /// Gives a key without versions all versions of `saved`.
    fn adopt_versions(&mut self, saved: &EditableKey) {
        self.stored.external = saved.external;
        self.stored.transit = saved.transit;
        self.stored.backing_keys = saved.backing_keys.iter().map(|it| self.restore(it)).collect();
        self.stored.pending = saved.pending.as_ref().map(|it| self.restore(it));
        self.stored.extra.clone_from(&saved.extra);
        self.append_own_pending();
        self.added += saved.all_versions().filter(|it| !it.material.is_empty()).count() as u32;
    }

    /// Returns deleted material to the versions that have its id, and takes over a later expiry.
    fn fill_material(&mut self, key: &KeyRecord, saved: &record::BackingKey) {
        // The id is all that ties the material to an existing version.
        let is_genuine = || {
            Material::parse(key.spec, key.usage, &saved.material).is_ok_and(|material| {
                saved.id == material.id(key.id) || saved.id == material.format_1_id(key.id)
            })
        };
        let only_decrypts = self.only_decrypts();
        for own in self.stored.all_versions_mut() {
            if own.id != saved.id || saved.material.is_empty() {
                continue;
            }
            if own.material == saved.material {
                own.unsaved = false;
                if !self.only_adds {
                    own.valid_to_ms = own.valid_to_ms.zip(saved.valid_to_ms).map(|(a, b)| a.max(b));
                }
            } else if own.material.is_empty() && (own.awaited || !self.only_adds) && is_genuine() {
                own.material.clone_from(&saved.material);
                own.valid_to_ms = saved.valid_to_ms;
                own.awaited = false;
                own.restored |= only_decrypts;
                self.added += 1;
            }
        }
    }

    fn add_version(&mut self, number: u32, saved: &record::BackingKey) {
        if number > self.stored.versions() && self.append_own_pending() {
            self.added += 1;
        }
        let is_next = number == self.stored.versions() + 1 && number <= VERSIONS_MAX;
        if !is_next || self.stored.copies.is_some() {
            return self.add_extra(number, saved);
        }
        let mut next = self.restore(saved);
        // The backup may have the imported material from before its rotation.
        match self.stored.pending.take_if(|pending| pending.id == saved.id) {
            Some(pending) => {
                next.material = pending.material;
                next.valid_to_ms = pending.valid_to_ms;
            }
            None => next.awaited = next.material.is_empty() && self.was_complete,
        }
        self.added += u32::from(!next.material.is_empty());
        self.stored.push_version(next);
    }

    /// Gives pending generated material its number, which ciphertexts may have already. Returns
    /// whether there was such material.
    fn append_own_pending(&mut self) -> bool {
        let is_local = self.stored.copies.is_none() && !self.stored.external;
        let Some(pending) = self.stored.pending.take_if(|_| is_local) else { return false };
        let next = self.restore(&pending);
        self.stored.push_version(next);
        true
    }

    fn add_extra(&mut self, number: u32, saved: &record::BackingKey) {
        let own = &self.stored;
        let is_known =
            own.all_versions().any(|it| own.number_of(it) == number && it.id == saved.id);
        if is_known || saved.material.is_empty() {
            return;
        }
        // Only a symmetric ciphertext names its version.
        if !self.is_symmetric() || own.extra.len() >= EXTRA_VERSIONS_MAX {
            self.has_unfit_material = true;
            return;
        }
        let extra = record::BackingKey { version: number, ..self.restore(saved) };
        self.stored.extra.push(extra);
        self.stored.extra.sort_by(|a, b| (a.version, &a.id).cmp(&(b.version, &b.id)));
        self.added += 1;
    }

    /// Imported material that was pending in a key with copies. Another copy may have rotated to it, and
    /// encrypted data.
    fn add_shared_import(&mut self, key: &KeyRecord) {
        let saved = key.to_stored();
        let is_shared = saved.external && saved.copies.is_some() && self.is_same_kind(&saved);
        let Some(pending) = saved.pending.as_ref().filter(|_| is_shared) else { return };
        self.fill_material(key, pending);
        if self.stored.all_versions().all(|own| own.id != pending.id) {
            self.add_extra(saved.versions() + 1, pending);
        }
    }

    /// Imported material that waits for its rotation, in a key without copies.
    fn add_pending_import(&mut self, saved: &EditableKey) {
        let own = &self.stored;
        if let Some(pending) = saved.pending.as_ref().filter(|it| !it.material.is_empty())
            && saved.external
            && self.is_same_kind(saved)
            && own.copies.is_none()
            && own.pending.is_none()
            && own.versions() < VERSIONS_MAX
            && own.all_versions().all(|version| version.id != pending.id)
        {
            self.stored.pending = Some(pending.clone());
            self.added += 1;
        }
    }

    fn restore(&self, saved: &record::BackingKey) -> record::BackingKey {
        record::BackingKey {
            unsaved: false,
            restored: saved.restored || self.only_decrypts(),
            // The object has the version from before the end of its rotation.
            rotated_ms: match saved.version == 0 && !self.stored.external {
                true if self.stored.copies.is_none() => saved.created_ms,
                _ => saved.rotated_ms,
            },
            ..saved.clone()
        }
    }

    /// Whether another version can encrypt instead of a restored one: the next generated version,
    /// or the backup's current version. Any other key comes back disabled.
    fn only_decrypts(&self) -> bool {
        self.is_symmetric() && (!self.stored.external || self.was_complete)
    }

    fn is_symmetric(&self) -> bool {
        self.stored.spec == KeySpec::SymmetricDefault.to_proto() as i32
    }
}

/// A disabled key that is not stored yet, with the properties of `saved`.
fn without_versions(saved: &KeyRecord) -> EditableKey {
    let mut stored = EditableKey::new(record::Key {
        backing_keys: Vec::new(),
        pending: None,
        extra: Vec::new(),
        deletion_days: 0,
        ..record::Key::clone(&saved.to_stored())
    });
    stored.copies.clone_from(&saved.copies);
    stored.set_state(KeyState::Disabled);
    stored
}
