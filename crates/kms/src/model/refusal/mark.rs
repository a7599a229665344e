//! The refusals that concern the mark of a person.

use conclave_seal::approval::ApprovalError;

use super::exception::Exception;

/// The reason why a request about marks is refused.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[expect(missing_docs, reason = "the messages explain the variants and fields")]
pub enum MarkRefusal {
    #[error(
        "the domain has no marks until the share holders sign terms that name people; see --person \
         in `conclave certificate ca enable --help`"
    )]
    NotInTerms,
    #[error("terms that name people also need the rule two-person")]
    NeedsTwoPerson,
    #[error(
        "the first terms that name people need two of the first account, one of them an operator"
    )]
    TooFewPeople,
    #[error(
        "{name} would be an approver without the mark of a person, and so could approve nothing; \
         mark {name}, or choose other approvers"
    )]
    UnmarkedApprover { name: String },
    #[error(
        "only the share holders can mark {name}, which came by an ordinary token or is older than \
         the marks, so that somebody else may hold its credential. Pass their approvals, or enrol \
         the person under a new name with `conclave certificate token --person`"
    )]
    NeedsShares { name: String },
    #[error("the mark needs the approvals of k operators: {source}")]
    NotApproved { source: ApprovalError },
    #[error(
        "the approval of operator {operator} is older than the last change of the principal's mark \
         or credentials, or than a recovery; approve again"
    )]
    OutdatedApproval { operator: u8 },
    #[error(
        "this request enrols people. Ask each for the fingerprint of their key, and run \
         `conclave approval approve ID --fingerprint FINGERPRINT`, with the flag once for each"
    )]
    FingerprintMissing,
    #[error(
        "the request is not for exactly the keys with these fingerprints, so somebody else could get the \
         credential; compare again, and otherwise run `conclave approval reject ID`"
    )]
    OtherFingerprint,
    #[error(
        "the token is bound to another key; pass the --dir in which `conclave certificate enrol \
         --new-key` has made that key"
    )]
    OtherKey,
    #[error(
        "the terms of the issuing CA allow no tokens for {kind}; see --tokens in `conclave \
         certificate ca enable --help`"
    )]
    KindNotInTerms { kind: &'static str },
    #[error("this token cannot enrol machines as {name}, because {cause}")]
    NotService { name: String, cause: &'static str },
    #[error(
        "{name} cannot be {part}, because a token for several machines has enrolled it, and each of \
         them would have that power; enrol a person under another name"
    )]
    HasMachines { name: String, part: &'static str },
    #[error("give each operator a fingerprint of their own, or none of them any")]
    OperatorKeys,
    #[error(
        "only a marked operator of a further account can enrol a successor. In the first account, \
         the share holders approve `conclave principal mark NAME`"
    )]
    NoPredecessor,
    #[error(
        "{name} is a marked person with a valid certificate, and can approve a token without \
         --successor. If that certificate is lost, first revoke it or remove the principal"
    )]
    NotAlone { name: String },
    #[error(
        "{name} still has a valid certificate, and so counts as your colleague. If it is lost, first \
         revoke it: `conclave certificate list --principal {name}` shows its serial. The second \
         person will see that you have done so"
    )]
    StillCertified { name: String },
}

impl MarkRefusal {
    pub(super) fn exception(&self) -> Exception {
        match self {
            Self::KindNotInTerms { .. }
            | Self::NotService { .. }
            | Self::HasMachines { .. }
            | Self::NoPredecessor
            | Self::NotAlone { .. }
            | Self::StillCertified { .. }
            | Self::NotInTerms
            | Self::NeedsShares { .. } => Exception::InvalidState,
            Self::NeedsTwoPerson
            | Self::OperatorKeys
            | Self::TooFewPeople
            | Self::UnmarkedApprover { .. }
            | Self::FingerprintMissing
            | Self::OtherFingerprint => Exception::Validation,
            Self::NotApproved { .. } | Self::OutdatedApproval { .. } | Self::OtherKey => {
                Exception::AccessDenied
            }
        }
    }
}
