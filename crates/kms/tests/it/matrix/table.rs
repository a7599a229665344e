//! The expected replies. KEY and ALIAS stand for the ARNs of the key and the alias.

pub(crate) const OK: &str = "ok";
const DIS: &str = "DisabledException: KEY is disabled.";
const DEL: &str = "KMSInvalidStateException: KEY is pending deletion.";
const IMP: &str = "KMSInvalidStateException: KEY is pending import.";
const NOT_DEL: &str = "KMSInvalidStateException: KEY is not pending deletion.";
const NO_NEXT: &str =
    "KMSInvalidStateException: No available key material pending rotation for the key: KEY.";
const NONE: &str = "NotFoundException: Key 'KEY' does not exist";
const NO_NAME: &str = "NotFoundException: Alias ALIAS is not found.";
const NO_TOMB: &str =
    "NotFoundException: Key 'KEY' has no tombstone: the key still exists or never existed";
const NO_BLOB: &str = "InvalidCiphertextException: ";
const GONE: &str = "NotFoundException: Key 'KEY' does not exist, because it was destroyed";
const GONE_BLOB: &str =
    "InvalidCiphertextException: Key 'KEY' does not exist, because it was destroyed";
const AWS: &str =
    "UnsupportedOperationException: KEY origin is AWS_KMS which is not valid for this operation.";
const EXT: &str =
    "UnsupportedOperationException: KEY origin is EXTERNAL which is not valid for this operation.";
const NOT_NEW: &str = "UnsupportedOperationException: a transit key can move only into a new \
    symmetric key with the origin EXTERNAL that is not multi-region";
const ONE: &str = "UnsupportedOperationException: KEY is not a multi-region primary key.";

/// Columns for origin AWS_KMS: Enabled, Disabled, PendingDeletion, destroyed, never created.
/// Columns for origin EXTERNAL: Enabled, Disabled, PendingDeletion, PendingImport, destroyed.
#[rustfmt::skip]
pub(crate) const TABLE: &[(&str, [&str; 5], [&str; 5])] = &[
    ("DescribeKey", [OK, OK, OK, NONE, NONE], [OK, OK, OK, OK, NONE]),
    ("GetKeyLastUsage", [OK, OK, OK, NONE, NONE], [OK, OK, OK, OK, NONE]),
    ("GetKeyTombstone", [NO_TOMB, NO_TOMB, NO_TOMB, OK, NO_TOMB], [NO_TOMB, NO_TOMB, NO_TOMB, NO_TOMB, OK]),
    ("GetPublicKey", [OK, DIS, DEL, NONE, NONE], [OK, DIS, DEL, IMP, NONE]),

    ("EnableKey", [OK, OK, DEL, NONE, NONE], [OK, OK, DEL, IMP, NONE]),
    ("DisableKey", [OK, OK, DEL, NONE, NONE], [OK, OK, DEL, IMP, NONE]),
    ("ScheduleKeyDeletion", [OK, OK, DEL, NONE, NONE], [OK, OK, DEL, OK, NONE]),
    ("CancelKeyDeletion", [NOT_DEL, NOT_DEL, OK, NONE, NONE], [NOT_DEL, NOT_DEL, OK, NOT_DEL, NONE]),

    ("EnableKeyRotation", [OK, DIS, DEL, NONE, NONE], [EXT, EXT, EXT, EXT, NONE]),
    ("DisableKeyRotation", [OK, DIS, DEL, NONE, NONE], [EXT, EXT, EXT, EXT, NONE]),
    // AWS's table refuses a key pending deletion, but the operation's page says that the status is
    // false. Conclave responds, because clients poll the status. For imported material, AWS's table
    // predates on-demand rotation.
    ("GetKeyRotationStatus", [OK, OK, OK, NONE, NONE], [OK, OK, OK, OK, NONE]),
    ("ListKeyRotations", [OK, OK, OK, NONE, NONE], [OK, OK, OK, OK, NONE]),
    ("RotateKeyOnDemand", [OK, DIS, DEL, NONE, NONE], [NO_NEXT, DIS, DEL, IMP, NONE]),

    // AWS's page of the operation lists only Enabled and PendingImport, but AWS's table also allows
    // Disabled.
    ("GetParametersForImport", [AWS, AWS, DEL, NONE, NONE], [OK, OK, DEL, OK, NONE]),
    ("ImportKeyMaterial", [AWS, AWS, DEL, NONE, NONE], [OK, OK, DEL, OK, NONE]),
    // Each of these imported keys has a version already.
    ("ImportTransitKey", [AWS, AWS, DEL, NONE, NONE], [NOT_NEW, NOT_NEW, DEL, NOT_NEW, NONE]),
    ("DeleteImportedKeyMaterial", [AWS, AWS, AWS, NONE, NONE], [OK, OK, OK, OK, NONE]),

    // For a key pending deletion, AWS KMS raises DisabledException or KMSInvalidStateException.
    // Conclave always raises KMSInvalidStateException.
    ("Encrypt", [OK, DIS, DEL, NONE, NONE], [OK, DIS, DEL, IMP, NONE]),
    // The ciphertext of a missing key is invalid. Unlike AWS KMS, Conclave names a destruction.
    ("Decrypt", [OK, DIS, DEL, GONE_BLOB, NO_BLOB], [OK, DIS, DEL, IMP, GONE_BLOB]),
    ("Decrypt, named", [OK, DIS, DEL, GONE, NO_BLOB], [OK, DIS, DEL, IMP, GONE]),
    ("ReEncrypt, from", [OK, DIS, DEL, GONE_BLOB, NO_BLOB], [OK, DIS, DEL, IMP, GONE_BLOB]),
    ("ReEncrypt, to", [OK, DIS, DEL, NONE, NONE], [OK, DIS, DEL, IMP, NONE]),
    ("GenerateDataKey", [OK, DIS, DEL, NONE, NONE], [OK, DIS, DEL, IMP, NONE]),
    ("GenerateDataKeyWithoutPlaintext", [OK, DIS, DEL, NONE, NONE], [OK, DIS, DEL, IMP, NONE]),
    ("GenerateDataKeyPair", [OK, DIS, DEL, NONE, NONE], [OK, DIS, DEL, IMP, NONE]),
    ("GenerateDataKeyPairWithoutPlaintext", [OK, DIS, DEL, NONE, NONE], [OK, DIS, DEL, IMP, NONE]),
    ("Sign", [OK, DIS, DEL, NONE, NONE], [OK, DIS, DEL, IMP, NONE]),
    ("Verify", [OK, DIS, DEL, NONE, NONE], [OK, DIS, DEL, IMP, NONE]),
    ("GenerateMac", [OK, DIS, DEL, NONE, NONE], [OK, DIS, DEL, IMP, NONE]),
    ("VerifyMac", [OK, DIS, DEL, NONE, NONE], [OK, DIS, DEL, IMP, NONE]),
    ("DeriveSharedSecret", [OK, DIS, DEL, NONE, NONE], [OK, DIS, DEL, IMP, NONE]),
    ("Encapsulate", [OK, DIS, DEL, NONE, NONE], [OK, DIS, DEL, IMP, NONE]),
    ("Decapsulate", [OK, DIS, DEL, NONE, NONE], [OK, DIS, DEL, IMP, NONE]),

    // AWS has no stored keys. Only their values depend on the state of the parent.
    ("CreateStoredKey", [OK, DIS, DEL, NONE, NONE], [OK, DIS, DEL, IMP, NONE]),
    ("GetStoredKey", [OK, DIS, DEL, NONE, NONE], [OK, DIS, DEL, IMP, NONE]),
    ("ListStoredKeys", [OK, OK, OK, NONE, NONE], [OK, OK, OK, OK, NONE]),
    ("UpdateStoredKey", [OK, OK, OK, NONE, NONE], [OK, OK, OK, OK, NONE]),
    ("DestroyStoredKey", [OK, OK, OK, NONE, NONE], [OK, OK, OK, OK, NONE]),

    ("GetKeyPolicy", [OK, OK, OK, NONE, NONE], [OK, OK, OK, OK, NONE]),
    // A policy that blocks CancelKeyDeletion must remain changeable.
    ("PutKeyPolicy", [OK, OK, OK, NONE, NONE], [OK, OK, OK, OK, NONE]),
    ("ListKeyPolicies", [OK, OK, OK, NONE, NONE], [OK, OK, OK, OK, NONE]),
    ("CreateGrant", [OK, DIS, DEL, NONE, NONE], [OK, DIS, DEL, IMP, NONE]),
    ("ListGrants", [OK, OK, OK, NONE, NONE], [OK, OK, OK, OK, NONE]),
    ("RetireGrant", [OK, OK, OK, NONE, NONE], [OK, OK, OK, OK, NONE]),
    ("RetireGrant, by token", [OK, OK, OK, NONE, NONE], [OK, OK, OK, OK, NONE]),
    ("RevokeGrant", [OK, OK, OK, NONE, NONE], [OK, OK, OK, OK, NONE]),

    ("CreateAlias", [OK, OK, DEL, NONE, NONE], [OK, OK, DEL, OK, NONE]),
    ("UpdateAlias, to", [OK, OK, DEL, NONE, NONE], [OK, OK, DEL, OK, NONE]),
    ("UpdateAlias, from", [OK, OK, OK, NO_NAME, NO_NAME], [OK, OK, OK, OK, NO_NAME]),
    ("DeleteAlias", [OK, OK, OK, NO_NAME, NO_NAME], [OK, OK, OK, OK, NO_NAME]),
    ("ListAliases", [OK, OK, OK, NONE, NONE], [OK, OK, OK, OK, NONE]),
    ("TagResource", [OK, OK, DEL, NONE, NONE], [OK, OK, DEL, OK, NONE]),
    ("UntagResource", [OK, OK, DEL, NONE, NONE], [OK, OK, DEL, OK, NONE]),
    ("ListResourceTags", [OK, OK, OK, NONE, NONE], [OK, OK, OK, OK, NONE]),
    ("UpdateKeyDescription", [OK, OK, DEL, NONE, NONE], [OK, OK, DEL, OK, NONE]),

    // The keys of this table are single-region keys. `replication/` has the states of copies.
    ("ReplicateKey", [ONE, DIS, DEL, NONE, NONE], [ONE, DIS, DEL, ONE, NONE]),
    ("UpdatePrimaryRegion", [ONE, DIS, DEL, NONE, NONE], [ONE, DIS, DEL, IMP, NONE]),
];

/// Operations that name no key.
pub(crate) const KEYLESS_OPERATIONS: &[&str] = &[
    "CreateKey",
    "ListKeys",
    "SearchKeys",
    "GenerateRandom",
    "ListRetirableGrants",
    "CreatePrincipal",
    "SetPrincipalRoles",
    "DeletePrincipal",
    "ListPrincipals",
    "GetCallerIdentity",
    "CreateAccessKey",
    "DeleteAccessKey",
    "SetPrincipalTags",
    "SetPrincipalMark",
    "SuspendPrincipal",
    "ResumePrincipal",
    "CreateRole",
    "UpdateRole",
    "DeleteRole",
    "ListRoles",
    "GetAccessSettings",
    "PutAccessSettings",
    "ListApprovals",
    "Approve",
    "DeleteApproval",
    "RequestRole",
    "EndRole",
    "PutIssuer",
    "RemoveIssuer",
    "UnfollowIssuer",
    "EndIssuerSessions",
    "ListIssuers",
    "AddTrust",
    "RequestTrustPlan",
    "RemoveTrust",
    "EnrollMfa",
    "VerifyMfa",
    "ResetMfa",
    "CreateAccount",
    "ListAccounts",
    "UpdateAccount",
    "AddAccountOperator",
    "SuspendAccount",
    "ResumeAccount",
    "RemoveAccount",
    "GetResidencyRules",
    "PutResidencyRules",
    "ListResidencyViolations",
    "RegisterService",
    "RemoveService",
    "ListServices",
    "SetBackupJournal",
    "AddLink",
    "SuspendLink",
    "RemoveLink",
    "ListLinks",
    "ListCertificates",
    "RevokeCertificate",
    "RenewCertificate",
    "CreateEnrolmentToken",
    "EnrolClient",
    "PrepareCertificate",
    "IssueCertificate",
    "CreateIssuingCa",
    "EnableIssuingCa",
    "RetireIssuingCa",
    "GetIssuingCa",
    "CreateCustomKeyStore",
    "DescribeCustomKeyStores",
    "ConnectCustomKeyStore",
    "DisconnectCustomKeyStore",
    "UpdateCustomKeyStore",
    "DeleteCustomKeyStore",
];
