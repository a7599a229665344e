//! The features that an older node cannot ignore, each with its feature level.
//!
//! A *feature level* is the oldest version that may take part in a domain. A release adds one
//! level. That level gains features until the release, and none afterwards.

use std::fmt;

macro_rules! define_features {
    ($($(#[$doc:meta])* $feature:ident: $level:literal, $name:literal;)*) => {
        /// Something that a domain may use only from a feature level on.
        #[derive(Debug, Clone, Copy, PartialEq, Eq)]
        #[non_exhaustive]
        pub enum Feature {
            $($(#[$doc])* $feature,)*
        }

        impl Feature {
            /// Every feature, in the order of the levels.
            pub const ALL: &[Self] = &[$(Self::$feature,)*];

            /// The lowest level that has the feature.
            pub const fn level(self) -> u32 {
                match self {
                    $(Self::$feature => $level,)*
                }
            }

            /// The feature as the subject of a sentence.
            pub const fn name(self) -> &'static str {
                match self {
                    $(Self::$feature => $name,)*
                }
            }
        }
    };
}

define_features! {
    /// A Deny also applies where it would apply in AWS.
    AwsDenies: 2, "AWS's meaning of a Deny";
    /// The ARN of a grant's role may have a path.
    RolePaths: 2, "a grant for a role with a path";
    /// Allowed regions, survival goals and standbys.
    Regions: 3, "a list of allowed regions";
    /// After a recovery, only operators get through until they release the clients.
    ClientHolds: 3, "a client hold";
    /// Rules that pin keys to regions.
    ResidencyRules: 3, "a residency rule";
    /// Linked domains, and the replicas of multi-region keys.
    Links: 4, "a link or a replica";
    /// Revocation, the inventory and the issuing CA.
    Certificates: 5, "the management of certificates";
    /// A key in another KMS protects a node's share.
    KmsSeal: 5, "the seal kms";
    /// Temporary credentials in exchange for an OIDC token.
    WorkloadIdentity: 6, "workload identity";
    /// Keys that are reserved for a service.
    ManagedKeys: 6, "a managed key";
    /// Keys from Vault's transit engine.
    TransitImport: 6, "the import of a transit key";
    /// The access keys and the condition keys of XKS.
    Xks: 6, "an external key store";
    /// A shorter encoding of audit entries.
    PackedEntries: 7, "a packed audit entry";
    /// A node may lack the older audit history. An older version would refuse its own disk after a
    /// downgrade, and would remove a member without counting the complete copies.
    PartialHistory: 7, "a partial audit history";
    /// The operators choose whether an enrolment token needs a second person.
    EnrolmentRule: 8, "a rule for enrolment";
    /// The older versions of a transit key obey the key that has its name.
    TransitVersions: 8, "the binding of transit versions to their name";
    /// An enrolment token for an existing name, whose use revokes the name's other certificates.
    ReplacementTokens: 9, "a token for an existing name";
    /// A trust names a claim by a JSON Pointer. An older node would take the pointer for a name.
    NestedClaims: 10, "a trust for a nested claim";
    /// The leader fetches an issuer's keys; one operator stops that, or ends the issuer's sessions.
    FollowedIssuers: 10, "following an issuer or ending its sessions";
    /// New operator shares bring a recovery key of X-Wing, which an older node cannot parse.
    HybridRecoveryKey: 11, "a hybrid recovery key";
    /// Markers of unsaved keys, and versions that wait for the journal or come from it.
    KeyJournal: 11, "the key journal";
    /// Accounts besides the first. An older node would take their records for the first account's.
    Accounts: 12, "a further account";
    /// An older node would destroy a parent without its stored keys, and would not journal them.
    StoredKeys: 13, "a stored key";
    /// After a downgrade, an older version could not authenticate the node's own Raft log.
    Blake3Log: 14, "BLAKE3 for the Raft log";
    /// Only a new domain key brings a key for audit entries. An older node would add one for each
    /// audit segment, also for all past ones.
    LastingEntryKeys: 15, "an entry key that outlasts its segment";
    /// An older node would accept an access key after its expiry.
    ExpiringAccessKeys: 16, "a lifetime for access keys";
    /// An older node would serve a suspended account. A key's last use also tells if it was a seal's.
    Suspensions: 17, "the suspension of an account";
    /// The entry of a refusal names the owner of a foreign key. An older node would show that to the caller.
    TrueKeyAccounts: 18, "the true account of a refused key";
    /// Only marked principals approve. An older node would count any administrator, and ignore the key
    /// to which a token is bound.
    MarkedPeople: 19, "the mark of a person";
    /// An issuer's terms let accounts approve trusts. An older node would keep them for the next issuer of the name.
    TrustTerms: 20, "a rule for the trusts of an issuer";
    /// Tokens for machines, first operators and successors. An older node would take them for ordinary tokens.
    TokenKinds: 21, "a token for several machines, a first operator or a successor";
    /// One approval covers several steps. An older node would forget which of them are used up.
    TrustPlans: 22, "a plan with trusts";
    /// The key journal saves every change. An older leader would confirm objects that have only keys.
    ContinuousBackup: 23, "continuous backup";
    /// The audit log archives itself. An older node could not check the files, and as the leader would let the disks fill.
    AuditArchive: 24, "the audit archive";
    /// External ids, reactivation and versioned listings. An older node would not find a stored key by its external id,
    /// and would change one without a new version of the listing.
    MovedStoredKeys: 25, "an external id or a reactivation of a stored key";
    /// A pending rekey links its root key with the complete one. An older node would keep the wraps
    /// after the rekey has completed.
    RootKeyWraps: 26, "the wraps of a pending root key";
    /// An import revives destroyed keys. An older node would leave them destroyed, and report a success.
    RevivedKeys: 26, "the revival of a key";
    /// A forgotten archive keeps its cursor. An older leader would wait for that target, and remove no entry.
    ForgottenArchive: 26, "the links of a forgotten archive";
    /// A removal ends earlier approvals. An older node would stop at the record that counts removals.
    Removals: 26, "the count of removals";
    /// A principal remembers that machines share it. An older node would make it an operator.
    MachineServices: 26, "the record that machines share a principal";
    /// A key in a file protects a node's share. An older node could not read the record of the rekey.
    FileSeal: 26, "the seal file";
    /// The record of a backup names the data disk that holds it. An older node would drop that name.
    BackupDisks: 26, "the disk of a backup";
    /// k operators approve a certificate. An older node would give rights to one that must have none.
    ApprovedCertificates: 26, "a certificate that share holders approve";
    /// A removal revokes the node's certificates. An older node would leave them valid.
    RevokedNodes: 26, "the revocation of a removed node's certificates";
    /// A token gives a marked person a new key. An older node would suspend it for good.
    ReplacedPeople: 26, "a token for the new key of a person";
    /// Members sweep their files, and a tombstone notes its erasure. An older node would stop at the record of the sweeps.
    Erasure: 26, "the proof of an erasure";
    /// A tag exempts keys from the deletion protection. An older node would let anybody add that tag.
    ProtectionExceptions: 26, "an exception to the deletion protection";
    /// A policy names the version of a ciphertext's key. An older node would ignore such a Deny,
    /// and lacks the words for versions in a packed audit entry.
    KeyVersionConditions: 26, "the condition key conclave:KeyVersion";
    /// A key needs an HSM or another KMS. An older node would use its material alone.
    KeyStores: 26, "a key store";
    /// A statement limits uses, or raises an alert. An older node could not parse the policy.
    UseLimits: 26, "a limit or an alert in a policy";
    /// A principal is suspended. An older node would serve it.
    SuspendedPrincipals: 26, "the suspension of a principal";
}

impl Feature {
    /// The highest level that this version supports.
    pub const LEVEL_MAX: u32 = Self::ALL[Self::ALL.len() - 1].level();

    /// Whether a domain at `level` has the feature.
    pub const fn is_in(self, level: u32) -> bool {
        level >= self.level()
    }

    /// Refuses the feature in a domain at `level`, unless the domain has it.
    pub fn require(self, level: u32) -> Result<(), TooEarly> {
        if self.is_in(level) { Ok(()) } else { Err(self.too_early(self.name())) }
    }

    /// The refusal of `subject`, which is a part of the feature.
    pub fn too_early(self, subject: impl Into<String>) -> TooEarly {
        TooEarly { subject: subject.into(), level: self.level() }
    }
}

/// The domain's feature level is too low.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TooEarly {
    subject: String,
    level: u32,
}

impl fmt::Display for TooEarly {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { subject, level } = self;
        write!(
            f,
            "{subject} needs feature level {level}; upgrade all nodes, and run `conclave upgrade finalize`"
        )
    }
}

impl std::error::Error for TooEarly {}
