//! The actions that policies can name.

/// The actions of AWS KMS, and Conclave's additional actions on keys.
pub const KMS_ACTIONS: &[&str] = &[
    "kms:CancelKeyDeletion",
    "kms:ConnectCustomKeyStore",
    "kms:CreateAlias",
    "kms:CreateCustomKeyStore",
    "kms:CreateGrant",
    "kms:CreateKey",
    "kms:CreateStoredKey",
    "kms:Decapsulate",
    "kms:Decrypt",
    "kms:DeleteAlias",
    "kms:DeleteCustomKeyStore",
    "kms:DeleteImportedKeyMaterial",
    "kms:DeriveSharedSecret",
    "kms:DescribeCustomKeyStores",
    "kms:DescribeKey",
    "kms:DestroyStoredKey",
    "kms:DisableKey",
    "kms:DisableKeyRotation",
    "kms:DisconnectCustomKeyStore",
    "kms:EnableKey",
    "kms:EnableKeyRotation",
    "kms:Encapsulate",
    "kms:Encrypt",
    "kms:GenerateDataKey",
    "kms:GenerateDataKeyPair",
    "kms:GenerateDataKeyPairWithoutPlaintext",
    "kms:GenerateDataKeyWithoutPlaintext",
    "kms:GenerateMac",
    "kms:GenerateRandom",
    "kms:GetKeyLastUsage",
    "kms:GetKeyPolicy",
    "kms:GetKeyRotationStatus",
    "kms:GetKeyTombstone",
    "kms:GetParametersForImport",
    "kms:GetPublicKey",
    "kms:GetStoredKey",
    "kms:ImportKeyMaterial",
    "kms:ListAliases",
    "kms:ListGrants",
    "kms:ListKeyPolicies",
    "kms:ListKeyRotations",
    "kms:ListKeys",
    "kms:ListResourceTags",
    "kms:ListRetirableGrants",
    "kms:ListStoredKeys",
    "kms:PutKeyPolicy",
    "kms:ReEncryptFrom",
    "kms:ReEncryptTo",
    "kms:ReplicateKey",
    "kms:RetireGrant",
    "kms:RevokeGrant",
    "kms:RotateKeyOnDemand",
    "kms:ScheduleKeyDeletion",
    "kms:Sign",
    "kms:SynchronizeMultiRegionKey",
    "kms:TagResource",
    "kms:UntagResource",
    "kms:UpdateAlias",
    "kms:UpdateCustomKeyStore",
    "kms:UpdateKeyDescription",
    "kms:UpdatePrimaryRegion",
    "kms:UpdateStoredKey",
    "kms:Verify",
    "kms:VerifyMac",
];

/// The actions on the cluster and on principals. Only identity policies can name these actions.
pub const CONCLAVE_ACTIONS: &[&str] = &[
    "conclave:AddNodes",
    "conclave:RemoveNode",
    "conclave:SealNode",
    "conclave:ChangeSeal",
    "conclave:DrainNode",
    "conclave:UndrainNode",
    "conclave:RotateRoot",
    "conclave:ExcludeNode",
    "conclave:DealOperatorShares",
    "conclave:RotateDomainKey",
    "conclave:CreateBackup",
    "conclave:ProveShare",
    "conclave:RunDrill",
    "conclave:ArchiveAudit",
    "conclave:RaiseFeatureLevel",
    "conclave:CreatePrincipal",
    "conclave:SetPrincipalRoles",
    "conclave:SetPrincipalTags",
    "conclave:SetPrincipalMark",
    "conclave:SuspendPrincipal",
    "conclave:ResumePrincipal",
    "conclave:DeletePrincipal",
    "conclave:ListPrincipals",
    "conclave:GetCallerIdentity",
    "conclave:CreateAccessKey",
    "conclave:DeleteAccessKey",
    "conclave:ListAudit",
    "conclave:ExportAudit",
    "conclave:CreateRole",
    "conclave:UpdateRole",
    "conclave:DeleteRole",
    "conclave:ListRoles",
    "conclave:GetAccessSettings",
    "conclave:PutAccessSettings",
    "conclave:ListApprovals",
    "conclave:Approve",
    "conclave:DeleteApproval",
    "conclave:EnrollMfa",
    "conclave:VerifyMfa",
    "conclave:ResetMfa",
    "conclave:RequestRole",
    "conclave:EndRole",
    "conclave:CreateAccount",
    "conclave:ListAccounts",
    "conclave:UpdateAccount",
    "conclave:AddAccountOperator",
    "conclave:SuspendAccount",
    "conclave:ResumeAccount",
    "conclave:RemoveAccount",
    "conclave:PutIssuer",
    "conclave:RemoveIssuer",
    "conclave:UnfollowIssuer",
    "conclave:EndIssuerSessions",
    "conclave:ListIssuers",
    "conclave:AddTrust",
    "conclave:RequestTrustPlan",
    "conclave:RemoveTrust",
    "conclave:GetResidencyRules",
    "conclave:PutResidencyRules",
    "conclave:ListResidencyViolations",
    "conclave:SetBackupJournal",
    "conclave:AddLink",
    "conclave:SuspendLink",
    "conclave:RemoveLink",
    "conclave:ListLinks",
    "conclave:RegisterService",
    "conclave:RemoveService",
    "conclave:ListServices",
    "conclave:ListCertificates",
    "conclave:RevokeCertificate",
    "conclave:RenewCertificate",
    "conclave:CreateEnrolmentToken",
    "conclave:PrepareCertificate",
    "conclave:IssueCertificate",
    "conclave:CreateIssuingCa",
    "conclave:EnableIssuingCa",
    "conclave:RetireIssuingCa",
    "conclave:GetIssuingCa",
];

/// The actions that take an encryption context.
pub(crate) const CONTEXT_ACTIONS: &[&str] = &[
    "kms:Decrypt",
    "kms:Encrypt",
    "kms:GenerateDataKey",
    "kms:GenerateDataKeyPair",
    "kms:GenerateDataKeyPairWithoutPlaintext",
    "kms:GenerateDataKeyWithoutPlaintext",
    "kms:ReEncryptFrom",
    "kms:ReEncryptTo",
];

/// The other actions that use a key's material.
pub(crate) const OTHER_USE_ACTIONS: &[&str] = &[
    "kms:CreateStoredKey",
    "kms:Decapsulate",
    "kms:DeriveSharedSecret",
    "kms:Encapsulate",
    "kms:GenerateMac",
    "kms:GetStoredKey",
    "kms:Sign",
    "kms:Verify",
    "kms:VerifyMac",
];

/// The other actions that accept an alias in place of a key id.
pub(crate) const OTHER_ALIAS_ACTIONS: &[&str] = &[
    "kms:Decapsulate",
    "kms:DeriveSharedSecret",
    "kms:DescribeKey",
    "kms:Encapsulate",
    "kms:GenerateMac",
    "kms:GetPublicKey",
    "kms:Sign",
    "kms:Verify",
    "kms:VerifyMac",
    "kms:CreateStoredKey",
    "kms:GetStoredKey",
    "kms:ListStoredKeys",
    "kms:UpdateStoredKey",
    "kms:DestroyStoredKey",
];

const ACTIONS_WITHOUT_KEY: &[&str] = &[
    "kms:ConnectCustomKeyStore",
    "kms:CreateCustomKeyStore",
    "kms:CreateKey",
    "kms:DeleteCustomKeyStore",
    "kms:DescribeCustomKeyStores",
    "kms:DisconnectCustomKeyStore",
    "kms:GenerateRandom",
    "kms:ListAliases",
    "kms:ListKeys",
    "kms:ListRetirableGrants",
    "kms:UpdateCustomKeyStore",
];

/// Whether the action concerns an existing key.
pub(crate) fn is_action_on_key(action: &str) -> bool {
    action.starts_with("kms:") && !ACTIONS_WITHOUT_KEY.contains(&action)
}

/// Whether an action that a request has checked on `*` can also be checked on an ARN. For example,
/// the tags of a new key need `kms:TagResource` on `*`.
pub(crate) fn has_resources(action: &str) -> bool {
    is_action_on_key(action) || action == "conclave:DeleteAccessKey"
}

/// Whether the action can give somebody a use of a key that the policies deny before the call.
/// A test in `conclave-analysis` ties the list to the table of operations.
pub fn can_lead_to_use(action: &str) -> bool {
    matches!(
        action,
        "kms:CreateAlias"
            | "kms:CreateGrant"
            | "kms:DeleteAlias"
            | "kms:ImportKeyMaterial"
            | "kms:PutKeyPolicy"
            | "kms:ReEncryptFrom"
            | "kms:ReplicateKey"
            | "kms:TagResource"
            | "kms:UntagResource"
            | "kms:UpdateAlias"
            | "kms:UpdatePrimaryRegion"
            | "conclave:AddTrust"
            | "conclave:CreateEnrolmentToken"
            | "conclave:CreatePrincipal"
            | "conclave:DeleteRole"
            | "conclave:EndRole"
            | "conclave:PutAccessSettings"
            | "conclave:RequestRole"
            | "conclave:SetPrincipalRoles"
            | "conclave:SetPrincipalTags"
            | "conclave:UpdateRole"
    )
}
