//! Which material of a key is new, and which waits for the key journal.

#![expect(clippy::disallowed_methods, reason = "stores newly generated key material")]

use std::collections::BTreeSet;

use conclave_proto::record;

use super::editable_key::EditableKey;
use super::key::KeyRecord;
use crate::model::journal::{HeldVersion, JournalMode};
use crate::model::key_ref::KeyId;
use crate::model::key_store::StoreObject;
use crate::model::material::Material;
use crate::model::refusal::journal::JournalRefusal;
use crate::model::spec::VERSIONS_MAX;

/// The stored form of a first version with material that this domain has generated.
pub(crate) fn new_version(
    material: &Material,
    id: KeyId,
    now_ms: u64,
    mode: JournalMode,
) -> record::BackingKey {
    record::BackingKey {
        version: 1,
        material: material.bytes().to_vec(),
        id: material.id(id).to_vec(),
        created_ms: now_ms,
        unsaved: mode == JournalMode::Require,
        object: material.object().map(StoreObject::to_stored),
        ..Default::default()
    }
}

impl EditableKey {
    pub(super) fn held_versions(&self) -> BTreeSet<HeldVersion> {
        let held = self.all_versions().filter(|version| !version.material.is_empty());
        held.map(|version| HeldVersion {
            number: self.number_of(version),
            id: version.id.clone(),
            valid_to_ms: version.valid_to_ms,
        })
        .collect()
    }

    /// The number of `version` in ciphertexts. Pending generated material has the next number.
    pub(crate) fn number_of(&self, version: &record::BackingKey) -> u32 {
        match version.version {
            0 if !self.external => self.versions() + 1,
            number => number,
        }
    }

    /// Whether the edits have added material, or have changed its number or its expiry. The answer
    /// comes from a comparison, so no operation has to report its own edits.
    pub(crate) fn has_new_material(&self) -> bool {
        !self.held_versions().is_subset(&self.stored_versions)
    }

    /// Whether the key or its rotation waits for the journal.
    pub(crate) fn awaits_journal(&self) -> bool {
        self.all_versions().any(|version| version.unsaved)
    }

    /// Ends the wait for the journal. The rotation of a key with copies still waits for them.
    pub(crate) fn release(&mut self, now_ms: u64) {
        self.all_versions_mut().for_each(|version| version.unsaved = false);
        if self.copies.is_none()
            && !self.external
            && let Some(next) = self.pending.take()
        {
            self.push_version(record::BackingKey { rotated_ms: now_ms, ..next });
        }
    }

    /// Whether the last version only decrypts, and a rotation can replace it.
    pub(crate) fn ends_with_restored_version(&self) -> bool {
        self.backing_keys.last().is_some_and(|last| last.restored) && self.versions() < VERSIONS_MAX
    }
}

impl KeyRecord {
    /// Whether the key has no saved version to work with.
    pub(crate) fn is_creating(&self) -> bool {
        self.backing_keys.last().is_some_and(|last| last.is_unsaved)
    }

    /// Whether the key or its rotation waits for the journal.
    pub(crate) fn awaits_journal(&self) -> bool {
        self.all_versions().any(|version| version.is_unsaved)
    }

    /// Refuses a key that [is creating](Self::is_creating).
    pub(crate) fn check_created(&self, arn: &str) -> Result<(), JournalRefusal> {
        match self.is_creating() {
            true => Err(JournalRefusal::Unsaved { arn: arn.to_owned() }),
            false => Ok(()),
        }
    }

    /// Why a key with generated material has no version to encrypt with.
    pub(crate) fn refuse_encryption(&self, arn: String) -> JournalRefusal {
        match self.awaits_journal() {
            true => JournalRefusal::Unsaved { arn },
            false => JournalRefusal::OnlyRestored { arn },
        }
    }
}
