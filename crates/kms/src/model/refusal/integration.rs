//! The refusals that concern managed keys, XKS, and keys from Vault.

use super::exception::Exception;

/// The reason why a request for one of the integrations is refused.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[expect(missing_docs, reason = "the messages explain the variants and fields")]
pub enum IntegrationRefusal {
    #[error("{given:?} is not the name of a service, which has 1 to 63 of a-z, 0-9 and '-'")]
    ServiceName { given: String },
    #[error("the service {name} is registered already, for {principal}")]
    ServiceExists { name: String, principal: String },
    #[error("no service {name} is registered; see `conclave service list`")]
    UnknownService { name: String },
    #[error("a domain has at most {max} services")]
    ServiceLimit { max: usize },
    #[error(
        "the key alias/aws/{name} exists, and its fixed policy names another principal; register \
         that principal (see `conclave key policy get`), choose another name, or delete the key"
    )]
    KeyOfOtherPrincipal { name: String },
    #[error(
        "the key alias/aws/{name} is pending deletion, and the service would lose its data; first \
         run `conclave key cancel-deletion alias/aws/{name}`, or choose another name"
    )]
    KeyAwaitsDeletion { name: String },
    #[error(
        "Alias {arn} is not found. A managed key exists after `conclave service register` and the \
         first use by that service"
    )]
    NoManagedKey { arn: String },
    #[error("the key belongs to a registered service; first run `conclave service remove {name}`")]
    ServiceNeedsKey { name: String },

    #[error(
        "the transit type {given:?} cannot be imported; aes256-gcm96, aes128-gcm96 and chacha20-poly1305 can"
    )]
    TransitCipher { given: String },
    #[error("the versions of a transit key must have distinct numbers from 1 to {max}")]
    TransitVersions { max: u32 },
    #[error("a derived key cannot ignore the context")]
    DerivedWithoutContext,
    #[error(
        "a transit key can move only into a new symmetric key with the origin EXTERNAL that is not \
         multi-region"
    )]
    TransitTarget,
    #[error("this ciphertext of Vault {0}")]
    TransitCiphertext(&'static str),
    #[error(
        "the key is a version of the transit key {name}, which does not exist; create that alias for \
         the latest version, or delete the key's alias {name}/-vN to use the key by itself"
    )]
    TransitKeyMissing { name: String },
}

impl IntegrationRefusal {
    pub(super) fn exception(&self) -> Exception {
        match self {
            Self::TransitTarget => Exception::UnsupportedOperation,
            Self::ServiceName { .. }
            | Self::TransitCipher { .. }
            | Self::TransitVersions { .. }
            | Self::DerivedWithoutContext => Exception::Validation,
            Self::ServiceExists { .. } | Self::KeyOfOtherPrincipal { .. } => {
                Exception::AlreadyExists
            }
            Self::UnknownService { .. } | Self::NoManagedKey { .. } => Exception::NotFound,
            Self::ServiceLimit { .. } => Exception::LimitExceeded,
            Self::ServiceNeedsKey { .. }
            | Self::KeyAwaitsDeletion { .. }
            | Self::TransitKeyMissing { .. } => Exception::InvalidState,
            Self::TransitCiphertext(_) => Exception::InvalidCiphertext,
        }
    }
}
