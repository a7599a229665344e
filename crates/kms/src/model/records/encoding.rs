//! The conversions shared by all kinds of records.

use conclave_proto::record;

use crate::model::key_ref::KeyId;
pub use crate::model::record_error::RecordError;

pub(crate) fn stored_tags(tags: &[(String, String)]) -> Vec<record::Tag> {
    let tag =
        |(key, value): &(String, String)| record::Tag { key: key.clone(), value: value.clone() };
    tags.iter().map(tag).collect()
}

pub(crate) fn tag_pairs(tags: Vec<record::Tag>) -> Vec<(String, String)> {
    tags.into_iter().map(|tag| (tag.key, tag.value)).collect()
}

pub(crate) fn decode_key_id(bytes: &[u8]) -> Result<KeyId, RecordError> {
    bytes.try_into().map(KeyId::new).map_err(|_| RecordError::Id)
}
