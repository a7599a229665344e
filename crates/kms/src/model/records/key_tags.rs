//! The id and the tags of a key, for scans over all keys.

use conclave_crypto::Secret;
use conclave_proto::record;
use prost::Message;

use super::encoding::{RecordError, decode_key_id, tag_pairs};
use super::key::StoredKey;
use crate::model::key_ref::KeyId;

pub(crate) struct KeyTags {
    pub(crate) id: KeyId,
    pub(crate) tags: Vec<(String, String)>,
}

impl KeyTags {
    pub(crate) fn decode(plaintext: &Secret) -> Result<Self, RecordError> {
        let stored = StoredKey::new(record::Key::decode(plaintext.expose())?);
        Ok(Self { id: decode_key_id(&stored.id)?, tags: tag_pairs(stored.tags.clone()) })
    }
}
