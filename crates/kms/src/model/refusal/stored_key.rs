//! The refusals that concern stored keys.

use conclave_proto::RefusalCause;

use super::exception::Exception;

/// The reason why an operation on a stored key is refused. `arn` is that of the parent.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[expect(missing_docs, reason = "the messages explain the variants and fields")]
pub enum StoredKeyRefusal {
    #[error("the type of the stored key is invalid: {reason}")]
    InvalidType { reason: &'static str },
    #[error("'{field}' contains a control character")]
    ControlCharacter { field: &'static str },
    #[error("{found} is no state of a stored key")]
    UnknownState { found: i32 },
    #[error("two attributes have the same name and the same index")]
    RepeatedAttribute,
    #[error("a {kind} key cannot have stored keys; create an ordinary symmetric key for them")]
    UnfitParent { kind: &'static str },
    #[error("{arn} has no stored key {given:?}")]
    Unknown { arn: String, given: String },
    #[error("the stored key has no attribute {name:?} with the index {index}")]
    UnknownAttribute { name: String, index: u32 },
    #[error("the stored key has an attribute {name:?} already")]
    AttributeExists { name: String },
    #[error("another stored key of {arn} has the name {name:?}; choose another name")]
    NameTaken { arn: String, name: String },
    #[error("{given:?} already identifies the stored key {id}, until its final deletion")]
    ExternalIdTaken { given: String, id: String },
    /// A retry came after the store had forgotten the outcome of the first attempt.
    #[error("the stored key {id} was already created by this request; do not retry")]
    Exists { id: String },
    #[error("the stored key {id} no longer has the name in the request; read it again")]
    NameChanged { id: String },
    #[error(
        "{arn} has reached its quota of {max} stored keys, which includes the destroyed ones; use \
         another key"
    )]
    Limit { arn: String, max: u32 },
    #[error("the attributes of a stored key have at most {max} bytes; delete an attribute first")]
    AttributeLimit { max: usize },
    #[error("the stored key {id} is {state}, and cannot become {next}")]
    Transition { id: String, state: &'static str, next: &'static str },
    #[error("the stored key {id} is active, and cannot be destroyed; deactivate it first")]
    Active { id: String },
    #[error("the stored key {id} is not destroyed")]
    NotDestroyed { id: String },
    #[error(
        "the stored key {id} is waiting to reach the backup repository; try again, or see \
         `conclave backup journal status`"
    )]
    Unsaved { id: String },
    #[error(
        "no version of {arn} decrypts the stored key {id}; a restore has lost that version, so \
         restore again with the missing objects of the key journal"
    )]
    Undecryptable { arn: String, id: String },
    #[error("the parent {parent} of this stored key is neither in the backup nor restored")]
    NoParent { parent: String },
}

impl StoredKeyRefusal {
    pub(super) fn exception(&self) -> Exception {
        match self {
            Self::InvalidType { .. }
            | Self::ControlCharacter { .. }
            | Self::UnknownState { .. }
            | Self::RepeatedAttribute => Exception::Validation,
            Self::UnfitParent { .. } => Exception::UnsupportedOperation,
            Self::Unknown { .. } | Self::UnknownAttribute { .. } | Self::NoParent { .. } => {
                Exception::NotFound
            }
            Self::AttributeExists { .. }
            | Self::NameTaken { .. }
            | Self::ExternalIdTaken { .. }
            | Self::Exists { .. } => Exception::AlreadyExists,
            Self::NameChanged { .. } => Exception::Conflict,
            Self::Limit { .. } | Self::AttributeLimit { .. } => Exception::LimitExceeded,
            Self::Transition { .. }
            | Self::Active { .. }
            | Self::NotDestroyed { .. }
            | Self::Unsaved { .. }
            | Self::Undecryptable { .. } => Exception::InvalidState,
        }
    }

    pub(super) fn cause(&self) -> Option<RefusalCause> {
        Some(match self {
            Self::Unknown { .. } => RefusalCause::UnknownStoredKey,
            Self::UnknownAttribute { .. } => RefusalCause::UnknownAttribute,
            Self::Transition { .. } | Self::Active { .. } | Self::NotDestroyed { .. } => {
                RefusalCause::StoredKeyState
            }
            Self::Unsaved { .. } => RefusalCause::KeyUnsaved,
            _ => return None,
        })
    }
}
