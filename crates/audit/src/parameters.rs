//! The parameters of entries that one crate writes and another crate reads.

use conclave_proto::audit::{Entry, Pair};

/// The first alias of a new key.
pub const ALIAS: &str = "Alias";
/// The alias that an operation creates, moves or deletes.
pub const ALIAS_NAME: &str = "AliasName";
/// The ARN of the key that gets an alias.
pub const TARGET_KEY_ID: &str = "TargetKeyId";
/// The `host:port` of the load balancer that has passed the request on.
pub const PROXY_ADDRESS: &str = "ProxyAddress";
/// The statements that have raised an alert; see [`alerts`](crate::alerts).
pub const ALERT: &str = "Alert";
/// Why the caller claims to send the request. Nothing verifies it.
pub const CALLER_REASON: &str = "CallerReason";
/// The 12 digits of the caller's account. Absent for a caller of the first account.
pub const CALLER_ACCOUNT: &str = "CallerAccount";
/// The 12 digits of the further account in which a caller of the first account has acted, or
/// [`ALL_ACCOUNTS`].
pub const ACCOUNT: &str = "Account";
/// The value of [`ACCOUNT`] in a change that binds every account.
pub const ALL_ACCOUNTS: &str = "*";
/// The ARN of a ciphertext's or a grant token's key, if the caller must not learn its account.
pub const UNSHARED_KEY: &str = "UnsharedKey";
/// The version of a symmetric key that encrypts, or that a ciphertext names.
pub const KEY_VERSION: &str = "KeyVersion";
/// The [`KEY_VERSION`] of the old ciphertext in a ReEncrypt.
pub const SOURCE_KEY_VERSION: &str = "SourceKeyVersion";
/// The [`KEY_VERSION`] of the new ciphertext in a ReEncrypt.
pub const DESTINATION_KEY_VERSION: &str = "DestinationKeyVersion";
/// The name of a key store.
pub const KEY_STORE: &str = "KeyStore";
/// The label of an object in a key store.
pub const HSM_KEY: &str = "HsmKey";
/// The fingerprint of that object, in hex.
pub const HSM_FINGERPRINT: &str = "HsmFingerprint";
/// The domain that gets a replica.
pub const REPLICA_REGION: &str = "ReplicaRegion";
/// The number of versions of a key that leave for a linked domain.
pub const MATERIAL_SENT: &str = "MaterialSent";
/// The number of versions of a key that have arrived from a linked domain.
pub const MATERIAL_STORED: &str = "MaterialStored";
/// `true` if a linked domain or the key journal has brought a key that this domain did not have.
pub const CREATED: &str = "Created";
/// The number of versions of a key that have come from the key journal.
pub const VERSIONS_RESTORED: &str = "VersionsRestored";
/// The id of a stored key. The resource of the entry is its parent.
pub const STORED_KEY_ID: &str = "StoredKeyId";
/// The ids of several stored keys, joined by commas.
pub const STORED_KEY_IDS: &str = "StoredKeyIds";
/// The name of a stored key, before any change.
pub const STORED_KEY_NAME: &str = "StoredKeyName";
/// `true` in the removal of a stolen node.
pub const COMPROMISED: &str = "compromised";
/// `true` in the steps of a promotion that has lost no committed entry.
pub const LOSSLESS: &str = "lossless";
/// `partial` or `unknown`, after a failed procedure that may have changed something.
pub const EFFECT: &str = "effect";
/// The numbers of the operator shares that have approved an operation.
pub const OPERATORS: &str = "Operators";
/// The principal that has brought a destroyed key back.
pub const REVIVED_BY: &str = "RevivedBy";
/// The numbers of the operator shares that have approved a procedure.
pub const APPROVED_BY: &str = "approvedBy";
/// The certificates of a node that its removal, or the admission of its successor, has revoked.
pub const REVOKED_SERIALS: &str = "revokedSerials";
/// The numbers of the genuine operator shares in a request.
pub const SHARES: &str = "shares";
/// The numbers of the operator shares that have opened a disk or a backup offline.
pub const MADE_WITH_SHARES: &str = "madeWithShares";
/// The roles that a principal gets, joined by commas.
pub const ROLES: &str = "Roles";
/// The principal who has made the token of an enrolment.
pub const TOKEN_CREATOR: &str = "TokenCreator";
/// The other principals who have approved the token of an enrolment, joined by commas.
pub const TOKEN_APPROVERS: &str = "TokenApprovers";
/// `true` if an enrolment token replaces the credentials of an existing principal.
pub const REPLACES: &str = "Replaces";
/// The marked person whose credentials an enrolment token replaces.
pub const REPLACED_PERSON: &str = "ReplacedPerson";
/// `true` if share holders have approved a certificate for a name without a principal.
pub const NO_RIGHTS: &str = "NoRights";
/// The lifetime of an enrolment token.
pub const LIFETIME_SECONDS: &str = "LifetimeSeconds";
/// `true` if the terms of an issuing CA require a second person for each enrolment.
pub const TWO_PERSON_ENROLMENT: &str = "TwoPersonEnrolment";
/// The fingerprint of the key to which the enrolment token of a person is bound. For the first
/// operators of an account, their sorted fingerprints, joined by commas.
pub const PERSON_KEY: &str = "PersonKeySha256";
/// The number of machines that an enrolment token may enrol.
pub const MACHINES: &str = "Machines";
/// `true` if an enrolment token adds machines to an existing principal.
pub const EXTENDS: &str = "Extends";
/// `true` if the last person of an account has made the token, and the first account approves.
pub const SUCCESSOR: &str = "Successor";
/// In the approval request for a successor: the hash of the document on the account's other people.
pub const DEPARTURES_SHA256: &str = "DeparturesSha256";
/// Whether the principals of the entry get the mark of a person, or lose it.
pub const MARKED: &str = "Marked";
/// The URL from which the leader fetches the keys of a followed issuer.
pub const KEYS_URL: &str = "KeysUrl";
/// Who approves the trusts of an issuer.
pub const TRUST_RULE: &str = "TrustRule";
/// In an approval request: the hash of the document with the subjects that get a role's rights.
pub const TRUSTS_SHA256: &str = "TrustsSha256";
/// In the approval request for a plan: the hash of the document with its steps.
pub const PLAN_SHA256: &str = "PlanSha256";
/// The id of the approval request of a plan, in the entry with its signatures and in each step.
pub const PLAN: &str = "Plan";
/// The number of approvals that the policies have seen for a step of a plan.
pub const PLAN_APPROVALS: &str = "PlanApprovals";

/// The parameter with the [`Step`].
const STEP: &str = "step";

/// The value of the parameter `name`.
pub fn parameter<'a>(entry: &'a Entry, name: &str) -> Option<&'a str> {
    entry.parameters.iter().find(|pair| pair.name == name).map(|pair| pair.value.as_str())
}

/// Whether a parameter is the version of a key. An older node records none, so two entries of the
/// same request can differ in such a parameter.
pub fn is_key_version(pair: &Pair) -> bool {
    [KEY_VERSION, SOURCE_KEY_VERSION, DESTINATION_KEY_VERSION].contains(&pair.name.as_str())
}

macro_rules! define_steps {
    ($($variant:ident: $name:literal;)*) => {
        /// A step of a procedure.
        #[derive(Debug, Clone, Copy, PartialEq, Eq)]
        #[expect(missing_docs, reason = "docs/reference/audit-entries.md explains the steps")]
        pub enum Step {
            $($variant,)*
        }

        impl Step {
            /// The step of `entry`. `None` outside a procedure, and for a step of a newer version.
            pub fn of(entry: &Entry) -> Option<Self> {
                match parameter(entry, STEP)? {
                    $($name => Some(Self::$variant),)*
                    _ => None,
                }
            }

            /// The name and the value of the parameter.
            pub fn to_parameter(self) -> (&'static str, String) {
                let value = match self {
                    $(Self::$variant => $name,)*
                };
                (STEP, value.to_owned())
            }
        }
    };
}

define_steps! {
    Begin: "begin";
    Deal: "deal";
    Admit: "admit";
    Resume: "resume";
    ForgetAdmission: "forget admission";
    EndApprovals: "end approvals";
    AcceptAuditLoss: "accept audit loss";
    Commit: "commit";
    Prepare: "prepare";
    Approve: "approve";
    Start: "start";
    Check: "check";
    List: "list";
    ListDrills: "list drills";
    Read: "read";
    Verified: "verified";
    Open: "open";
    Blocked: "blocked";
    Abort: "abort";
    Finish: "finish";
    End: "end";
}
