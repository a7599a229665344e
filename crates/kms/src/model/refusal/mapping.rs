//! The only mapping from a refusal to its AWS KMS exception, its cause and its audit outcome.

use conclave_policy::PolicyError;
use conclave_proto::{RefusalCause, audit};

use super::Refusal;
use super::account::AccountRefusal;
use super::certificate::CertificateRefusal;
use super::exception::{Exception, GrpcCode, RefusalClass};
use super::link::LinkRefusal;

impl Refusal {
    pub(crate) fn unsupported(feature: impl Into<String>) -> Self {
        Self::Unsupported { feature: feature.into() }
    }

    /// The corresponding AWS KMS exception.
    pub fn exception(&self) -> Exception {
        match self {
            Self::Invalid(_) | Self::AliasTypeMismatch { .. } => Exception::Validation,
            Self::Tags(_) => Exception::Tag,
            Self::Account(refusal) => refusal.exception(),
            Self::Mark(refusal) => refusal.exception(),
            Self::Residency(refusal) => refusal.exception(),
            Self::Integration(refusal) => refusal.exception(),
            Self::Link(refusal) => refusal.exception(),
            Self::Journal(refusal) => refusal.exception(),
            Self::StoredKey(refusal) => refusal.exception(),
            Self::KeyStore(refusal) => refusal.exception(),
            Self::Identity(refusal) => refusal.exception(),
            Self::Certificate(refusal) => refusal.exception(),
            Self::AliasReserved => Exception::NotAuthorized,
            Self::InvalidMarker => Exception::InvalidMarker,
            Self::InvalidKeyRef { .. }
            | Self::ForeignArn { .. }
            | Self::UnknownKey { .. }
            | Self::NamedKeyDestroyed(_)
            | Self::UnknownAlias { .. }
            | Self::NotDestroyed { .. }
            | Self::UnknownPrincipal { .. }
            | Self::UnknownAccessKey { .. }
            | Self::UnknownRole { .. }
            | Self::UnknownRolePolicy { .. }
            | Self::UnknownTemporaryRole { .. }
            | Self::UnknownApproval { .. }
            | Self::NoMfa
            | Self::UnknownKeyMaterial { .. }
            | Self::UnknownPolicy
            | Self::UnknownGrant { .. } => Exception::NotFound,
            Self::Policy(PolicyError::TooLong { .. }) | Self::GrantLimit { .. } => {
                Exception::LimitExceeded
            }
            Self::Policy(_)
            | Self::PolicyLockout
            | Self::PolicyLockoutAfterTemporaryRole
            | Self::ActionTooEarly { .. } => Exception::MalformedPolicyDocument,
            Self::InvalidPrincipal { .. } | Self::RolePathTooEarly { .. } => Exception::InvalidArn,
            Self::InvalidGrantToken => Exception::InvalidGrantToken,
            Self::InvalidGrantId { .. } => Exception::InvalidGrantId,
            Self::AliasExists { .. }
            | Self::KeyExists { .. }
            | Self::PrincipalExists { .. }
            | Self::NameTaken { .. }
            | Self::RoleExists { .. }
            | Self::MfaExists => Exception::AlreadyExists,
            Self::Denied { .. }
            | Self::PrincipalSuspended { .. }
            | Self::TooManyLimits { .. }
            | Self::AccessKeyExpired { .. }
            | Self::OwnRights { .. }
            | Self::OwnPrincipal { .. }
            | Self::AppointedOperator { .. }
            | Self::StaleRoleSignatures
            | Self::NotApprover { .. }
            | Self::WrongMfaCode
            | Self::MfaLocked { .. } => Exception::AccessDenied,
            Self::Disabled { .. } => Exception::Disabled,
            Self::PendingDeletion { .. }
            | Self::PendingImport { .. }
            | Self::NoPendingMaterial { .. }
            | Self::NotPendingDeletion { .. }
            | Self::NotDue { .. }
            | Self::OtherMaterialPending { .. }
            | Self::ShareEpochPending => Exception::InvalidState,
            Self::Conflict => Exception::Conflict,
            Self::ClientsHeld => Exception::KeyUnavailable,
            Self::RotationLimit { .. }
            | Self::TooManyDomainKeys { .. }
            | Self::KeyLimit { .. }
            | Self::AccountKeyLimit { .. }
            | Self::AccessKeyLimit
            | Self::TemporaryRoleLimit { .. }
            | Self::GranteeLimit { .. }
            | Self::AliasLimit { .. } => Exception::LimitExceeded,
            Self::InvalidCiphertext | Self::CiphertextKeyDestroyed(_) | Self::MaterialError(_) => {
                Exception::InvalidCiphertext
            }
            Self::IncorrectKey => Exception::IncorrectKey,
            Self::KeyUsage { .. } | Self::IncompatibleAlgorithm { .. } => {
                Exception::InvalidKeyUsage
            }
            Self::TooEarly(_)
            | Self::NotRotatable
            | Self::NotPrimary { .. }
            | Self::BuiltInRole { .. }
            | Self::Unsupported { .. }
            | Self::Origin { .. }
            | Self::IncompatibleWrapping { .. }
            | Self::SymmetricKeysOnly { .. } => Exception::UnsupportedOperation,
            Self::InvalidImportToken => Exception::InvalidImportToken,
            Self::ExpiredImportToken => Exception::ExpiredImportToken,
            Self::KeyMaterialMismatch | Self::DuplicateKeyMaterial => {
                Exception::IncorrectKeyMaterial
            }
            Self::InvalidSignature => Exception::InvalidSignature,
            Self::InvalidMac => Exception::InvalidMac,
            Self::DryRun => Exception::DryRun,
            Self::Replayed { exception, .. } => *exception,
        }
    }

    /// The id of the approval request for which a denied call waits.
    pub fn approval_id(&self) -> Option<[u8; 16]> {
        match self {
            Self::Denied { approval_id, .. } | Self::Replayed { approval_id, .. } => *approval_id,
            _ => None,
        }
    }

    /// What tells this refusal from others with the same exception, if clients need to know.
    pub fn cause(&self) -> Option<RefusalCause> {
        Some(match self {
            Self::InvalidKeyRef { .. }
            | Self::ForeignArn { .. }
            | Self::UnknownKey { .. }
            | Self::NamedKeyDestroyed(_)
            | Self::NotDestroyed { .. } => RefusalCause::UnknownKey,
            Self::CiphertextKeyDestroyed(_) => RefusalCause::KeyDestroyed,
            Self::UnknownKeyMaterial { .. } => RefusalCause::UnknownKeyMaterial,
            Self::UnknownAlias { .. } => RefusalCause::UnknownAlias,
            Self::UnknownGrant { .. } => RefusalCause::UnknownGrant,
            Self::UnknownPrincipal { .. } | Self::UnknownTemporaryRole { .. } => {
                RefusalCause::UnknownPrincipal
            }
            Self::MaterialError(_) => RefusalCause::UnusableMaterial,
            Self::NotPrimary { .. } => RefusalCause::NotPrimary,
            Self::Link(LinkRefusal::PrimaryNotLost { .. }) => RefusalCause::PrimaryNotLost,
            Self::Certificate(CertificateRefusal::NoCa) => RefusalCause::NoIssuingCa,
            Self::Certificate(CertificateRefusal::Unrecorded { .. }) => {
                RefusalCause::UnrecordedCertificate
            }
            Self::ClientsHeld => RefusalCause::ClientsHeld,
            Self::Denied { is_by_limit: true, .. } => RefusalCause::UseLimit,
            Self::PrincipalSuspended { .. } => RefusalCause::PrincipalSuspended,
            Self::Journal(refusal) => return refusal.cause(),
            Self::StoredKey(refusal) => return refusal.cause(),
            Self::KeyStore(refusal) => return refusal.cause(),
            Self::Replayed { cause, .. } => return *cause,
            _ => return None,
        })
    }

    /// The exception's name, e.g. `NotFoundException`.
    pub fn name(&self) -> &'static str {
        self.exception().name()
    }

    /// The message for the caller. Empty where AWS KMS sends no message.
    pub fn message(&self) -> String {
        self.to_string()
    }

    /// The general cause of the refusal.
    pub fn class(&self) -> RefusalClass {
        RefusalClass::of(self.exception())
    }

    /// The status code for the gRPC API.
    pub fn grpc_code(&self) -> GrpcCode {
        self.class().grpc_code()
    }

    /// Whether the caller's credential is refused, and not only its request.
    pub(crate) fn is_of_credential(&self) -> bool {
        match self {
            Self::Certificate(refusal) => refusal.is_of_credential(),
            Self::Identity(refusal) => refusal.is_of_credential(),
            Self::AccessKeyExpired { .. }
            | Self::PrincipalSuspended { .. }
            | Self::Account(AccountRefusal::Suspended { .. } | AccountRefusal::Removed { .. }) => {
                true
            }
            _ => false,
        }
    }

    /// The outcome in the audit entry.
    pub(crate) fn outcome(&self) -> audit::Outcome {
        match self.class() {
            RefusalClass::Denied => audit::Outcome::Denied,
            _ => audit::Outcome::Refused,
        }
    }

    /// The reason in the audit entry: the exception's name, followed by any message.
    pub fn reason(&self) -> String {
        match self.message() {
            message if message.is_empty() => self.name().to_owned(),
            message => format!("{}: {message}", self.name()),
        }
    }
}
