//! The refusals that concern residency rules.

use conclave_pki::NameError;
use conclave_seal::approval::ApprovalError;

use super::exception::Exception;

/// The reason why a rule is invalid, or why a rule forbids a request. Lists are joined by commas.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[expect(missing_docs, reason = "the messages explain the variants and fields")]
pub enum ResidencyRefusal {
    #[error(
        "{given:?} is not a valid name of a residency rule: use 1 to 63 of a-z, 0-9 and '-', \
         beginning with a letter or digit"
    )]
    Name { given: String },
    #[error("residency rule {rule}: {problem}")]
    Invalid { rule: String, problem: RuleProblem },
    #[error("the residency rules have {found} {unit}, but at most {max} are allowed; {advice}")]
    TooLarge { found: usize, unit: &'static str, max: usize, advice: &'static str },
    #[error(
        "residency rules need allowed regions, and this domain has none; first run \
         `conclave domain set --regions …`"
    )]
    NoPlacement,
    #[error(
        "residency rule {rule} does not cover this domain: the rule allows {regions}, but the \
         domain also allows {outside}. Correct the regions, or set `keep_out = true` if the rule \
         shall keep its keys out of this domain"
    )]
    NotCovering { rule: String, regions: String, outside: String },
    #[error(
        "residency rule {rule} has `keep_out = true`, but contains all allowed regions of this \
         domain, and so keeps no key out. Correct the regions, or remove `keep_out`"
    )]
    KeepsNothingOut { rule: String },
    #[error("residency rule {rule}: no key of this domain is named {key}; see `conclave key list`")]
    UnknownKey { rule: String, key: String },
    #[error("residency rule {rule}: {alias} is not an alias of the key {key}; plan again")]
    WrongAlias { rule: String, alias: String, key: String },
    #[error("{loosening}, which needs the approvals of k operators: {source}")]
    NotApproved { loosening: String, source: ApprovalError },
    #[error(
        "residency rule {rule} would pin the key to {regions}, but this domain also allows \
         {outside}; keep such keys in a domain that the rule covers"
    )]
    KeptOut { rule: String, regions: String, outside: String },
    #[error(
        "residency rule {rule} pins the key by the tag {tag}, so the tag must stay; operators can \
         add the key to the rule's `except`"
    )]
    PinWouldEnd { rule: String, tag: String },
    #[error(
        "residency rule {rule} pins keys to {regions}, so the domain cannot allow {outside}; first \
         add the region to the rule with `conclave apply`"
    )]
    RegionOutside { rule: String, regions: String, outside: String },
    #[error(
        "residency rule {rule} pins the key to {regions}, but the domain {domain} may have \
         nodes in {outside}"
    )]
    BeyondBorder { rule: String, regions: String, domain: String, outside: String },
    #[error(
        "residency rule {rule} pins the key, so the domain {domain} needs a rule of that name \
         with no further regions; run `conclave apply` there"
    )]
    RuleMissing { rule: String, domain: String },
    #[error("a tag cannot pin a key that has a copy beyond the border: {0}")]
    CopyOutside(Box<Self>),
}

impl ResidencyRefusal {
    pub(super) fn exception(&self) -> Exception {
        match self {
            Self::Name { .. }
            | Self::Invalid { .. }
            | Self::NotCovering { .. }
            | Self::KeepsNothingOut { .. }
            | Self::WrongAlias { .. } => Exception::Validation,
            Self::TooLarge { .. } => Exception::LimitExceeded,
            Self::NoPlacement
            | Self::RegionOutside { .. }
            | Self::BeyondBorder { .. }
            | Self::RuleMissing { .. } => Exception::InvalidState,
            Self::UnknownKey { .. } => Exception::NotFound,
            Self::NotApproved { .. } => Exception::AccessDenied,
            // Not a denial: no policy could allow the request.
            Self::KeptOut { .. } | Self::PinWouldEnd { .. } | Self::CopyOutside(_) => {
                Exception::Tag
            }
        }
    }
}

/// The reason why a single rule is invalid in every domain.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[expect(missing_docs, reason = "the messages explain the variants and fields")]
pub enum RuleProblem {
    #[error("the rule is defined twice")]
    Repeated,
    #[error("give 1 to {max} regions")]
    RegionCount { max: usize },
    #[error(transparent)]
    Region(#[from] NameError),
    #[error("the region {region} is named twice")]
    RepeatedRegion { region: String },
    #[error(
        "no key can have this tag; use a name of 1 to 128 characters that does not begin with \
         aws:, and a value of at most 256"
    )]
    Tag,
    #[error("{given:?} is not a valid {what}")]
    KeyName { given: String, what: &'static str },
    #[error("the key {key} is named twice; name a key once, in `keys` or in `except`")]
    RepeatedKey { key: String },
    #[error("`except` exempts keys from the tag, and the rule has no tag")]
    ExceptWithoutTag,
}
