//! All reasons to refuse a request.
//!
//! A refusal is an expected outcome and not an internal error. Refusals are audited, and the caller
//! sees the message.

pub(crate) mod account;
pub(crate) mod bounds;
pub(crate) mod certificate;
pub(crate) mod destroyed;
pub(crate) mod exception;
pub(crate) mod identity;
pub(crate) mod integration;
pub(crate) mod invalid;
pub(crate) mod journal;
pub(crate) mod key_store;
pub(crate) mod link;
mod mapping;
pub(crate) mod mark;
pub(crate) mod principal;
pub(crate) mod residency;
pub(crate) mod stored_key;

use conclave_pki::issuing::IssuingError;
use conclave_policy::PolicyError;
use conclave_proto::{Feature, RefusalCause, TooEarly};

use self::account::AccountRefusal;
use self::certificate::CertificateRefusal;
use self::destroyed::DestroyedKey;
use self::exception::Exception;
use self::identity::IdentityRefusal;
use self::integration::IntegrationRefusal;
use self::invalid::{Invalid, InvalidTags, MaterialError};
use self::journal::JournalRefusal;
use self::key_store::KeyStoreRefusal;
use self::link::LinkRefusal;
use self::mark::MarkRefusal;
use self::principal::PrincipalProblem;
use self::residency::ResidencyRefusal;
use self::stored_key::StoredKeyRefusal;
use crate::model::access_key::{ACCESS_KEYS_MAX, AccessKeyId};
use crate::model::action::Action;

/// The reason why a request was refused. `Display` gives the message for the caller, in the wording
/// of AWS KMS. Fields named `given` echo the request, with a bounded length.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[expect(missing_docs, reason = "the messages explain the variants and fields")]
pub enum Refusal {
    #[error(transparent)]
    Invalid(#[from] Invalid),
    #[error(transparent)]
    Tags(#[from] InvalidTags),
    #[error(transparent)]
    Account(#[from] AccountRefusal),
    #[error(transparent)]
    Mark(#[from] MarkRefusal),
    #[error(transparent)]
    Residency(#[from] ResidencyRefusal),
    #[error(transparent)]
    Link(#[from] LinkRefusal),
    #[error(transparent)]
    Journal(#[from] JournalRefusal),
    #[error(transparent)]
    StoredKey(#[from] StoredKeyRefusal),
    #[error(transparent)]
    KeyStore(#[from] KeyStoreRefusal),
    #[error(transparent)]
    Identity(#[from] IdentityRefusal),
    #[error(transparent)]
    Integration(#[from] IntegrationRefusal),
    #[error(transparent)]
    Certificate(#[from] CertificateRefusal),
    #[error(transparent)]
    TooEarly(#[from] TooEarly),
    #[error("Alias names beginning with alias/aws/ are reserved")]
    AliasReserved,
    #[error("Invalid marker: pass the NextMarker of the previous page, or list from the start")]
    InvalidMarker,
    #[error("Invalid keyId '{given}'")]
    InvalidKeyRef { given: String },
    /// The region of the ARN is not the name of this domain (this Raft group).
    #[error("Invalid arn {region}")]
    ForeignArn { region: String },
    #[error("Key '{arn}' does not exist")]
    UnknownKey { arn: String },
    /// [`Self::UnknownKey`] in a decryption, for a key that the caller's account has destroyed.
    #[error("{0}")]
    NamedKeyDestroyed(DestroyedKey),
    #[error("Alias {arn} is not found.")]
    UnknownAlias { arn: String },
    #[error("Principal '{name}' does not exist")]
    UnknownPrincipal { name: String },
    #[error("An alias with the name {arn} already exists")]
    AliasExists { arn: String },
    /// Users of an alias rely on the key's type and usage, so UpdateAlias must preserve both.
    #[error(
        "Alias {alias} cannot be associated with key {key}, a key of type {new}: the alias's \
         current key has type {old}. Choose a key of that type, or delete the alias and create it \
         again"
    )]
    AliasTypeMismatch { alias: String, key: String, new: String, old: String },
    #[error(
        "The domain has {max} keys and has reached its quota; delete keys, or ask an operator to \
         raise limits.keys"
    )]
    KeyLimit { max: u32 },
    #[error(
        "The account has reached its quota of {max} keys; delete keys, or ask an operator of the \
         first account for a higher quota"
    )]
    AccountKeyLimit { max: u32 },
    #[error("Key {arn} has {max} aliases and has reached its quota; delete an alias first")]
    AliasLimit { arn: String, max: u32 },
    /// A retry of CreateKey came after the store had forgotten the outcome of the first attempt.
    /// The key id derives from the request id, so the retry finds the first attempt's key.
    #[error("Key '{arn}' was already created by this request; describe it instead of retrying")]
    KeyExists { arn: String },
    #[error(
        "Principal '{name}' already exists. To replace the roles, run \
         `conclave principal set-roles {name} {role_options}`"
    )]
    PrincipalExists { name: String, role_options: String },
    #[error(
        "Principal '{principal}' is not authorized to perform: {action} on resource: {resource} {hint}"
    )]
    Denied {
        principal: String,
        /// As in policies, such as `kms:Decrypt`.
        action: String,
        /// As named in the request. `*` if the action has no specific resource.
        resource: String,
        /// The cause and the next step.
        hint: String,
        /// The open approval request whose approval would allow the call.
        approval_id: Option<[u8; 16]>,
        /// Whether a limit on uses denies the call.
        is_by_limit: bool,
    },
    #[error(
        "Principal '{name}' is suspended, and can only renew its certificate. An operator can run \
         `conclave principal resume {name}`"
    )]
    PrincipalSuspended { name: String },
    #[error(
        "More than {max} limits on uses match this request, which is more than it can check. Ask an \
         operator for fewer roles with limits"
    )]
    TooManyLimits { max: usize },
    #[error(
        "Clients are held after a recovery, while operators repair the undone changes. Retry \
         later; an operator ends the hold with `conclave recover admit-clients`"
    )]
    ClientsHeld,
    /// Nobody can extend their own rights.
    #[error("Principal '{principal}' is not authorized to change {what}; another operator can")]
    OwnRights { principal: String, what: &'static str },
    /// Operators cannot delete themselves, so at least one operator remains.
    #[error("Principal '{principal}' is not authorized to delete itself; another operator can")]
    OwnPrincipal { principal: String },
    #[error(
        "Principal '{name}' has the role operator from the share holders, which overrides a suspension. An operator can first run `conclave access end operator --principal {name}`"
    )]
    AppointedOperator { name: String },
    /// Key policies, grants and certificates may still contain a deleted name.
    #[error(
        "The name '{name}' was deleted and stays taken, so old rights cannot return; choose a new name"
    )]
    NameTaken { name: String },
    #[error("Role '{name}' does not exist; see `conclave role list`")]
    UnknownRole { name: String },
    #[error("Role '{name}' already exists; change the role with `conclave role attach-policy`")]
    RoleExists { name: String },
    #[error("Role '{name}' is built in and cannot be changed; create a role of your own")]
    BuiltInRole { name: String },
    #[error("Role '{role}' has no policy '{name}'; see `conclave role show {role}`")]
    UnknownRolePolicy { role: String, name: String },
    #[error("Principal '{principal}' does not hold the temporary role '{role}'")]
    UnknownTemporaryRole { principal: String, role: String },
    #[error("A principal has at most {max} temporary roles; wait until a role expires")]
    TemporaryRoleLimit { max: usize },
    #[error(
        "The signed role has ended, or ends in more than 12 hours; let the operators sign again"
    )]
    StaleRoleSignatures,
    #[error("Approval request {id} does not exist or has expired; see `conclave approval list`")]
    UnknownApproval { id: String },
    #[error("Principal '{principal}' is not authorized to decide this approval request: {reason}")]
    NotApprover { principal: String, reason: &'static str },
    #[error("The principal has a second factor already; an operator can run `conclave mfa reset`")]
    MfaExists,
    #[error("The principal has no second factor; first run `conclave mfa enroll`")]
    NoMfa,
    #[error("The TOTP code is wrong or was used already; wait for the next code")]
    WrongMfaCode,
    #[error(
        "Too many wrong TOTP codes; wait {seconds} s, or ask an operator for `conclave mfa reset`"
    )]
    MfaLocked { seconds: u64 },
    #[error("Access key {id} does not exist; see `conclave access-key list --all`")]
    UnknownAccessKey { id: AccessKeyId },
    #[error(
        "A principal has at most {ACCESS_KEYS_MAX} access keys; first run `conclave access-key delete ID`"
    )]
    AccessKeyLimit,
    #[error(
        "The access key {id} has expired; run `conclave access-key create` with the principal's certificate"
    )]
    AccessKeyExpired { id: AccessKeyId },
    #[error("{arn} is disabled.")]
    Disabled { arn: String },
    #[error("{arn} is pending deletion.")]
    PendingDeletion { arn: String },
    #[error("{arn} is pending import.")]
    PendingImport { arn: String },
    #[error("{arn} key usage is {usage} which is not valid for {}.", .action.name())]
    KeyUsage { arn: String, usage: &'static str, action: Action },
    #[error("Algorithm {algorithm} is incompatible with key spec {spec}.")]
    IncompatibleAlgorithm { algorithm: &'static str, spec: &'static str },
    /// Keys of this spec cannot be rotated.
    #[error("")]
    NotRotatable,
    /// Rotating a key with imported material needs a prior import of new material.
    #[error("No available key material pending rotation for the key: {arn}.")]
    NoPendingMaterial { arn: String },
    /// The scheduled action has already run or was rescheduled.
    #[error("No action is due for {arn}: the action has already run or was rescheduled.")]
    NotDue { arn: String },
    #[error("Key '{arn}' has no tombstone: the key still exists or never existed")]
    NotDestroyed { arn: String },
    #[error("{arn} is not a multi-region primary key.")]
    NotPrimary { arn: String },
    #[error("{arn} origin is {origin} which is not valid for this operation.")]
    Origin { arn: String, origin: &'static str },
    #[error(
        "Wrapping algorithm {algorithm} with wrapping key spec {wrapping_spec} is too small for \
         key material of key spec {spec}; use RSA_AES_KEY_WRAP_SHA_256"
    )]
    IncompatibleWrapping {
        algorithm: &'static str,
        wrapping_spec: &'static str,
        spec: &'static str,
    },
    #[error("{field} is supported for symmetric encryption keys only; leave it out")]
    SymmetricKeysOnly { field: &'static str },
    /// The import token belongs to a different key or was modified.
    #[error("the import token is not valid for this key; call GetParametersForImport again")]
    InvalidImportToken,
    #[error("the import token has expired; call GetParametersForImport again")]
    ExpiredImportToken,
    #[error(transparent)]
    MaterialError(#[from] MaterialError),
    #[error("the key material differs from the material previously imported into this key")]
    KeyMaterialMismatch,
    #[error(
        "the key material is associated with this key already; import it as EXISTING_KEY_MATERIAL"
    )]
    DuplicateKeyMaterial,
    #[error(
        "New key material (id: {new}) cannot be imported into KMS key {arn}, because another key \
         material (id: {pending}) is pending rotation."
    )]
    OtherMaterialPending { new: String, arn: String, pending: String },
    #[error("Key material '{id}' of key '{arn}' does not exist")]
    UnknownKeyMaterial { arn: String, id: String },
    /// Conclave does not support a feature of AWS KMS.
    #[error("{feature} is not supported, see docs/aws-compatibility.md")]
    Unsupported {
        /// The subject of the message's sentence.
        feature: String,
    },
    #[error(transparent)]
    Policy(#[from] PolicyError),
    #[error("The new key policy will not allow you to update the key policy in the future.")]
    PolicyLockout,
    #[error(
        "{} Only your temporary role would allow it. If somebody keeps that role, set \
         BypassPolicyLockoutSafetyCheck, or pass --bypass-lockout-check",
        Self::PolicyLockout
    )]
    PolicyLockoutAfterTemporaryRole,
    #[error("No such policy exists: a key's only policy is named 'default'")]
    UnknownPolicy,
    #[error("ARN does not refer to a valid principal: '{given}'; {problem}")]
    InvalidPrincipal { given: String, problem: PrincipalProblem },
    #[error(
        "A grant for a role with a path needs feature level {}: '{given}'. Omit the path, or ask an \
         operator to run `conclave upgrade finalize`",
        Feature::RolePaths.level()
    )]
    RolePathTooEarly { given: String },
    #[error(
        "The action '{given}' needs a higher feature level. Ask an operator to run \
         `conclave upgrade finalize`"
    )]
    ActionTooEarly { given: String },
    #[error("Invalid grant token: pass the token returned by CreateGrant")]
    InvalidGrantToken,
    #[error("Invalid grant id '{given}'")]
    InvalidGrantId { given: String },
    #[error("Grant '{id}' of {arn} does not exist")]
    UnknownGrant { id: String, arn: String },
    #[error("You have reached the limit of {max} grants for {arn}")]
    GrantLimit { arn: String, max: u32 },
    #[error("A grantee has at most {max} grants for {arn}; retire or revoke a grant first")]
    GranteeLimit { arn: String, max: usize },
    /// The signature does not match the message and key.
    #[error("")]
    InvalidSignature,
    /// The MAC does not match the message and key.
    #[error("")]
    InvalidMac,
    #[error("The request would have succeeded, but the DryRun option is set.")]
    DryRun,
    #[error("{arn} is not pending deletion.")]
    NotPendingDeletion { arn: String },
    #[error(
        "The on-demand rotations limit has been reached for the given keyId. \
         No more on-demand rotations can be performed for this key: {arn}"
    )]
    RotationLimit { arn: String },
    /// RotateDomainKey was called while the nodes change to a new root key with new Shamir shares
    /// (a new *share epoch*). During the change, both root keys wrap the domain keys, which encrypt
    /// the records. A node may have only one of the root keys, and so cannot wrap a new domain key.
    #[error(
        "a rotation of the root key is pending; start and unseal the missing nodes, or remove them \
         with `conclave node remove`"
    )]
    ShareEpochPending,
    /// A record has changed since the server prepared an administrative step, or since the caller
    /// read the access settings.
    #[error("the cluster's state changed during the operation; run the command again")]
    Conflict,
    #[error(
        "{older} older domain keys are still in use, which is the maximum; wait until the records \
         are re-encrypted, see `conclave status`"
    )]
    TooManyDomainKeys { older: usize },
    /// The ciphertext is damaged, comes from a different service, or has a different encryption
    /// context. The cases are indistinguishable.
    #[error("")]
    InvalidCiphertext,
    /// The ciphertext's header names a key that the caller's account has destroyed.
    #[error("{0}")]
    CiphertextKeyDestroyed(DestroyedKey),
    /// The ciphertext does not belong to the key named in the request.
    #[error("The key ID in the request does not identify a CMK that can perform this operation.")]
    IncorrectKey,
    /// The refusal of the first attempt, repeated for a retry. A long message is truncated
    /// only if the retry itself has another result.
    #[error("{message}")]
    Replayed {
        exception: Exception,
        cause: Option<RefusalCause>,
        approval_id: Option<[u8; 16]>,
        message: String,
    },
}

impl From<IssuingError> for Refusal {
    fn from(error: IssuingError) -> Self {
        Self::Certificate(error.into())
    }
}
