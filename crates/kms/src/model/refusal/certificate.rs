//! The refusals that concern certificates and the issuing CA.

use conclave_pki::issuing::IssuingError;
use conclave_seal::approval::ApprovalError;

use super::exception::Exception;

/// A refusal tells nothing about the principal or the terms, so it names each way, the easiest first.
const WAY_BACK: &str = "ask an operator for `conclave certificate token NAME --replace`, with \
    --person for a marked person; `--machines 1` instead keeps a service's other machines. Otherwise \
    the share holders approve `conclave pki issue`; the offline CA is the last resort";

/// The reason why a certificate, or a request about certificates, is refused.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[expect(missing_docs, reason = "the messages explain the variants and fields")]
pub enum CertificateRefusal {
    #[error("the certificate {serial} is revoked; {WAY_BACK}")]
    Revoked { serial: String },
    #[error(
        "this node has no record that the domain has issued the certificate {serial}; for a sealed \
         node, use the pair in KEY.previous. After a restore, {WAY_BACK}"
    )]
    Unrecorded { serial: String },
    #[error("the certificate {serial} has expired; {WAY_BACK}")]
    Expired { serial: String },
    #[error(
        "the certificate of '{name}' no longer works, because the principal was removed. The name \
         stays taken, so get a certificate with a new name. An operator can then run `conclave \
         principal create NEW-NAME --role ROLE`"
    )]
    PrincipalRemoved { name: String },
    #[error("an enrolment token is good only for `conclave certificate enrol`")]
    OnlyToken,
    #[error("a node's TLS key alone authorizes nothing; an open node renews its own certificate")]
    NodeKeyAlone,
    #[error("only a certificate authorizes this request, never an access key")]
    NoCertificate,
    #[error("the certificate of this connection is not an enrolment token")]
    NotToken,
    #[error("the enrolment token was used already; if you have not used it, tell an operator")]
    TokenUsed,
    #[error("the enrolment token has ended, because {0}; ask for a new token")]
    TokenVoid(&'static str),
    #[error("the enrolment token is suspended, because {0}; ask for a new token")]
    TokenSuspended(&'static str),
    #[error("{name} is or was the name of {of}; an enrolment token needs a new name")]
    NameInUse { name: String, of: &'static str },
    #[error(
        "{name} is a principal already, so an enrolment token needs a new name. To replace the \
         credentials of {name}, pass --replace"
    )]
    NameExists { name: String },
    #[error("no token replaces the credentials of {name}, because {cause}")]
    NotReplaceable { name: String, cause: &'static str },
    #[error("{given:?} is not a serial number, which has up to 40 hexadecimal digits")]
    Serial { given: String },
    #[error("{given:?} is not a kind of certificate; write client or node")]
    Kind { given: String },
    #[error(
        "the domain has not seen a certificate {serial} of {owner}; compare with `conclave \
         certificate list`, or confirm with --unseen"
    )]
    Unseen { owner: String, serial: String },
    #[error("the domain has no active issuing CA; see `conclave certificate ca --help`")]
    NoCa,
    #[error(
        "the issuing CA does not renew node certificates, and issues none; see --node-lifetime in `conclave certificate ca enable --help`"
    )]
    NoNodeRenewal,
    #[error("the issuing CA is outside its period of validity; enable a CA that is valid now")]
    CaNotValid,
    #[error(
        "the domain does not have the key of this certificate; sign the request of `conclave \
         certificate ca request`"
    )]
    OtherKey,
    #[error("the issuing CA needs the approvals of k operators: {source}")]
    NotApproved { source: ApprovalError },
    #[error(
        "the approval of operator {operator} is older than the last change of the issuing CA, or \
         than a recovery. Unless `conclave certificate ca status` shows these terms, approve again"
    )]
    OutdatedApproval { operator: u8 },
    #[error(
        "{max} unexpired certificates descend from the same first certificate; give each machine \
         its own first certificate, or renew less often"
    )]
    FamilyFull { max: usize },
    #[error(
        "the share holders have issued this certificate while {name} was no principal, so it only \
         reads the status and the metrics, or carries a link. For a principal, first create it, and \
         then run `conclave pki issue client {name}`"
    )]
    NoRights { name: String },
    #[error(
        "the principal {name} or its account was removed, so no certificate of that name works"
    )]
    NameEnded { name: String },
    #[error(
        "the certificate needs the approvals of k operators, for exactly this key, name, hosts and \
         region, and for a principal's present roles and mark: {source}"
    )]
    OrderNotApproved { source: ApprovalError },
    #[error(
        "the approval of operator {operator} is older than the last revocation or replacement of a \
         credential of this name, or than a recovery; approve again"
    )]
    OrderOutdated { operator: u8 },
    #[error(
        "the approved end of the certificate has passed, or is later than the issuing CA and its \
         terms allow; save the change and approve again"
    )]
    OrderEnd,
    #[error(
        "these approvals have already yielded the certificate {serial}; for another one, make a new \
         key with `conclave pki request`, and approve that"
    )]
    ApprovalsUsed { serial: String },
    #[error(transparent)]
    Issuing(#[from] IssuingError),
}

impl CertificateRefusal {
    /// Whether the caller's own certificate is refused, and not a request about certificates.
    pub(super) fn is_of_credential(&self) -> bool {
        match self {
            Self::Revoked { .. }
            | Self::Unrecorded { .. }
            | Self::Expired { .. }
            | Self::PrincipalRemoved { .. }
            | Self::OnlyToken
            | Self::NodeKeyAlone
            // Its name may be that of a principal by now, whose rate limit it must not spend.
            | Self::NoRights { .. }
            | Self::TokenUsed
            | Self::TokenVoid(_)
            | Self::TokenSuspended(_) => true,
            Self::NoCertificate
            | Self::NotToken
            | Self::NameInUse { .. }
            | Self::NameExists { .. }
            | Self::NotReplaceable { .. }
            | Self::Serial { .. }
            | Self::Kind { .. }
            | Self::Unseen { .. }
            | Self::NoCa
            | Self::NoNodeRenewal
            | Self::CaNotValid
            | Self::OtherKey
            | Self::NotApproved { .. }
            | Self::OutdatedApproval { .. }
            | Self::FamilyFull { .. }
            | Self::NameEnded { .. }
            | Self::OrderNotApproved { .. }
            | Self::OrderOutdated { .. }
            | Self::OrderEnd
            | Self::ApprovalsUsed { .. }
            | Self::Issuing(_) => false,
        }
    }

    pub(super) fn exception(&self) -> Exception {
        match self {
            Self::Revoked { .. }
            | Self::Unrecorded { .. }
            | Self::Expired { .. }
            | Self::PrincipalRemoved { .. }
            | Self::OnlyToken
            | Self::NodeKeyAlone
            | Self::NoCertificate
            | Self::NotToken
            | Self::TokenUsed
            | Self::TokenVoid(_)
            | Self::TokenSuspended(_)
            | Self::NotApproved { .. }
            | Self::OutdatedApproval { .. }
            | Self::NoRights { .. }
            | Self::OrderNotApproved { .. }
            | Self::OrderOutdated { .. }
            | Self::ApprovalsUsed { .. }
            | Self::Issuing(IssuingError::OtherName { .. }) => Exception::AccessDenied,
            Self::NameInUse { .. } | Self::NameExists { .. } => Exception::AlreadyExists,
            Self::NotReplaceable { .. } | Self::NameEnded { .. } | Self::OrderEnd => {
                Exception::InvalidState
            }
            Self::Serial { .. } | Self::Kind { .. } | Self::OtherKey | Self::Issuing(_) => {
                Exception::Validation
            }
            Self::Unseen { .. } => Exception::NotFound,
            Self::NoCa | Self::NoNodeRenewal | Self::CaNotValid => Exception::InvalidState,
            Self::FamilyFull { .. } => Exception::LimitExceeded,
        }
    }
}
