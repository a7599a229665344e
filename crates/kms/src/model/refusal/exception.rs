//! The only mapping from AWS KMS exceptions to gRPC status codes.

pub use conclave_proto::Exception;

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
    /// The general cause of `exception`.
    pub fn of(exception: Exception) -> Self {
        match exception {
            Exception::Unspecified | Exception::OutcomeUnknown => Self::Internal,
            Exception::Validation
            | Exception::Tag
            | Exception::NotAuthorized
            | Exception::InvalidMarker
            | Exception::InvalidCiphertext
            | Exception::IncorrectKey
            | Exception::InvalidKeyUsage
            | Exception::UnsupportedOperation
            | Exception::InvalidSignature
            | Exception::InvalidMac
            | Exception::InvalidGrantToken
            | Exception::InvalidGrantId
            | Exception::MalformedPolicyDocument
            | Exception::InvalidArn
            | Exception::InvalidImportToken
            | Exception::ExpiredImportToken
            | Exception::IncorrectKeyMaterial
            | Exception::XksKeyInvalidConfiguration => Self::Request,
            Exception::NotFound | Exception::CustomKeyStoreNotFound | Exception::XksKeyNotFound => {
                Self::Missing
            }
            Exception::AlreadyExists
            | Exception::CustomKeyStoreNameInUse
            | Exception::XksKeyAlreadyInUse => Self::Exists,
            Exception::AccessDenied => Self::Denied,
            Exception::Disabled
            | Exception::InvalidState
            | Exception::DryRun
            | Exception::CustomKeyStoreInvalidState
            | Exception::CustomKeyStoreHasKeys
            | Exception::Conflict => Self::State,
            Exception::LimitExceeded | Exception::Throttling => Self::Limit,
            Exception::KeyUnavailable => Self::Unavailable,
        }
    }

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
