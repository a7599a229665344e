//! The refusals that concern key stores.

use conclave_proto::RefusalCause;

use super::exception::Exception;

/// The reason why an operation on a key store, or with one of its keys, is refused.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[expect(missing_docs, reason = "the messages explain the variants and fields")]
pub enum KeyStoreRefusal {
    #[error(
        "{given:?} is no name of a key store, which has 1 to {max} letters, digits, hyphens and \
         underscores, and does not begin with cks-"
    )]
    InvalidName { given: String, max: usize },
    #[error(
        "{given:?} is no label of an object, which is STORE.NAME, with at most {max} letters, \
         digits, dots, hyphens and underscores"
    )]
    InvalidLabel { given: String, max: usize },
    #[error("the key store {store} sees only labels that begin with \"{store}.\", and not {label}")]
    ForeignLabel { store: String, label: String },
    /// The fields of a request contradict each other, or the store.
    #[error("{0}")]
    Parameters(&'static str),
    #[error(
        "{field} is not supported: only the section [key_stores.NAME] of the nodes' configuration \
         names a store and says where it is"
    )]
    ForeignField { field: &'static str },
    /// What a store cannot do.
    #[error("{0}")]
    Unsupported(&'static str),
    #[error(
        "Custom key store '{given}' does not exist; `conclave hsm connect NAME` creates a store \
         that is in the nodes' configuration"
    )]
    Unknown { given: String },
    #[error(
        "the node {node} has no key store {name} for this account; an operator must add \
         [key_stores.{name}] to the configuration of every node, and restart them"
    )]
    NotConfigured { name: String, node: String },
    #[error("the key store {name} exists already")]
    Exists { name: String },
    #[error("the account has {max} key stores, which is the maximum")]
    Limit { max: u32 },
    #[error(
        "the key store {name} has {max} objects in use, which is the maximum; use its default \
         secret, or another store"
    )]
    ObjectLimit { name: String, max: usize },
    #[error("the key store {name} has not accepted the PIN: {reason}")]
    WrongPin { name: String, reason: String },
    #[error("the key store {name} is disconnected; run `conclave hsm connect {name}`")]
    Disconnected { name: String },
    #[error("the key store {name} is connected; disconnect it first")]
    Connected { name: String },
    #[error("the key store {name} has {keys} keys; it can be deleted after their destruction")]
    HasKeys { name: String, keys: u32 },
    #[error(
        "{arn} is unavailable, because its key store {name} is disconnected; run `conclave hsm \
         connect {name}`"
    )]
    KeyDisconnected { arn: String, name: String },
    /// Speaks for one node, so a retry must not get this refusal again.
    #[error(
        "the node {node} cannot use {subject}: {reason}; try another node, and see `conclave doctor`"
    )]
    Failing { subject: String, node: String, reason: String },
    /// The secret cannot become or stay the default secret.
    #[error("{label} cannot be the default secret: {reason}")]
    UnfitDefault { label: String, reason: String },
    #[error("no majority of the voters has the object {label}: {reason}")]
    ObjectMissing { label: String, reason: String },
    #[error("the object {label} cannot be used: {reason}")]
    UnfitObject { label: String, reason: String },
    #[error("the object {label} {reason}; no two keys may have the same object as their own")]
    ObjectInUse { label: String, reason: String },
}

impl KeyStoreRefusal {
    pub(super) fn exception(&self) -> Exception {
        match self {
            Self::InvalidName { .. }
            | Self::InvalidLabel { .. }
            | Self::ForeignLabel { .. }
            | Self::Parameters(_)
            | Self::NotConfigured { .. }
            | Self::WrongPin { .. } => Exception::Validation,
            Self::ForeignField { .. } | Self::Unsupported(_) => Exception::UnsupportedOperation,
            Self::Unknown { .. } => Exception::CustomKeyStoreNotFound,
            Self::Exists { .. } => Exception::CustomKeyStoreNameInUse,
            Self::Limit { .. } | Self::ObjectLimit { .. } => Exception::LimitExceeded,
            Self::Disconnected { .. } | Self::Connected { .. } | Self::UnfitDefault { .. } => {
                Exception::CustomKeyStoreInvalidState
            }
            Self::HasKeys { .. } => Exception::CustomKeyStoreHasKeys,
            Self::KeyDisconnected { .. } => Exception::InvalidState,
            Self::Failing { .. } => Exception::KeyUnavailable,
            Self::ObjectMissing { .. } => Exception::XksKeyNotFound,
            Self::UnfitObject { .. } => Exception::XksKeyInvalidConfiguration,
            Self::ObjectInUse { .. } => Exception::XksKeyAlreadyInUse,
        }
    }

    pub(super) fn cause(&self) -> Option<RefusalCause> {
        Some(match self {
            Self::Failing { .. } => RefusalCause::KeyStoreFailing,
            Self::Disconnected { .. } | Self::KeyDisconnected { .. } => {
                RefusalCause::KeyStoreDisconnected
            }
            Self::WrongPin { .. } => RefusalCause::WrongPin,
            _ => return None,
        })
    }
}
