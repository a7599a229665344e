//! The table of all condition keys that Conclave sets. `docs/condition-keys.md` is generated from the
//! table.

use std::fmt;
use std::net::IpAddr;

use conclave_proto::Feature;

use crate::action::{CONTEXT_ACTIONS, OTHER_ALIAS_ACTIONS, OTHER_USE_ACTIONS, is_action_on_key};

/// A row of the table of condition keys.
#[derive(Debug, Clone, Copy)]
pub struct KeyDefinition {
    /// The canonical name. A name that ends in `/` or `:` is followed by a parameter.
    pub name: &'static str,
    /// The type of each value.
    pub value_type: ValueType,
    /// Whether the key has a list of values, and therefore needs `ForAnyValue` or `ForAllValues`.
    pub multivalued: bool,
    /// The actions that can have the key.
    pub actions: ActionScope,
    /// The meaning, for the documentation.
    pub description: &'static str,
}

/// The type of a condition key, or of the values that an operator compares.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[expect(missing_docs, reason = "the names are self-explanatory")]
pub enum ValueType {
    Text,
    Arn,
    Number,
    Date,
    Bool,
    Network,
}

/// A set of actions.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ActionScope {
    /// Every action.
    All,
    /// Every action on an existing key.
    OnKey,
    /// Every action on an existing key, and `kms:CreateKey`.
    OnKeyAndCreate,
    /// The actions of all the lists.
    Only(&'static [&'static [&'static str]]),
}

use ActionScope::{All, OnKey, OnKeyAndCreate, Only};

const SINGLE: bool = false;
const LIST: bool = true;
const CREATE_GRANT: ActionScope = Only(&[&["kms:CreateGrant"]]);
const WITH_CONTEXT: ActionScope = Only(&[CONTEXT_ACTIONS, &["kms:CreateGrant"]]);
const SIGNATURES: ActionScope = Only(&[&["kms:Sign", "kms:Verify"]]);
const XKS: ActionScope = Only(&[&["kms:Decrypt", "kms:DescribeKey", "kms:Encrypt"]]);
const IMPORT: ActionScope = Only(&[&["kms:ImportKeyMaterial"]]);
const IMPORT_PARAMETERS: ActionScope = Only(&[&["kms:GetParametersForImport"]]);

macro_rules! condition_keys {
    (
        plain { $($plain:ident: $name:literal, $type:ident, $list:ident, $scope:expr, $doc:literal;)* }
        with_parameter { $($family:ident: $prefix:literal, $family_scope:expr, $family_doc:literal;)* }
    ) => {
        /// A condition key that Conclave sets. Parameters are in lower case, because IAM ignores the
        /// case of key names.
        #[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
        pub enum ConditionKey {
            $(#[doc = $doc] $plain,)*
            $(#[doc = $family_doc] $family(String),)*
        }

        impl ConditionKey {
            /// Every key, with empty parameters.
            pub const ALL: &[Self] = &[$(Self::$plain,)* $(Self::$family(String::new()),)*];

            /// The key's row in the table.
            pub fn definition(&self) -> &'static KeyDefinition {
                match self {
                    $(Self::$plain => &KeyDefinition {
                        name: $name,
                        value_type: ValueType::$type,
                        multivalued: $list,
                        actions: $scope,
                        description: $doc,
                    },)*
                    $(Self::$family(_) => &KeyDefinition {
                        name: $prefix,
                        value_type: ValueType::Text,
                        multivalued: SINGLE,
                        actions: $family_scope,
                        description: $family_doc,
                    },)*
                }
            }

            /// The name of the tag or of the encryption context pair.
            pub fn parameter(&self) -> Option<&str> {
                match self {
                    $(Self::$family(parameter))|* => Some(parameter),
                    _ => None,
                }
            }

            fn parse_canonical(text: &str) -> Option<Self> {
                $(if let Some(parameter) = parameter_after($prefix, text) {
                    return Some(Self::$family(parameter));
                })*
                let has_name = |key: &&Self| key.definition().name.eq_ignore_ascii_case(text);
                Self::ALL.iter().filter(|key| key.parameter().is_none()).find(has_name).cloned()
            }
        }
    };
}

condition_keys! {
    plain {
        CurrentTime: "aws:CurrentTime", Date, SINGLE, All, "The time of the request.";
        EpochTime: "aws:EpochTime", Date, SINGLE, All, "The time of the request, in seconds since 1970.";
        SourceIp: "aws:SourceIp", Network, SINGLE, All, "The peer address of the connection to the node, or the client address in the PROXY header of a listed load balancer.";
        SecureTransport: "aws:SecureTransport", Bool, SINGLE, All, "Whether the request arrived over TLS.";
        RequestedRegion: "aws:RequestedRegion", Text, SINGLE, All, "The region in the ARNs of the domain.";
        PrincipalArn: "aws:PrincipalArn", Arn, SINGLE, All, "The caller's user ARN, or the role's ARN for temporary credentials. A Deny also sees the ARN of each role of the caller.";
        PrincipalAccount: "aws:PrincipalAccount", Text, SINGLE, All, "The caller's account.";
        PrincipalType: "aws:PrincipalType", Text, SINGLE, All, "`User`, or `AssumedRole` for temporary credentials. A Deny also sees `AssumedRole` if the caller holds a role.";
        Username: "aws:username", Text, SINGLE, All, "The caller's name. Absent for temporary credentials.";
        ResourceAccount: "aws:ResourceAccount", Text, SINGLE, All, "The account of the resource.";
        TagKeys: "aws:TagKeys", Text, LIST, Only(&[&["kms:CreateKey", "kms:TagResource", "kms:UntagResource"]]),
            "The names of the tags in the request.";
        MultiFactorAuthPresent: "aws:MultiFactorAuthPresent", Bool, SINGLE, All,
            "Whether the caller has proved a second factor. Always set, but a Deny also sees `false` as absent.";
        MultiFactorAuthAge: "aws:MultiFactorAuthAge", Number, SINGLE, All,
            "Seconds since the caller proved a second factor. Absent without a second factor.";

        CallerAccount: "kms:CallerAccount", Text, SINGLE, All, "The caller's account.";
        EncryptionContextKeys: "kms:EncryptionContextKeys", Text, LIST, WITH_CONTEXT,
            "The names in the encryption context or in the grant constraint, in their exact case.";
        EncryptionAlgorithm: "kms:EncryptionAlgorithm", Text, SINGLE, Only(&[CONTEXT_ACTIONS]), "The encryption algorithm.";
        SigningAlgorithm: "kms:SigningAlgorithm", Text, SINGLE, SIGNATURES, "The signing algorithm.";
        MessageType: "kms:MessageType", Text, SINGLE, SIGNATURES, "The message type, such as `RAW` or `DIGEST`.";
        MacAlgorithm: "kms:MacAlgorithm", Text, SINGLE, Only(&[&["kms:GenerateMac", "kms:VerifyMac"]]), "The MAC algorithm.";
        KeyAgreementAlgorithm: "kms:KeyAgreementAlgorithm", Text, SINGLE, Only(&[&["kms:DeriveSharedSecret"]]),
            "The key agreement algorithm.";
        DataKeyPairSpec: "kms:DataKeyPairSpec", Text, SINGLE,
            Only(&[&["kms:GenerateDataKeyPair", "kms:GenerateDataKeyPairWithoutPlaintext"]]), "The type of the data key pair.";
        KeySpec: "kms:KeySpec", Text, SINGLE, OnKeyAndCreate, "The key spec. Former name: `kms:CustomerMasterKeySpec`.";
        KeyUsage: "kms:KeyUsage", Text, SINGLE, OnKeyAndCreate, "The key usage. Former name: `kms:CustomerMasterKeyUsage`.";
        KeyOrigin: "kms:KeyOrigin", Text, SINGLE, OnKeyAndCreate, "The origin of the key material.";
        MultiRegion: "kms:MultiRegion", Bool, SINGLE, OnKeyAndCreate, "Whether the key is a multi-Region key.";
        MultiRegionKeyType: "kms:MultiRegionKeyType", Text, SINGLE, OnKey, "`PRIMARY` or `REPLICA`. Absent for other keys.";
        RequestAlias: "kms:RequestAlias", Text, SINGLE, Only(&[CONTEXT_ACTIONS, OTHER_ALIAS_ACTIONS]),
            "The alias by which the request names the key, as `alias/NAME`.";
        ResourceAliases: "kms:ResourceAliases", Text, LIST, OnKey, "All aliases of the key, as `alias/NAME`.";
        ReEncryptOnSameKey: "kms:ReEncryptOnSameKey", Bool, SINGLE, Only(&[&["kms:ReEncryptFrom", "kms:ReEncryptTo"]]),
            "Whether source and destination are the same key.";
        GranteePrincipal: "kms:GranteePrincipal", Arn, SINGLE, CREATE_GRANT, "The grantee of the new grant, without a role's path.";
        RetiringPrincipal: "kms:RetiringPrincipal", Arn, SINGLE, CREATE_GRANT, "The retiring principal of the new grant, without a role's path.";
        GrantOperations: "kms:GrantOperations", Text, LIST, CREATE_GRANT, "The operations of the new grant.";
        GrantConstraintType: "kms:GrantConstraintType", Text, SINGLE, CREATE_GRANT,
            "`EncryptionContextEquals` or `EncryptionContextSubset`.";
        GrantIsForAwsResource: "kms:GrantIsForAWSResource", Bool, SINGLE,
            Only(&[&["kms:CreateGrant", "kms:ListGrants", "kms:RevokeGrant"]]), "Always false, because no AWS service calls Conclave.";
        BypassPolicyLockoutSafetyCheck: "kms:BypassPolicyLockoutSafetyCheck", Bool, SINGLE,
            Only(&[&["kms:CreateKey", "kms:PutKeyPolicy"]]), "Whether the request skips the lockout check.";
        RotationPeriodInDays: "kms:RotationPeriodInDays", Number, SINGLE, Only(&[&["kms:EnableKeyRotation"]]),
            "The requested rotation period.";
        ScheduleKeyDeletionPendingWindowInDays: "kms:ScheduleKeyDeletionPendingWindowInDays", Number, SINGLE,
            Only(&[&["kms:ScheduleKeyDeletion"]]), "The requested waiting period.";
        TrailingDaysWithoutKeyUsage: "kms:TrailingDaysWithoutKeyUsage", Number, SINGLE,
            Only(&[&["kms:DisableKey", "kms:ScheduleKeyDeletion", "kms:DeleteImportedKeyMaterial"]]),
            "Whole days since the last use of the key, or since the creation of an unused key.";
        ExpirationModel: "kms:ExpirationModel", Text, SINGLE, IMPORT, "The expiration model of the imported key material.";
        ValidTo: "kms:ValidTo", Date, SINGLE, IMPORT, "The expiry of the imported key material.";
        WrappingAlgorithm: "kms:WrappingAlgorithm", Text, SINGLE, IMPORT_PARAMETERS, "The wrapping algorithm.";
        WrappingKeySpec: "kms:WrappingKeySpec", Text, SINGLE, IMPORT_PARAMETERS, "The type of the wrapping key.";
        ReplicaRegion: "kms:ReplicaRegion", Text, SINGLE, Only(&[&["kms:ReplicateKey"]]), "The region of the new replica.";
        PrimaryRegion: "kms:PrimaryRegion", Text, SINGLE, Only(&[&["kms:UpdatePrimaryRegion"]]), "The new primary region.";

        XksPrincipalArn: "conclave:XksPrincipalArn", Arn, SINGLE, XKS, "Over XKS: the caller of AWS KMS, as AWS reports it.";
        XksViaService: "conclave:XksViaService", Text, SINGLE, XKS, "Over XKS: the AWS service that acts for that caller. Absent for a direct call.";
        XksKeyArn: "conclave:XksKeyArn", Arn, SINGLE, XKS, "Over XKS: the key in AWS KMS.";
        XksOperation: "conclave:XksOperation", Text, SINGLE, XKS, "Over XKS: the operation of AWS KMS, such as `GenerateDataKey`.";
        XksSourceVpc: "conclave:XksSourceVpc", Text, SINGLE, XKS, "Over XKS: the caller's VPC, if the call has used a VPC endpoint.";
        XksSourceVpce: "conclave:XksSourceVpce", Text, SINGLE, XKS, "Over XKS: the id of that VPC endpoint.";

        KeyVersion: "conclave:KeyVersion", Number, SINGLE, Only(&[&["kms:Decrypt", "kms:ReEncryptFrom"]]),
            "The version of the symmetric key in the ciphertext, also over XKS and for Vault's ciphertexts. Absent for an RSA key and for GetStoredKey.";
        UsesInHour: "conclave:UsesInHour", Number, SINGLE, Only(&[CONTEXT_ACTIONS, OTHER_USE_ACTIONS]),
            "The successful uses in the last hour that have matched the rest of the statement: of the key in a key policy, and of the caller in a role. Only for a [limit](guides/limits.md).";
        NodeRegion: "conclave:NodeRegion", Text, SINGLE, All,
            "The region in the certificate of the deciding node. Empty if the certificate has no region.";
        Schedules: "conclave:Schedules", Text, LIST, All, "The names of the open schedules. Absent if no schedule is open.";
        Approvals: "conclave:Approvals", Number, SINGLE, All, "The number of valid approvals of the request. Always set.";
        MfaAge: "conclave:MfaAge", Number, SINGLE, All,
            "Seconds since the caller proved a second factor. Always set: 4294967295 without a second factor.";
        DaysSinceLastUse: "conclave:DaysSinceLastUse", Number, SINGLE,
            Only(&[&["kms:DisableKey", "kms:ScheduleKeyDeletion", "kms:DeleteImportedKeyMaterial"]]),
            "Whole days since the last use of the key. Absent if the key was never used. For a deletion, 0 while the key has stored keys.";
        DaysUnusedBeforeExemption: "conclave:DaysUnusedBeforeExemption", Number, SINGLE,
            Only(&[&["kms:TagResource", "kms:UntagResource", "kms:ReplicateKey"]]),
            "Whole days since the last use of the key, or 0 while it has stored keys. Set only if the request would exempt a used key or its new replica from the deletion protection.";
        Roles: "conclave:Roles", Text, LIST,
            Only(&[&["conclave:CreatePrincipal", "conclave:SetPrincipalRoles", "conclave:RequestRole"],
                   &["conclave:CreateEnrolmentToken"]]),
            "The roles that the request names.";
    }
    with_parameter {
        PrincipalTag: "aws:PrincipalTag/", All, "The value of a tag of the caller.";
        ResourceTag: "aws:ResourceTag/", OnKey, "The value of a tag of the key.";
        RequestTag: "aws:RequestTag/", Only(&[&["kms:CreateKey", "kms:TagResource"]]), "The value of a tag in the request.";
        EncryptionContext: "kms:EncryptionContext:", WITH_CONTEXT, "A value in the encryption context or in the grant constraint.";
    }
}

impl ConditionKey {
    /// Parses a name in any case. Returns `None` for a key that Conclave never sets.
    pub fn parse(text: &str) -> Option<Self> {
        match text.to_ascii_lowercase().as_str() {
            "kms:customermasterkeyspec" => Some(Self::KeySpec),
            "kms:customermasterkeyusage" => Some(Self::KeyUsage),
            _ => Self::parse_canonical(text),
        }
    }

    /// The feature that a domain needs before all its nodes can parse a policy with the key.
    pub fn feature(&self) -> Option<Feature> {
        match self {
            Self::XksPrincipalArn
            | Self::XksViaService
            | Self::XksKeyArn
            | Self::XksOperation
            | Self::XksSourceVpc
            | Self::XksSourceVpce => Some(Feature::Xks),
            Self::DaysUnusedBeforeExemption => Some(Feature::ProtectionExceptions),
            Self::KeyVersion => Some(Feature::KeyVersionConditions),
            Self::UsesInHour => Some(Feature::UseLimits),
            _ => None,
        }
    }

    /// Whether all requests of a principal for a key have the same value. A key that is missing here
    /// only makes an analysis more cautious.
    pub fn is_fixed(&self) -> bool {
        matches!(
            self,
            Self::SecureTransport
                | Self::RequestedRegion
                | Self::PrincipalArn
                | Self::PrincipalAccount
                | Self::PrincipalType
                | Self::PrincipalTag(_)
                | Self::Username
                | Self::CallerAccount
                | Self::ResourceAccount
                | Self::ResourceAliases
                | Self::ResourceTag(_)
                | Self::KeySpec
                | Self::KeyUsage
                | Self::KeyOrigin
                | Self::MultiRegion
                | Self::MultiRegionKeyType
                | Self::GrantIsForAwsResource
        )
    }

    /// Whether the key follows from parameters or credentials of the request, and not from the caller's
    /// identity, the key or the clock.
    pub(crate) fn is_chosen_by_caller(&self) -> bool {
        use ConditionKey::*;
        matches!(
            self,
            EncryptionContext(_)
                | EncryptionContextKeys
                | RequestTag(_)
                | TagKeys
                | RequestAlias
                | EncryptionAlgorithm
                | SigningAlgorithm
                | MessageType
                | MacAlgorithm
                | DataKeyPairSpec
                | GranteePrincipal
                | RetiringPrincipal
                | GrantOperations
                | GrantConstraintType
                | BypassPolicyLockoutSafetyCheck
                | RotationPeriodInDays
                | ScheduleKeyDeletionPendingWindowInDays
                | ExpirationModel
                | WrappingAlgorithm
                | WrappingKeySpec
                | SecureTransport
                | MultiFactorAuthPresent
                | MultiFactorAuthAge
                | MfaAge
                | Approvals
                | NodeRegion
        )
    }

    /// Whether a request gets the key's values only with a second factor or a second person.
    pub(crate) fn is_proof_of_identity(&self) -> bool {
        use ConditionKey::*;
        matches!(self, MultiFactorAuthPresent | MultiFactorAuthAge | MfaAge | Approvals)
    }

    /// Whether the text has the form that the key's values have in a request.
    pub fn accepts(&self, value: &str) -> bool {
        match self.definition().value_type {
            ValueType::Text | ValueType::Arn => true,
            ValueType::Number | ValueType::Date => value.parse().is_ok_and(f64::is_finite),
            ValueType::Bool => ["true", "false"].iter().any(|it| it.eq_ignore_ascii_case(value)),
            ValueType::Network => value.parse::<IpAddr>().is_ok(),
        }
    }

    /// Whether requests for the action, such as `kms:Encrypt`, can have the key.
    pub fn applies_to(&self, action: &str) -> bool {
        match self.definition().actions {
            All => true,
            OnKey => is_action_on_key(action),
            OnKeyAndCreate => action == "kms:CreateKey" || is_action_on_key(action),
            Only(lists) => lists.iter().any(|list| list.contains(&action)),
        }
    }
}

impl fmt::Display for ConditionKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}{}", self.definition().name, self.parameter().unwrap_or_default())
    }
}

/// Shows the name that IAM uses for the type.
impl fmt::Display for ValueType {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Text => "String",
            Self::Arn => "ARN",
            Self::Number => "Numeric",
            Self::Date => "Date",
            Self::Bool => "Bool",
            Self::Network => "IP address",
        })
    }
}

fn parameter_after(prefix: &str, text: &str) -> Option<String> {
    let (start, parameter) = text.split_at_checked(prefix.len())?;
    (start.eq_ignore_ascii_case(prefix) && !parameter.is_empty()).then(|| parameter.to_lowercase())
}

/// Tells the author of a policy how to replace a key that is not in the table.
pub(crate) fn advice_for_unknown_key(name: &str) -> &'static str {
    let name = name.to_ascii_lowercase();
    let contains = |parts: &[&str]| parts.iter().any(|part| name.contains(part));
    if contains(&["sourcevpc", "vpcsourceip", "aws:vpce"]) {
        "Conclave knows no VPCs. Name the network with IpAddress and aws:SourceIp"
    } else if contains(&["orgid", "orgpaths"]) {
        "Conclave knows no organizations. Use aws:PrincipalAccount or aws:PrincipalTag/NAME"
    } else if contains(&["service", "calledvia", "sourcearn", "sourceaccount"]) {
        "No AWS service calls Conclave on behalf of a user. Remove the condition, and name the \
         application's user or role as the principal. For an external key store, use \
         conclave:XksViaService"
    } else if contains(&["attestation"]) {
        "Conclave does not verify attestation documents. Give the enclave its own certificate, and \
         name the enclave's user as the principal"
    } else {
        "Check the spelling against docs/condition-keys.md, or remove the condition"
    }
}
