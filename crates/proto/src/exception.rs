//! The names of errors, as AWS KMS has them.

/// The AWS KMS exceptions raised by Conclave. The stored outcome of a mutation (the idempotency
/// record) contains the number, so never reuse a number.
#[derive(Debug, Clone, Copy, PartialEq, Eq, prost::Enumeration)]
#[repr(i32)]
#[expect(missing_docs, reason = "AWS KMS documents the exceptions")]
pub enum Exception {
    /// The default value in the idempotency record of a successful request.
    Unspecified = 0,
    Validation = 1,
    Tag = 2,
    NotAuthorized = 3,
    InvalidMarker = 4,
    NotFound = 5,
    AlreadyExists = 6,
    AccessDenied = 7,
    Disabled = 8,
    InvalidState = 9,
    LimitExceeded = 10,
    InvalidCiphertext = 11,
    IncorrectKey = 12,
    InvalidKeyUsage = 13,
    UnsupportedOperation = 14,
    InvalidSignature = 15,
    InvalidMac = 16,
    DryRun = 17,
    InvalidGrantToken = 18,
    InvalidGrantId = 19,
    MalformedPolicyDocument = 20,
    InvalidArn = 21,
    InvalidImportToken = 22,
    ExpiredImportToken = 23,
    IncorrectKeyMaterial = 24,
    /// A concurrent change is in progress or committed first.
    Conflict = 25,
    CustomKeyStoreNotFound = 26,
    KeyUnavailable = 27,
    /// The rate limit has refused the request.
    Throttling = 28,
    /// The node cannot tell whether the request has taken effect.
    OutcomeUnknown = 29,
    CustomKeyStoreNameInUse = 30,
    CustomKeyStoreInvalidState = 31,
    CustomKeyStoreHasKeys = 32,
    XksKeyAlreadyInUse = 33,
    XksKeyNotFound = 34,
    XksKeyInvalidConfiguration = 35,
}

impl Exception {
    /// `None` for a name that this version does not know. The numbers have no gaps.
    pub fn parse(name: &str) -> Option<Self> {
        (0..).map_while(|number: i32| Self::try_from(number).ok()).find(|it| it.name() == name)
    }

    /// The name in the AWS KMS API.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Unspecified => "KMSInternalException",
            Self::Validation => "ValidationException",
            Self::Tag => "TagException",
            Self::NotAuthorized => "NotAuthorizedException",
            Self::InvalidMarker => "InvalidMarkerException",
            Self::NotFound => "NotFoundException",
            Self::AlreadyExists => "AlreadyExistsException",
            Self::AccessDenied => "AccessDeniedException",
            Self::Disabled => "DisabledException",
            Self::InvalidState => "KMSInvalidStateException",
            Self::LimitExceeded => "LimitExceededException",
            Self::InvalidCiphertext => "InvalidCiphertextException",
            Self::IncorrectKey => "IncorrectKeyException",
            Self::InvalidKeyUsage => "InvalidKeyUsageException",
            Self::UnsupportedOperation => "UnsupportedOperationException",
            Self::InvalidSignature => "KMSInvalidSignatureException",
            Self::InvalidMac => "KMSInvalidMacException",
            Self::DryRun => "DryRunOperationException",
            Self::InvalidGrantToken => "InvalidGrantTokenException",
            Self::InvalidGrantId => "InvalidGrantIdException",
            Self::MalformedPolicyDocument => "MalformedPolicyDocumentException",
            Self::InvalidArn => "InvalidArnException",
            Self::InvalidImportToken => "InvalidImportTokenException",
            Self::ExpiredImportToken => "ExpiredImportTokenException",
            Self::IncorrectKeyMaterial => "IncorrectKeyMaterialException",
            Self::Conflict => "ConflictException",
            Self::CustomKeyStoreNotFound => "CustomKeyStoreNotFoundException",
            Self::KeyUnavailable => "KeyUnavailableException",
            Self::Throttling => "ThrottlingException",
            Self::OutcomeUnknown => "OutcomeUnknownException",
            Self::CustomKeyStoreNameInUse => "CustomKeyStoreNameInUseException",
            Self::CustomKeyStoreInvalidState => "CustomKeyStoreInvalidStateException",
            Self::CustomKeyStoreHasKeys => "CustomKeyStoreHasCMKsException",
            Self::XksKeyAlreadyInUse => "XksKeyAlreadyInUseException",
            Self::XksKeyNotFound => "XksKeyNotFoundException",
            Self::XksKeyInvalidConfiguration => "XksKeyInvalidConfigurationException",
        }
    }
}
