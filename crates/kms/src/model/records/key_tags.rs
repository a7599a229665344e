//! The id, the tags and the copies of a key, for scans over all keys.

use std::collections::BTreeSet;

use conclave_crypto::Secret;

use super::encoding::{RecordError, decode_key_id, tag_pairs};
use super::key::StoredKey;
use crate::model::key_ref::KeyId;
use crate::model::replication::Replication;
use crate::model::residency::Rule;

pub(crate) struct KeyTags {
    pub(crate) id: KeyId,
    pub(crate) tags: Vec<(String, String)>,
    pub(crate) copies: Option<Replication>,
}

impl KeyTags {
    pub(crate) fn decode(plaintext: &Secret) -> Result<Self, RecordError> {
        let mut stored = StoredKey::decode(plaintext)?;
        let copies = stored.copies.take();
        Ok(Self { id: decode_key_id(&stored.id)?, tags: tag_pairs(stored.tags.clone()), copies })
    }

    pub(crate) fn is_bound_by(&self, rule: &Rule) -> bool {
        let none = BTreeSet::new();
        rule.binds(self.id, &self.tags, self.copies.as_ref().map_or(&none, |copies| &copies.pins))
    }
}
