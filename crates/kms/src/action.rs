//! The names of all operations, for authorization and audit entries.

macro_rules! actions {
    ($($name:ident)*) => {
        /// An operation, named as in AWS KMS where AWS KMS has an equivalent.
        #[derive(Debug, Clone, Copy, PartialEq, Eq)]
        #[allow(missing_docs, reason = "the names say it")]
        pub enum Action {
            $($name,)*
        }

        impl Action {
            /// Every action.
            pub const ALL: &[Self] = &[$(Self::$name),*];

            /// The name in audit entries.
            pub fn name(self) -> &'static str {
                match self {
                    $(Self::$name => stringify!($name),)*
                }
            }
        }
    };
}

actions! {
    AddNodes RemoveNode SealNode DrainNode UndrainNode RotateRoot ExcludeNode DealOperatorShares
    RotateDomainKey
    CreatePrincipal DeletePrincipal ListPrincipals
    ListAudit ExportAudit

    CreateKey DescribeKey ListKeys EnableKey DisableKey ScheduleKeyDeletion CancelKeyDeletion
    RotateKeyOnDemand GetPublicKey GetKeyLastUsage
    GetParametersForImport ImportKeyMaterial DeleteImportedKeyMaterial

    EnableKeyRotation DisableKeyRotation GetKeyRotationStatus ListKeyRotations
    RotateKey DeleteExpiredKeyMaterial DestroyKey DeleteGrantsOfDestroyedKey GetKeyTombstone

    GetKeyPolicy PutKeyPolicy ListKeyPolicies
    CreateGrant ListGrants ListRetirableGrants RetireGrant RevokeGrant

    Encrypt Decrypt ReEncrypt
    GenerateDataKey GenerateDataKeyWithoutPlaintext
    GenerateDataKeyPair GenerateDataKeyPairWithoutPlaintext
    GenerateRandom
    Sign Verify GenerateMac VerifyMac DeriveSharedSecret Encapsulate Decapsulate

    CreateAlias UpdateAlias DeleteAlias ListAliases
    TagResource UntagResource ListResourceTags UpdateKeyDescription
    ReplicateKey UpdatePrimaryRegion
    CreateCustomKeyStore DescribeCustomKeyStores ConnectCustomKeyStore DisconnectCustomKeyStore
    UpdateCustomKeyStore DeleteCustomKeyStore
}

impl Action {
    /// The number of the action in a key's last use, or `None` if the action does not use a key.
    /// The numbers are stored, so never reuse a number.
    pub(crate) fn use_number(self) -> Option<u32> {
        Some(match self {
            Self::Encrypt => 1,
            Self::Decrypt => 2,
            Self::ReEncrypt => 3,
            Self::GenerateDataKey => 4,
            Self::GenerateDataKeyWithoutPlaintext => 5,
            Self::GenerateDataKeyPair => 6,
            Self::GenerateDataKeyPairWithoutPlaintext => 7,
            Self::Sign => 8,
            Self::Verify => 9,
            Self::GenerateMac => 10,
            Self::VerifyMac => 11,
            Self::DeriveSharedSecret => 12,
            Self::Encapsulate => 13,
            Self::Decapsulate => 14,
            _ => return None,
        })
    }

    /// The inverse of [`Self::use_number`].
    pub(crate) fn from_use_number(number: u32) -> Option<Self> {
        Self::ALL.iter().copied().find(|action| action.use_number() == Some(number))
    }
}
