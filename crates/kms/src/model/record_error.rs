//! The error of decoding any kind of record.

use crate::model::account::MalformedAccount;
use crate::model::refusal::Refusal;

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
    #[error("its key store, or an object of that store, is missing or does not fit")]
    KeyStore,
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
