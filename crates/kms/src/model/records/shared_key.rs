//! The conversion between the record of a key and the state that its copies share.

#![expect(clippy::disallowed_methods, reason = "stores key material from a linked domain")]

use std::collections::{BTreeMap, BTreeSet};

use conclave_crypto::Secret;
use conclave_proto::record;

use super::editable_key::EditableKey;
use crate::model::material::MaterialId;
use crate::model::replication::{Bug, Content, Replication, SharedState, Version};

impl EditableKey {
    /// The part of the record that concerns the copies.
    ///
    /// # Panics
    /// Unless the key has this part.
    pub(crate) fn copies(&self) -> &Replication {
        self.copies.as_ref().expect("the caller has checked that the key has copies")
    }

    /// See [`Self::copies`].
    pub(crate) fn copies_mut(&mut self) -> &mut Replication {
        self.copies.as_mut().expect("the caller has checked that the key has copies")
    }

    pub(crate) fn shared_state(&self) -> SharedState {
        let Replication { header, pins, .. } = self.copies().clone();
        let versions = self.backing_keys.iter().map(|key| to_version(key, key.version));
        let content = Content {
            versions: versions.collect(),
            pending: self.pending.as_ref().map(|key| to_version(key, self.versions() + 1)),
            rotation: self.rotation.map(|rotation| (rotation.period_days, rotation.next_ms)),
            on_demand_rotations: self.on_demand_rotations,
        };
        let extra = self.extra.iter().map(|key| (key.version, material_id(key))).collect();
        SharedState { header, content, extra, pins }
    }

    /// The stored material, by id.
    pub(crate) fn materials(&self) -> BTreeMap<MaterialId, &[u8]> {
        let held = self.all_versions().filter(|key| !key.material.is_empty());
        held.map(|key| (material_id(key), key.material.as_slice())).collect()
    }

    /// The ids of the stored material.
    pub(crate) fn material_ids(&self) -> BTreeSet<MaterialId> {
        self.all_versions().filter(|key| !key.material.is_empty()).map(material_id).collect()
    }

    /// Takes over the result of a merge. The material, its expiry and its description follow their
    /// id. A usable key stays usable: an imported version that this copy lacks becomes *awaited*.
    /// The copy keeps the version that it encrypts with, unless the result has one as new.
    pub(crate) fn set_shared_state(
        &mut self,
        state: &SharedState,
        received: &BTreeMap<MaterialId, Secret>,
    ) {
        let was_usable = self.has_all_material();
        // A primary rotates past restored versions. Other copies follow the primary.
        let keeps_restored = !self.external && state.header.primary == self.copies().copy_id;
        let used = self.newest().map(|(number, version)| (number, material_id(version)));
        let build = |version: &Version| {
            let local = self.all_versions().find(|key| key.id == version.id);
            let mut key = local.cloned().unwrap_or_default();
            if let Some(material) = received.get(&version.id) {
                key.material = material.expose().to_vec();
            }
            record::BackingKey {
                version: version.number,
                id: version.id.to_vec(),
                created_ms: version.created_ms,
                rotation: version.rotation as i32,
                rotated_ms: version.rotated_ms,
                awaited: key.material.is_empty() && (was_usable || key.awaited),
                // Once another primary has made the version current, a second copy exists.
                unsaved: key.unsaved && state.content.pending == Some(*version),
                restored: key.restored && keeps_restored,
                ..key
            }
        };
        let content = &state.content;
        let versions = content.versions.iter().map(build).collect();
        let pending = content.pending.map(|it| record::BackingKey { version: 0, ..build(&it) });
        let extra = state.extra.iter().map(|numbered| build(&Version::extra(*numbered))).collect();

        let old_pending_id = self.pending.as_ref().map(material_id);
        self.wipe_material();
        (self.backing_keys, self.pending, self.extra) = (versions, pending, extra);
        self.rotation = content
            .rotation
            .map(|(period_days, next_ms)| record::AutomaticRotation { period_days, next_ms });
        self.on_demand_rotations = content.on_demand_rotations;

        self.copies_mut().kept_version = None;
        let next_number = self.newest().map_or(0, |(number, _)| number);
        let kept = used.filter(|(number, _)| *number > next_number);

        let copies = self.copies_mut();
        copies.kept_version =
            kept.map(|(_, id)| id).filter(|_| !Bug::RetiredVersionUsed.is_active());
        let has_new_primary = copies.header.primary != state.header.primary;
        if has_new_primary {
            (copies.is_handing_over, copies.is_primary_lost) = (false, false);
        }
        if has_new_primary || old_pending_id != content.pending.map(|version| version.id) {
            copies.confirmed.clear();
        }
        copies.header.clone_from(&state.header);
        copies.pins.clone_from(&state.pins);
    }
}

fn to_version(key: &record::BackingKey, number: u32) -> Version {
    let (created_ms, rotated_ms) = (key.created_ms, key.rotated_ms);
    Version { number, id: material_id(key), created_ms, rotation: key.rotation(), rotated_ms }
}

fn material_id(key: &record::BackingKey) -> MaterialId {
    key.id.as_slice().try_into().expect("decoding has checked the length")
}
