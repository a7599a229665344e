//! Every action in the log with its class, and the spellings of an action in a search.
//!
//! Answers over the log select entries by class, so a new action reaches all of them with its row.
//! The table of operations in `conclave-kms` names these rows, and does not compile without one.

use conclave_proto::audit::Entry;

/// What a successful action means for the keys.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Class {
    /// Returns metadata, a public key or random bytes.
    Reads,
    /// Computes with the material of a key, and opens no protected data.
    UsesKey,
    /// Computes with the material of a key, and opens protected data.
    Decrypts,
    /// Continues an existing right: a login, a second factor or a renewal.
    Authenticates,
    /// Changes who can use a key. Policies can depend on tags and aliases, so these count.
    ChangesRights,
    /// Changes the state, the material or the settings of one key or key store, within the domain.
    ChangesKey,
    /// Can take the material of one key into the domain or out of it.
    MovesKey,
    /// Can copy all keys out of the domain, or open such a copy. Changes nothing in the domain.
    CopiesKeys,
    /// Changes the machines, shares, regions or domains that can hold keys.
    ChangesCustody,
    /// Continues the domain from a disk or a backup, with the keys and the rights of that time.
    ReplacesState,
    /// Changes the cluster, but no key, right or custody.
    Operates,
    /// Upkeep and notices, which nobody has to repeat after a restore.
    Routine,
    /// An action of a newer version. Answers treat it as a change.
    Unknown,
}

impl Class {
    /// The class of the action with this name.
    pub fn of(action: &str) -> Self {
        AuditAction::from_name(action).map_or(Self::Unknown, AuditAction::class)
    }

    /// Whether the action computes with the material of a key.
    pub fn is_key_use(self) -> bool {
        matches!(self, Self::UsesKey | Self::Decrypts)
    }
}

macro_rules! define_actions {
    ($($name:ident: $class:ident;)*) => {
        /// The action of an audit entry: an operation, a procedure, or an event of a node.
        #[derive(Debug, Clone, Copy, PartialEq, Eq)]
        #[expect(missing_docs, reason = "the names are those in the log")]
        pub enum AuditAction {
            $($name,)*
        }

        impl AuditAction {
            /// Every action that this version knows.
            pub const ALL: &[Self] = &[$(Self::$name,)*];

            /// The action of `entry`, or `None` for an action of a newer version.
            pub fn of(entry: &Entry) -> Option<Self> {
                Self::from_name(&entry.action)
            }

            /// The inverse of [`Self::name`].
            pub fn from_name(name: &str) -> Option<Self> {
                match name {
                    $(stringify!($name) => Some(Self::$name),)*
                    _ => None,
                }
            }

            /// The name in entries.
            pub const fn name(self) -> &'static str {
                match self {
                    $(Self::$name => stringify!($name),)*
                }
            }

            /// The meaning of a success.
            pub const fn class(self) -> Class {
                match self {
                    $(Self::$name => Class::$class,)*
                }
            }
        }
    };
}

// Logs are permanent, so a row is never renamed or removed.
define_actions! {
    // The procedures and the operations, in the order of their table.
    AddNodes: ChangesCustody;
    RemoveNode: ChangesCustody;
    SealNode: Operates;
    ChangeSeal: ChangesCustody;
    DrainNode: Operates;
    UndrainNode: Operates;
    RotateRoot: ChangesCustody;
    ExcludeNode: ChangesCustody;
    DealOperatorShares: ChangesCustody;
    CreateBackup: CopiesKeys;
    ProveShare: Routine;
    RunDrill: CopiesKeys;
    ArchiveAudit: Operates;
    RaiseFeatureLevel: Operates;
    RotateDomainKey: Operates;
    CreatePrincipal: ChangesRights;
    SetPrincipalRoles: ChangesRights;
    DeletePrincipal: ChangesRights;
    ListPrincipals: Reads;
    GetCallerIdentity: Reads;
    CreateAccessKey: ChangesRights;
    DeleteAccessKey: ChangesRights;
    SetPrincipalTags: ChangesRights;
    SetPrincipalMark: ChangesRights;
    SuspendPrincipal: ChangesRights;
    ResumePrincipal: ChangesRights;
    CreateRole: ChangesRights;
    UpdateRole: ChangesRights;
    DeleteRole: ChangesRights;
    ListRoles: Reads;
    GetAccessSettings: Reads;
    PutAccessSettings: ChangesRights;
    ListApprovals: Reads;
    Approve: ChangesRights;
    DeleteApproval: ChangesRights;
    RequestRole: ChangesRights;
    EndRole: ChangesRights;
    EnrollMfa: ChangesRights;
    VerifyMfa: Authenticates;
    ResetMfa: ChangesRights;
    CreateAccount: ChangesRights;
    ListAccounts: Reads;
    UpdateAccount: Operates;
    AddAccountOperator: ChangesRights;
    SuspendAccount: ChangesRights;
    ResumeAccount: ChangesRights;
    RemoveAccount: ChangesRights;
    PutIssuer: ChangesRights;
    RemoveIssuer: ChangesRights;
    UnfollowIssuer: ChangesRights;
    EndIssuerSessions: ChangesRights;
    UpdateIssuerKeys: ChangesRights;
    ConfirmIssuerKeys: Routine;
    ListIssuers: Reads;
    AddTrust: ChangesRights;
    RequestTrustPlan: ChangesRights;
    RemoveTrust: ChangesRights;
    AssumeRoleWithWebIdentity: Authenticates;
    GetResidencyRules: Reads;
    PutResidencyRules: ChangesCustody;
    ListResidencyViolations: Reads;
    SetBackupJournal: Operates;
    SaveKeys: CopiesKeys;
    ReleaseKeys: Operates;
    RestoreKey: MovesKey;
    RestoreStoredKey: ChangesKey;
    AddLink: ChangesCustody;
    SuspendLink: ChangesCustody;
    RemoveLink: ChangesCustody;
    ListLinks: Reads;
    UpdateLink: ChangesCustody;
    ListCertificates: Reads;
    RevokeCertificate: ChangesRights;
    RenewCertificate: Authenticates;
    CreateEnrolmentToken: ChangesRights;
    EnrolClient: ChangesRights;
    PrepareCertificate: Reads;
    IssueCertificate: ChangesRights;
    CreateIssuingCa: ChangesRights;
    EnableIssuingCa: ChangesRights;
    RetireIssuingCa: ChangesRights;
    GetIssuingCa: Reads;
    RecordCertificateUses: Routine;
    PruneCertificates: Routine;
    ListAudit: Reads;
    ExportAudit: Reads;
    CreateKey: ChangesKey;
    DescribeKey: Reads;
    ListKeys: Reads;
    SearchKeys: Reads;
    EnableKey: ChangesKey;
    DisableKey: ChangesKey;
    ScheduleKeyDeletion: ChangesKey;
    CancelKeyDeletion: ChangesKey;
    RotateKeyOnDemand: ChangesKey;
    GetPublicKey: Reads;
    GetKeyLastUsage: Reads;
    GetParametersForImport: Reads;
    ImportKeyMaterial: MovesKey;
    ImportTransitKey: MovesKey;
    DeleteImportedKeyMaterial: ChangesKey;
    EnableKeyRotation: ChangesKey;
    DisableKeyRotation: ChangesKey;
    GetKeyRotationStatus: Reads;
    ListKeyRotations: Reads;
    RotateKey: ChangesKey;
    DeleteExpiredKeyMaterial: ChangesKey;
    DestroyKey: ChangesKey;
    EraseKey: Routine;
    DeleteGrantsOfDestroyedKey: ChangesRights;
    GetKeyTombstone: Reads;
    RegisterService: ChangesRights;
    RemoveService: ChangesRights;
    ListServices: Reads;
    GetKeyPolicy: Reads;
    PutKeyPolicy: ChangesRights;
    ListKeyPolicies: Reads;
    CreateGrant: ChangesRights;
    ListGrants: Reads;
    ListRetirableGrants: Reads;
    RetireGrant: ChangesRights;
    RevokeGrant: ChangesRights;
    Encrypt: UsesKey;
    Decrypt: Decrypts;
    ReEncrypt: Decrypts;
    GenerateDataKey: UsesKey;
    GenerateDataKeyWithoutPlaintext: UsesKey;
    GenerateDataKeyPair: UsesKey;
    GenerateDataKeyPairWithoutPlaintext: UsesKey;
    GenerateRandom: Reads;
    Sign: UsesKey;
    Verify: UsesKey;
    GenerateMac: UsesKey;
    VerifyMac: UsesKey;
    DeriveSharedSecret: Decrypts;
    Encapsulate: UsesKey;
    Decapsulate: Decrypts;
    CreateStoredKey: ChangesKey;
    GetStoredKey: Decrypts;
    ListStoredKeys: Reads;
    UpdateStoredKey: ChangesKey;
    DestroyStoredKey: ChangesKey;
    DeleteStoredKey: ChangesKey;
    DeleteStoredKeysOfDestroyedKey: ChangesKey;
    CreateAlias: ChangesRights;
    UpdateAlias: ChangesRights;
    DeleteAlias: ChangesRights;
    ListAliases: Reads;
    TagResource: ChangesRights;
    UntagResource: ChangesRights;
    ListResourceTags: Reads;
    UpdateKeyDescription: ChangesKey;
    ReplicateKey: MovesKey;
    UpdatePrimaryRegion: ChangesKey;
    SynchronizeMultiRegionKey: MovesKey;
    CreateCustomKeyStore: ChangesKey;
    DescribeCustomKeyStores: Reads;
    ConnectCustomKeyStore: ChangesKey;
    DisconnectCustomKeyStore: ChangesKey;
    UpdateCustomKeyStore: ChangesKey;
    DeleteCustomKeyStore: ChangesKey;

    // Events of nodes, and procedures that another action authorizes.
    AbandonShareEpoch: Routine;
    AcknowledgeShare: Routine;
    AddAuditKey: Routine;
    AdmitClients: ChangesRights;
    CheckShare: Routine;
    CompleteShareEpoch: Routine;
    Init: ChangesCustody;
    Open: Routine;
    ReEncryptRecords: Routine;
    Recover: ReplacesState;
    RecoverDomain: ReplacesState;
    RejectCertificate: Routine;
    RejectChange: Routine;
    RejectSignature: Routine;
    ReleaseShare: Routine;
    ReplaceAuditKey: ChangesCustody;
    ResumeStandby: ChangesCustody;
    RetireDomainKey: Routine;
    SetNodeLocation: ChangesCustody;
    SetPlacement: ChangesCustody;
    ShipAudit: Routine;
    SweepFiles: Routine;
    Throttle: Routine;
    Unseal: Routine;

    // The migration from format 1.
    MigrateAlias: ChangesRights;
    MigrateDomain: ReplacesState;
    MigrateGrant: ChangesRights;
    MigrateKey: MovesKey;
    MigrateKeyPolicy: ChangesRights;
    MigratePrincipal: ChangesRights;
    MigrateScheduledAction: ChangesKey;
    MigrateTombstone: ChangesKey;
}

/// The prefixes in policies, and in the header `X-Amz-Target`.
const PREFIXES: [&str; 3] = ["kms:", "conclave:", "trentservice."];

/// An action as a person writes it: `ReEncrypt`, `kms:ReEncryptFrom` or `re-encrypt`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ActionName(String);

impl ActionName {
    /// Returns `None` for a text that no entry can have as its action, such as a pattern or a list.
    pub fn parse(text: &str) -> Option<Self> {
        let lower = text.trim().to_ascii_lowercase();
        let name = PREFIXES.iter().find_map(|prefix| lower.strip_prefix(prefix)).unwrap_or(&lower);
        match name.replace(['-', '_'], "").as_str() {
            "" => None,
            // A policy names the two halves of the operation.
            "reencryptfrom" | "reencryptto" => Some(Self("reencrypt".to_owned())),
            name => {
                name.bytes().all(|it| it.is_ascii_alphanumeric()).then(|| Self(name.to_owned()))
            }
        }
    }

    /// The name in lower case.
    pub fn as_str(&self) -> &str {
        &self.0
    }

    /// Whether `action`, the action of an entry, is this action.
    pub fn matches(&self, action: &str) -> bool {
        self.0.eq_ignore_ascii_case(action)
    }
}
