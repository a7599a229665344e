//! The id, the tags and the state of the copies of a key, for scans over all keys.

use std::collections::BTreeSet;

use conclave_crypto::Secret;

use super::editable_key::EditableKey;
use super::encoding::{RecordError, decode_key_id, tag_pairs};
use crate::model::key_ref::KeyId;
use crate::model::key_state::KeyState;
use crate::model::replication::Replication;
use crate::model::residency::Rule;

pub(crate) struct KeyTags {
    pub(crate) id: KeyId,
    pub(crate) tags: Vec<(String, String)>,
    pub(crate) copies: Option<Replication>,
    pub(crate) is_scheduled_for_deletion: bool,
    pub(crate) is_rotation_undone: bool,
}

impl KeyTags {
    pub(crate) fn decode(plaintext: &Secret) -> Result<Self, RecordError> {
        let stored = EditableKey::decode(plaintext)?;
        Ok(Self::of(decode_key_id(&stored.id)?, stored))
    }

    pub(crate) fn of(id: KeyId, mut stored: EditableKey) -> Self {
        Self {
            id,
            tags: tag_pairs(stored.tags.clone()),
            is_scheduled_for_deletion: stored
                .key_state()
                .is_some_and(KeyState::is_scheduled_for_deletion),
            is_rotation_undone: stored.is_rotation_undone(),
            copies: stored.copies.take(),
        }
    }

    pub(crate) fn is_bound_by(&self, rule: &Rule) -> bool {
        let none = BTreeSet::new();
        rule.binds(self.id, &self.tags, self.copies.as_ref().map_or(&none, |copies| &copies.pins))
    }
}
