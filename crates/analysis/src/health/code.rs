//! The codes of the problems that the checks find. A node's findings have their own codes, in
//! `FindingKind`. Each code needs a remedy in `docs/guides/troubleshooting.md`.

macro_rules! codes {
    ($($variant:ident = $name:literal,)*) => {
        /// A kind of problem.
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub enum Code {
            $(#[doc = concat!("`", $name, "`")] $variant,)*
        }

        impl Code {
            /// All codes of this version.
            pub const ALL: &[Self] = &[$(Self::$variant),*];

            /// The stable name for scripts, which is also the anchor of the remedy.
            pub fn as_str(self) -> &'static str {
                match self {
                    $(Self::$variant => $name,)*
                }
            }
        }
    };
}

codes! {
    NoQuorum = "no-quorum",
    NotInitialized = "not-initialized",
    ReportUnproven = "report-unproven",
    DomainIdOld = "domain-id-old",
    NodeDown = "node-down",
    NodeUnproven = "node-unproven",
    NodeSealed = "node-sealed",
    NodeCutOff = "node-cut-off",
    NodeLagging = "node-lagging",
    StandbyLagging = "standby-lagging",
    NodeNotice = "node-notice",
    NodeDrained = "node-drained",
    NodeNotVoter = "node-not-voter",
    GoalNotMet = "goal-not-met",
    ZoneLossStopsDomain = "zone-loss-stops-domain",
    ReplicasDiffer = "replicas-differ",
    MixedVersions = "mixed-versions",
    MixedDevBuilds = "mixed-dev-builds",
    CertificateExpiry = "certificate-expiry",
    CaExpiry = "ca-expiry",
    ClientCertificateExpiry = "client-certificate-expiry",
    DiskNearlyFull = "disk-nearly-full",
    ClockWrong = "clock-wrong",
    DealingPending = "dealing-pending",
    RestartNeedsNodes = "restart-needs-nodes",
    RecoveryKeyNotHybrid = "recovery-key-not-hybrid",
    ShareNotProved = "share-not-proved",
    ShareFileDamaged = "share-file-damaged",
    HsmFailed = "hsm-failed",
    HsmUnchecked = "hsm-unchecked",
    KeyFileFailed = "key-file-failed",
    KmsFailed = "kms-failed",
    KmsKeyShared = "kms-key-shared",
    KmsCredentialsShared = "kms-credentials-shared",
    KmsCredentialsOnDataDisk = "kms-credentials-on-data-disk",
    KmsSealCircle = "kms-seal-circle",
    KmsCertificateExpiry = "kms-certificate-expiry",
    KeyStoreDisconnected = "key-store-disconnected",
    KeyStoreSingleLoss = "key-store-single-loss",
    BackupMissing = "backup-missing",
    BackupOld = "backup-old",
    BackupLacksKey = "backup-lacks-key",
    BackupOnDataDisk = "backup-on-data-disk",
    JournalOff = "journal-off",
    JournalBehind = "journal-behind",
    NoWayToReopen = "no-way-to-reopen",
    TooFewOperators = "too-few-operators",
    SingleLoss = "single-loss",
    OtherCluster = "other-cluster",
    HistoryUnchecked = "history-unchecked",
    HistoryLost = "history-lost",
    PolicyIneffective = "policy-ineffective",
    EnrolmentRuleMissing = "enrolment-rule-missing",
    AccountSuspended = "account-suspended",
    PrincipalSuspended = "principal-suspended",
    QuotaNearlyUsed = "quota-nearly-used",
    SecondPersonMissing = "second-person-missing",
    AccessKeyExpiry = "access-key-expiry",
    AccessKeyWithoutExpiry = "access-key-without-expiry",
    ConfiguredCertificateExpiry = "configured-certificate-expiry",
    LinkCertificateExpiry = "link-certificate-expiry",
    ShareProofExpiry = "share-proof-expiry",
    AccountPeopleExpiry = "account-people-expiry",
    AccountLockedOut = "account-locked-out",
    IssuerCaExpiry = "issuer-ca-expiry",
    KeyMaterialExpiry = "key-material-expiry",
}
