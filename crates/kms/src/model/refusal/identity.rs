//! The refusals that concern issuers, trusts and temporary credentials.

use conclave_seal::approval::ApprovalError;

use super::exception::Exception;

/// The reason why a request about workload identity is refused.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[expect(missing_docs, reason = "the messages explain the variants and fields")]
pub enum IdentityRefusal {
    #[error("{given:?} is not a valid {field}: {rule}")]
    Value { field: &'static str, given: String, rule: &'static str },
    #[error("the key set is unusable: {0}")]
    KeySet(String),
    #[error("the CA of the key set's server is unusable: {0}")]
    KeySourceCa(String),
    #[error("An issuer has fixed keys or a source of keys; pass only one of them")]
    KeysAndSource,
    #[error(
        "Issuer '{name}' has the same URL and audience, which a followed issuer cannot share; \
         choose another audience"
    )]
    SharedAudience { name: String },
    #[error("Issuer '{name}' has fixed keys, so there is nothing to stop")]
    NotFollowed { name: String },
    #[error("Issuer '{name}' has changed during the fetch of its keys")]
    OutdatedFetch { name: String },
    #[error("Issuer '{name}' does not exist; see `conclave issuer list`")]
    UnknownIssuer { name: String },
    #[error(
        "Issuer '{name}' exists with another URL or audience; choose a new name, or remove the \
         issuer, which ends its trusts"
    )]
    IssuerExists { name: String },
    #[error("Issuer '{name}' has the same URL, audience and key; use that issuer")]
    TwinIssuer { name: String },
    #[error("A domain has at most {max} names of issuers; reuse the name of a removed issuer")]
    IssuerLimit { max: usize },
    #[error("Role '{role}' has no such trust; see `conclave role show {role}`")]
    UnknownTrust { role: String },
    #[error("Role '{role}' has this trust already; for another duration, first remove the trust")]
    TrustExists { role: String },
    #[error("A role has at most {max} trusts; remove a trust, or create another role")]
    TrustLimit { max: usize },
    #[error(
        "Role '{role}' has a trust beyond its issuer's terms, so only k operators approve its changes"
    )]
    BeyondTerms { role: String },
    #[error("{change} needs the approvals of k operators: {source}")]
    NotApproved { change: &'static str, source: ApprovalError },
    #[error(
        "the approval of operator {operator} is older than the last change of this issuer or role, \
         or than a recovery. Unless the change is in force already, approve again"
    )]
    OutdatedApproval { operator: u8 },
    /// A missing role gets the same words, because the caller may be a stranger.
    #[error(
        "Not authorized to perform sts:AssumeRoleWithWebIdentity: no trust of {role} covers the \
         token of '{principal}'. An operator can compare with `conclave role show`. Name a role of a \
         further account by its ARN"
    )]
    NotTrusted { principal: String, role: String },
    #[error("The requested DurationSeconds exceeds {max}, the limit of the trust")]
    DurationTooLong { max: u32 },
    #[error("RoleSessionName is missing, and the token does not name the session")]
    SessionNameMissing,
    #[error("The token names the session '{claimed}'; pass exactly this RoleSessionName, or none")]
    SessionNameDiffers { claimed: String },
    #[error("The credentials of '{principal}' have ended, because {cause}; get new credentials")]
    Ended { principal: String, cause: &'static str },
    #[error("Temporary credentials cannot perform {action}; use the certificate of a principal")]
    NeedsPrincipal { action: String },
}

impl IdentityRefusal {
    /// Whether the caller's session is refused, and not only its request.
    pub(super) fn is_of_credential(&self) -> bool {
        match self {
            Self::Ended { .. } => true,
            // The listener limits the tokens that no trust covers, by their issuer.
            Self::NotTrusted { .. }
            | Self::Value { .. }
            | Self::KeySet(_)
            | Self::KeySourceCa(_)
            | Self::KeysAndSource
            | Self::SharedAudience { .. }
            | Self::NotFollowed { .. }
            | Self::OutdatedFetch { .. }
            | Self::UnknownIssuer { .. }
            | Self::IssuerExists { .. }
            | Self::TwinIssuer { .. }
            | Self::IssuerLimit { .. }
            | Self::UnknownTrust { .. }
            | Self::TrustExists { .. }
            | Self::TrustLimit { .. }
            | Self::BeyondTerms { .. }
            | Self::NotApproved { .. }
            | Self::OutdatedApproval { .. }
            | Self::DurationTooLong { .. }
            | Self::SessionNameMissing
            | Self::SessionNameDiffers { .. }
            | Self::NeedsPrincipal { .. } => false,
        }
    }

    pub(super) fn exception(&self) -> Exception {
        match self {
            Self::Value { .. } | Self::KeySet(_) | Self::DurationTooLong { .. } => {
                Exception::Validation
            }
            Self::KeySourceCa(_)
            | Self::KeysAndSource
            | Self::NotFollowed { .. }
            | Self::SessionNameMissing
            | Self::SessionNameDiffers { .. }
            | Self::OutdatedFetch { .. } => Exception::Validation,
            Self::BeyondTerms { .. } => Exception::InvalidState,
            Self::SharedAudience { .. } => Exception::AlreadyExists,
            Self::UnknownIssuer { .. } | Self::UnknownTrust { .. } => Exception::NotFound,
            Self::IssuerExists { .. } | Self::TwinIssuer { .. } | Self::TrustExists { .. } => {
                Exception::AlreadyExists
            }
            Self::IssuerLimit { .. } | Self::TrustLimit { .. } => Exception::LimitExceeded,
            Self::NotApproved { .. }
            | Self::OutdatedApproval { .. }
            | Self::NotTrusted { .. }
            | Self::Ended { .. }
            | Self::NeedsPrincipal { .. } => Exception::AccessDenied,
        }
    }
}
