//! The refusals that concern links and the copies of multi-region keys.

use conclave_seal::approval::ApprovalError;

use super::exception::Exception;

/// The reason why a link, or the state of a key's copies, forbids a request.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[expect(missing_docs, reason = "the messages explain the variants and fields")]
pub enum LinkRefusal {
    #[error("{given:?} is not a valid name of a {what}: use 1 to 63 of a-z, 0-9 and '-'")]
    Name { what: &'static str, given: String },
    #[error("{given:?} is not a domain id, which has 32 hexadecimal digits")]
    DomainId { given: String },
    #[error("{given:?} is not an endpoint; write https://HOST:PORT")]
    Endpoint { given: String },
    #[error("a link needs 1 to {max} {what}")]
    Count { what: &'static str, max: usize },
    #[error("the name or the id belongs to this domain; give those of the other domain")]
    OwnDomain,
    #[error(
        "a link needs allowed regions, and this domain has none; first run \
         `conclave domain set --regions …`"
    )]
    NoPlacement,
    #[error("a domain has at most {max} links, removed links included")]
    LinkLimit { max: u32 },
    #[error("a change of the link to {name} needs the approvals of k operators: {source}")]
    NotApproved { name: String, source: ApprovalError },
    #[error("{name} has replaced this domain id; ask its operators for the newest id")]
    IdReplaced { name: String },
    #[error("this domain has no link named {name}; see `conclave link status`")]
    UnknownLink { name: String },
    /// The exception is that of a release without links.
    #[error("{own} has no link to a domain named {name}; see `conclave link add --help`")]
    NoLink { own: String, name: String },
    #[error("the link to {name} is not active: {reason}")]
    NotActive { name: String, reason: String },
    #[error(
        "the key has a copy in {name}, and {own} has no link to {name}; run `conclave link add \
         {name}` in {own}, or go on without the copy after `conclave link remove {name}`"
    )]
    UnlinkedCopy { own: String, name: String },
    #[error(
        "the identity of {name} is not the approved domain id; compare the id in `conclave link \
         status` with the newest id of {name}"
    )]
    WrongIdentity { name: String },
    #[error("the node belongs to the group of {name} before a recovery; switch that group off")]
    OldGroup { name: String },
    #[error("the domain behind the link {name} is named {found:?}; a link has its domain's name")]
    OtherName { name: String, found: String },
    #[error("{name} has the account number {found:?}; linked domains need the same number")]
    OtherAccount { name: String, found: String },
    #[error("the other domain has sent a malformed {part}; compare the versions of both domains")]
    Malformed { part: &'static str },
    #[error("{name} does not answer: {reason}. Nothing has changed; see `conclave link status`")]
    Unreachable { name: String, reason: String },
    /// The other domain has refused a dry run or a task.
    #[error("{name} refuses: {message}")]
    Remote { name: String, exception: Exception, message: String },
    /// Our own refusal to create a replica. The primary then drops the copy.
    #[error("{message}")]
    ReplicaRefused { exception: Exception, message: String },
    #[error("{name} has refused the replica after the dry run; its audit log has the reason")]
    LateRefusal { name: String },
    #[error("the sender has no copy of this key")]
    Unrelated,
    #[error(transparent)]
    Merge(#[from] MergeError),
    #[error("{arn} already exists")]
    CopyExists { arn: String },
    #[error("{arn} was destroyed, and its grants are not deleted yet; try again in a minute")]
    GrantsRemain { arn: String },
    #[error("{arn} was destroyed or replaced, and this order to create it is older")]
    CopyEnded { arn: String },
    #[error(
        "the policy, the tags and the description of a new replica have at most {max} bytes \
         together; add the tags afterwards"
    )]
    ReplicaTooLarge { max: usize },
    #[error("a multi-region key has at most {max} copies")]
    CopyLimit { max: usize },
    #[error("{arn} has no replica in {name}")]
    NoReplica { arn: String, name: String },
    #[error("{arn} is not a multi-region primary key. Make the change at the primary in {name}.")]
    Replica { arn: String, name: String },
    #[error("{arn} is updating its primary region.")]
    Updating { arn: String },
    #[error("{arn} is pending replica deletion.")]
    PendingReplicaDeletion { arn: String },
    #[error(
        "{arn} has a rotation in progress, which waits for all copies; see `conclave link status`"
    )]
    RotationInProgress { arn: String },
    #[error("{arn} has pending key material; rotate the key, or delete the pending material")]
    PendingMaterial { arn: String },
    #[error("{arn} has a change that has not reached {name} yet; see `conclave link status`")]
    ChangeWaiting { arn: String, name: String },
    #[error("the pending key material of {arn} must first be imported in {name}")]
    NotImported { arn: String, name: String },
    #[error("{arn} is a replica; first import this key material into the primary key in {name}")]
    ImportAtPrimary { arn: String, name: String },
    #[error(
        "the primary key of {arn} is in {name}. Call UpdatePrimaryRegion (`conclave key \
         set-primary`) there, or, if {name} is lost, first run `conclave link remove {name}`"
    )]
    PrimaryNotLost { arn: String, name: String },
}

impl LinkRefusal {
    pub(super) fn exception(&self) -> Exception {
        match self {
            Self::NoLink { .. } | Self::Replica { .. } => Exception::UnsupportedOperation,
            Self::Name { .. }
            | Self::DomainId { .. }
            | Self::Endpoint { .. }
            | Self::Count { .. }
            | Self::OwnDomain
            | Self::IdReplaced { .. }
            | Self::Malformed { .. } => Exception::Validation,
            Self::LinkLimit { .. } | Self::CopyLimit { .. } | Self::ReplicaTooLarge { .. } => {
                Exception::LimitExceeded
            }
            Self::NotApproved { .. }
            | Self::WrongIdentity { .. }
            | Self::OldGroup { .. }
            | Self::Unrelated => Exception::AccessDenied,
            Self::UnknownLink { .. } | Self::NoReplica { .. } => Exception::NotFound,
            Self::CopyExists { .. } => Exception::AlreadyExists,
            Self::RotationInProgress { .. } => Exception::Conflict,
            Self::ImportAtPrimary { .. } => Exception::IncorrectKeyMaterial,
            Self::Remote { exception, .. } | Self::ReplicaRefused { exception, .. } => *exception,
            Self::NoPlacement
            | Self::NotActive { .. }
            | Self::UnlinkedCopy { .. }
            | Self::OtherName { .. }
            | Self::OtherAccount { .. }
            | Self::Unreachable { .. }
            | Self::LateRefusal { .. }
            | Self::Merge(_)
            | Self::GrantsRemain { .. }
            | Self::CopyEnded { .. }
            | Self::Updating { .. }
            | Self::PendingReplicaDeletion { .. }
            | Self::PendingMaterial { .. }
            | Self::ChangeWaiting { .. }
            | Self::NotImported { .. }
            | Self::PrimaryNotLost { .. } => Exception::InvalidState,
        }
    }
}

/// The reason why two states of a key do not merge.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[expect(missing_docs, reason = "the messages explain the variants")]
pub enum MergeError {
    #[error("the two copies differ in their spec or their first material; delete one copy")]
    OtherKey,
    #[error("a residency rule holds back key material that the other copy needs")]
    MaterialWithheld,
    #[error("the key would exceed 100 extra versions or 128 names of rules; delete one copy")]
    TooLarge,
}
