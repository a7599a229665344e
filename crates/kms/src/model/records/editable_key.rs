//! The form in which an operation edits a key.

#![expect(clippy::disallowed_methods, reason = "decodes a key's record with its material")]

use std::collections::BTreeSet;
use std::ops::{Deref, DerefMut};

use conclave_crypto::Secret;
use conclave_proto::record;
use prost::Message;
use zeroize::Zeroize;

use super::encoding::RecordError;
use crate::model::journal::HeldVersion;
use crate::model::key_ref::KeyId;
use crate::model::key_state::KeyState;
use crate::model::replication::Replication;
use crate::model::spec::VERSIONS_MAX;

/// The editable protobuf form of a key. Dropping the value wipes the key material.
#[derive(Debug)]
pub(crate) struct EditableKey {
    /// Without the field `replication`.
    key: record::Key,
    pub(crate) copies: Option<Replication>,
    /// The value of `due_ms` before any edits. The scheduler finds a key through a separate record
    /// for this time, and `TxnBuilder::put_key` replaces that record if the time has changed.
    pub(crate) stored_due_ms: Option<u64>,
    /// The versions with material before any edits.
    pub(super) stored_versions: BTreeSet<HeldVersion>,
    /// Whether this is a new canary key, without which a backup is complete.
    pub(crate) is_canary: bool,
}

impl EditableKey {
    /// Wraps a key, as a key that is not stored yet.
    pub(crate) fn new(key: record::Key) -> Self {
        let stored_versions = BTreeSet::new();
        Self { key, copies: None, stored_due_ms: None, stored_versions, is_canary: false }
    }

    pub(crate) fn decode(plaintext: &Secret) -> Result<Self, RecordError> {
        let mut stored = Self::new(record::Key::decode(plaintext.expose())?);
        if let Some(copies) = stored.key.replication.take() {
            stored.copies = Some(Replication::parse(&copies).ok_or(RecordError::Copies)?);
        }
        Ok(stored)
    }

    pub(crate) fn key_id(&self) -> KeyId {
        KeyId::new(self.id.as_slice().try_into().expect("16 bytes"))
    }

    /// The state, as the next read of the record shows it.
    pub(crate) fn key_state(&self) -> Option<KeyState> {
        Some(match KeyState::from_proto(self.state, self.deletion_ms)? {
            KeyState::Enabled | KeyState::Disabled if !self.has_all_material() => {
                KeyState::PendingImport
            }
            state => state,
        })
    }

    /// The versions, the pending version and the extra versions.
    pub(crate) fn all_versions(&self) -> impl Iterator<Item = &record::BackingKey> {
        self.backing_keys.iter().chain(&self.pending).chain(&self.extra)
    }

    /// See [`Self::all_versions`].
    pub(crate) fn all_versions_mut(&mut self) -> impl Iterator<Item = &mut record::BackingKey> {
        let key = &mut self.key;
        key.backing_keys.iter_mut().chain(&mut key.pending).chain(&mut key.extra)
    }

    pub(super) fn wipe_material(&mut self) {
        self.all_versions_mut().for_each(|key| key.material.zeroize());
    }

    /// The time of the next scheduled action: destruction, expiry of material, or rotation. Only
    /// an enabled primary rotates, and not during a rotation.
    pub(crate) fn due_ms(&self) -> Option<u64> {
        let deletion = Some(self.deletion_ms).filter(|deletion_ms| *deletion_ms != 0);
        let expiries = self
            .all_versions()
            .filter(|key| !key.material.is_empty())
            .filter_map(|k| k.valid_to_ms);
        let rotates = self.state == record::KeyState::Enabled as i32
            && self.versions() < VERSIONS_MAX
            && self.pending.is_none()
            && self.copies.as_ref().is_none_or(Replication::is_primary);
        let rotation = self.rotation.filter(|_| rotates).map(|rotation| rotation.next_ms);
        expiries.chain(deletion).chain(rotation).min()
    }

    pub(crate) fn set_state(&mut self, state: KeyState) {
        self.state = state.to_proto() as i32;
        self.deletion_ms = state.deletion_ms();
    }

    /// Appends a new current version.
    pub(crate) fn push_version(&mut self, mut added: record::BackingKey) {
        added.version = self.versions() + 1;
        self.backing_keys.push(added);
    }

    /// Rotates to generated material. The version is pending until all copies have stored it, and,
    /// if it is flagged as unsaved, until the journal has.
    pub(crate) fn start_rotation(
        &mut self,
        next: record::BackingKey,
        rotation: Rotation,
        now_ms: u64,
    ) {
        if self.copies.is_none() && !next.unsaved {
            return self.rotate_to(next, rotation, now_ms);
        }
        let rotation = rotation.to_proto() as i32;
        self.pending = Some(record::BackingKey { version: 0, rotation, ..next });
    }

    /// Appends a new current version and records the rotation.
    pub(crate) fn rotate_to(
        &mut self,
        mut next: record::BackingKey,
        rotation: Rotation,
        now_ms: u64,
    ) {
        next.rotation = rotation.to_proto() as i32;
        next.rotated_ms = now_ms;
        next.restored = false;
        self.push_version(next);
    }

    pub(crate) fn versions(&self) -> u32 {
        u32::try_from(self.backing_keys.len()).expect("a key has at most VERSIONS_MAX versions")
    }

    /// Whether the key has versions and every version has material or is awaited.
    pub(crate) fn has_all_material(&self) -> bool {
        let mut versions = self.backing_keys.iter();
        !self.backing_keys.is_empty() && versions.all(|it| !it.material.is_empty() || it.awaited)
    }

    pub(crate) fn encode(&self) -> Secret {
        // Two concatenated messages decode as one.
        let replication = self.copies.as_ref().map(Replication::to_record);
        let tail = record::Key { replication, ..Default::default() }.encode_to_vec();
        let mut encoded = Vec::with_capacity(self.encoded_len() + tail.len());
        self.key.encode(&mut encoded).expect("a vector has room");
        encoded.extend(tail);
        Secret::from_vec(encoded)
    }
}

impl Deref for EditableKey {
    type Target = record::Key;

    fn deref(&self) -> &record::Key {
        &self.key
    }
}

impl DerefMut for EditableKey {
    fn deref_mut(&mut self) -> &mut record::Key {
        &mut self.key
    }
}

impl Drop for EditableKey {
    fn drop(&mut self) {
        self.wipe_material();
    }
}

/// How a version of a key became current.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Rotation {
    Automatic,
    OnDemand,
}

impl Rotation {
    /// The name in the AWS KMS API.
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Automatic => "AUTOMATIC",
            Self::OnDemand => "ON_DEMAND",
        }
    }

    pub(super) fn to_proto(self) -> record::RotationType {
        match self {
            Self::Automatic => record::RotationType::Automatic,
            Self::OnDemand => record::RotationType::OnDemand,
        }
    }
}
