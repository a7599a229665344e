//! The only mapping from AWS KMS exceptions to names and gRPC status codes.

/// The AWS KMS exceptions raised by Conclave. The stored outcome of a mutation (the idempotency
/// record) contains the number, so never reuse a number.
#[derive(Debug, Clone, Copy, PartialEq, Eq, prost::Enumeration)]
#[repr(i32)]
#[expect(missing_docs, reason = "the names are standard")]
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
}

impl Exception {
    /// The name in the AWS KMS API.
    pub fn name(self) -> &'static str {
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
        }
    }

    /// The general cause of the exception.
    pub fn class(self) -> RefusalClass {
        match self {
            Self::Unspecified => RefusalClass::Internal,
            Self::Validation
            | Self::Tag
            | Self::NotAuthorized
            | Self::InvalidMarker
            | Self::InvalidCiphertext
            | Self::IncorrectKey
            | Self::InvalidKeyUsage
            | Self::UnsupportedOperation
            | Self::InvalidSignature
            | Self::InvalidMac
            | Self::InvalidGrantToken
            | Self::InvalidGrantId
            | Self::MalformedPolicyDocument
            | Self::InvalidArn
            | Self::InvalidImportToken
            | Self::ExpiredImportToken
            | Self::IncorrectKeyMaterial => RefusalClass::Request,
            Self::NotFound | Self::CustomKeyStoreNotFound => RefusalClass::Missing,
            Self::AlreadyExists => RefusalClass::Exists,
            Self::AccessDenied => RefusalClass::Denied,
            Self::Disabled | Self::InvalidState | Self::DryRun | Self::Conflict => {
                RefusalClass::State
            }
            Self::LimitExceeded => RefusalClass::Limit,
            Self::KeyUnavailable => RefusalClass::Unavailable,
        }
    }
}

/// The general cause of a refusal.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RefusalClass {
    /// The request is invalid in every state of the service.
    Request,
    /// A named resource does not exist.
    Missing,
    /// The resource to create already exists.
    Exists,
    /// The principal is not authorized.
    Denied,
    /// The current state forbids the request, but a later state may not.
    State,
    /// A quota is exhausted.
    Limit,
    /// The same request may succeed later, so clients retry.
    Unavailable,
    /// The caller is not at fault.
    Internal,
}

impl RefusalClass {
    /// The status code for the gRPC API.
    pub fn grpc_code(self) -> GrpcCode {
        match self {
            Self::Request => GrpcCode::InvalidArgument,
            Self::Missing => GrpcCode::NotFound,
            Self::Exists => GrpcCode::AlreadyExists,
            Self::Denied => GrpcCode::PermissionDenied,
            Self::Limit => GrpcCode::ResourceExhausted,
            Self::State => GrpcCode::FailedPrecondition,
            Self::Unavailable => GrpcCode::Unavailable,
            Self::Internal => GrpcCode::Internal,
        }
    }
}

/// The gRPC status codes of refusals, with the standard numbers.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[repr(i32)]
#[expect(missing_docs, reason = "the names are standard")]
pub enum GrpcCode {
    InvalidArgument = 3,
    NotFound = 5,
    AlreadyExists = 6,
    PermissionDenied = 7,
    ResourceExhausted = 8,
    FailedPrecondition = 9,
    Internal = 13,
    Unavailable = 14,
}
