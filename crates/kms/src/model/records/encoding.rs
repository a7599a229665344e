//! The error type and the conversions shared by all kinds of records.

use conclave_proto::record;

use crate::model::account::MalformedAccount;
use crate::model::key_ref::KeyId;
use crate::model::refusal::Refusal;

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

/// The reason why a decrypted record is unusable. Unknown values come from a newer release.
#[derive(Debug, thiserror::Error)]
#[expect(missing_docs, reason = "the messages explain the variants and fields")]
pub enum RecordError {
    #[error("invalid protobuf: {0}")]
    Decode(#[from] prost::DecodeError),
    #[error("an id in the record has the wrong length")]
    Id,
    #[error(transparent)]
    Account(#[from] MalformedAccount),
    /// The contents belong to a different kind of record or a different id.
    #[error("the contents do not match the record id")]
    Misplaced,
    /// Material is missing or malformed, or the versions are out of order.
    #[error("the backing keys are damaged")]
    BackingKeys,
    #[error("an attribute occurs twice")]
    Attributes,
    #[error("the list of copies is damaged")]
    Copies,
    #[error("key spec {found} is unknown to this version")]
    Spec { found: i32 },
    #[error("key usage {found} is unknown to this version")]
    Usage { found: i32 },
    #[error("key state {found} is unknown to this version")]
    State { found: i32 },
    #[error("invalid key policy: {0}")]
    KeyPolicy(#[from] conclave_policy::PolicyError),
    #[error("grant operation {found} is unknown to this version")]
    GrantOperation { found: String },
    /// A role, the access settings or the residency rules.
    #[error("invalid contents: {0}")]
    Access(Box<Refusal>),
}
