//! Validation errors in the fields of a request.

use std::borrow::Cow;

use conclave_crypto::KeyError;

/// The reason for a `ValidationException`. `field` is the name in the AWS API, and echoed values
/// are truncated.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[expect(missing_docs, reason = "the messages explain the variants and fields")]
pub enum Invalid {
    /// Too many bytes, characters or elements.
    #[error(
        "1 validation error detected: Value at '{field}' failed to satisfy constraint: \
         Member must have length less than or equal to {max}{hint}"
    )]
    TooLong {
        field: Cow<'static, str>,
        max: usize,
        /// Advice to append to the message. May be empty.
        hint: &'static str,
    },
    /// Too many characters. The message echoes the value, so never use the variant for secrets.
    #[error(
        "1 validation error detected: Value '{value}' at '{field}' failed to satisfy constraint: \
         Member must have length less than or equal to {max}"
    )]
    TooLongText { field: String, value: String, max: usize },
    #[error(
        "1 validation error detected: Value at '{field}' failed to satisfy constraint: \
         Member must have length greater than or equal to {min}"
    )]
    TooShort { field: Cow<'static, str>, min: usize },
    #[error(
        "1 validation error detected: Value '{value}' at '{field}' failed to satisfy constraint: \
         Member must have value less than or equal to {max}"
    )]
    TooLarge { field: &'static str, value: i32, max: u32 },
    #[error(
        "1 validation error detected: Value '{value}' at '{field}' failed to satisfy constraint: \
         Member must have value greater than or equal to {min}"
    )]
    TooSmall { field: &'static str, value: i32, min: u32 },
    /// A name occurs twice in an encryption context.
    #[error("'{field}' contains a name twice; give each name once")]
    Repeated { field: &'static str },
    #[error(
        "1 validation error detected: Value '{value}' at '{field}' failed to satisfy constraint: \
         Member must satisfy enum value set: [{all}]"
    )]
    UnknownEnumValue { field: &'static str, value: String, all: String },
    #[error(
        "1 validation error detected: Value null at '{field}' failed to satisfy constraint: \
         Member must not be null"
    )]
    Missing { field: &'static str },
    /// Like `Missing`, in the special wording of AWS KMS.
    #[error("NumberOfBytes is required.")]
    NoNumberOfBytes,
    #[error("Please specify either number of bytes or key spec.")]
    DataKeyLength,
    #[error(
        "You must specify a KeyUsage value for all KMS keys except for symmetric encryption keys."
    )]
    NoKeyUsage,
    #[error("KeyUsage {usage} is not compatible with KeySpec {spec}")]
    IncompatibleUsage { usage: &'static str, spec: &'static str },
    #[error("You cannot specify KeySpec and CustomerMasterKeySpec in the same request.")]
    ConflictingSpecs,
    #[error("EncryptionContext is not supported for asymmetric keys; leave it out")]
    ContextWithAsymmetricKey,
    /// The plaintext is too long for the RSA modulus.
    #[error(
        "Algorithm {algorithm} and key spec {spec} cannot encrypt data larger than {max} bytes."
    )]
    RsaPlaintext { algorithm: &'static str, spec: &'static str, max: usize },
    #[error("Digest is invalid length for algorithm {algorithm}.")]
    DigestLength { algorithm: &'static str },
    #[error("MessageType {message_type} is not valid for algorithm {algorithm}.")]
    IncompatibleMessageType { message_type: &'static str, algorithm: &'static str },
    #[error("Key spec {spec} is not supported for data key pairs")]
    NoDataKeyPair { spec: &'static str },
    /// The public key is malformed or not on the key's curve.
    #[error("")]
    PublicKey,
    #[error(
        "Grant operation {operation} is not supported for a key of usage {usage} and spec {spec}."
    )]
    IncompatibleGrantOperation { operation: &'static str, usage: &'static str, spec: &'static str },
    #[error(
        "Encryption context constraints are only valid for grants on symmetric encryption keys."
    )]
    ConstraintsNeedSymmetricKey,
    #[error("Please specify either a grant token, or both key id and grant id.")]
    AmbiguousGrant,
    #[error(
        "1 validation error detected: Value '{value}' at '{field}' failed to satisfy constraint: \
         Member must satisfy regular expression pattern: {pattern}"
    )]
    Pattern { field: &'static str, value: String, pattern: &'static str },
    #[error(
        "Alias must start with the prefix \"alias/\". Please see \
         https://docs.aws.amazon.com/kms/latest/developerguide/kms-alias.html"
    )]
    AliasPrefix,
    /// A colon, or an empty name after the prefix.
    #[error("{given} contains invalid characters for an alias")]
    AliasCharacters { given: String },
    #[error("Aliases must refer to keys. Not aliases")]
    AliasToAlias,
    #[error("A grant cannot have CreateGrant as its only operation; add the operations to pass on")]
    OnlyCreateGrant,
    #[error("A validTo date must be set if the ExpirationModel is KEY_MATERIAL_EXPIRES")]
    NoValidTo,
    #[error(
        "A validTo date must not be set if the ExpirationModel is KEY_MATERIAL_DOES_NOT_EXPIRE"
    )]
    ValidToWithoutExpiry,
    #[error("The validTo date must be in the future")]
    ValidToPast,
    #[error("The validTo date must be at most 365 days ahead")]
    ValidToTooLate,
    #[error("You cannot specify KeyMaterialId with ImportType NEW_KEY_MATERIAL.")]
    IdWithNewMaterial,
    /// The name is not valid in a certificate.
    #[error(
        "'{given}' is not a valid principal name: use 1 to 63 of a-z, 0-9, '.', '_' and '-', \
         beginning with a letter or digit"
    )]
    PrincipalName { given: String },
    #[error("'{given}' is not a valid {of} name: use 1 to 64 of A-Z, a-z, 0-9 and +=.@_-")]
    Name { of: &'static str, given: String },
    #[error("schedule '{name}': {reason}")]
    Schedule { name: String, reason: String },
    #[error(
        "{given:?} cannot be the exception to the deletion protection; give a tag as NAME=VALUE, \
         with ASCII letters, digits and _.:/=+-@, and a name that does not begin with aws:"
    )]
    ProtectionException { given: String },
    #[error("an approval id has 32 hex digits; see `conclave approval list`")]
    ApprovalId,
    #[error("the signature does not match the approval request and the caller's certificate")]
    ApprovalSignature,
    #[error("the threshold needs your own approval, but a requester never counts; add an approver")]
    UnreachableThreshold,
    #[error(
        "operators can give only a built-in role, because other roles can change after the signing"
    )]
    RoleFromOperators,
    #[error("a TOTP code has 6 digits")]
    MfaCode,
    #[error("an access key id is CK and 48 hex digits; see `conclave access-key list`")]
    AccessKeyId,
    /// The request id is not safe for an HTTP header.
    #[error("a request id must have 1 to 128 visible ASCII characters")]
    RequestId,
    #[error("request id {request_id} was already used for another request; use a new one")]
    RequestIdReused { request_id: String },
}

/// The reason for a `TagException`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum InvalidTags {
    /// A tag key occurs twice.
    #[error("Duplicate tag keys")]
    Repeated,
    /// More than 50 tags.
    #[error("Too many tags")]
    TooMany,
    /// A tag key begins with `aws:`, in upper or lower case.
    #[error("Tags beginning with aws: are reserved")]
    Reserved,
}

/// The reason why imported bytes are not valid key material.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[expect(missing_docs, reason = "the messages explain the variants and fields")]
pub enum MaterialError {
    #[error("the key material has {found} bytes, but key spec {spec} needs {expected}")]
    Length { spec: &'static str, expected: usize, found: usize },
    #[error("the key material has {found} bytes, but key spec {spec} needs {min} to {max}")]
    MacLength { spec: &'static str, min: usize, max: usize, found: usize },
    /// The bytes are not a private key of the key spec.
    #[error(transparent)]
    Key(#[from] KeyError),
}
