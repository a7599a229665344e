//! References to principals (clients, by the names in their certificates), and request ids.

use conclave_policy::{AccountId, is_principal_name, is_role_name, is_role_path};

use crate::model::key_ref::DomainInfo;
use crate::model::refusal::Refusal;
use crate::model::refusal::bounds::truncated;
use crate::model::refusal::invalid::Invalid;
use crate::model::refusal::principal::PrincipalProblem;

const REQUEST_ID_BYTES_MAX: usize = 128;

/// A principal or a role as named in a request: `NAME`, `role/NAME`, or the ARN of a user or a role.
/// The name of a role can follow a path, as in `role/external/NAME`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PrincipalRef(String);

impl PrincipalRef {
    /// Parses a name or an ARN.
    ///
    /// # Errors
    /// [`Refusal::InvalidPrincipal`] if the text is malformed.
    pub fn parse(field: &'static str, text: &str) -> Result<Self, Refusal> {
        if text.is_empty() {
            return Err(Invalid::Missing { field }.into());
        }
        match find_problem(text) {
            Some(problem) => Err(Refusal::InvalidPrincipal { given: truncated(text), problem }),
            None => Ok(Self(text.to_owned())),
        }
    }

    /// Like [`Self::parse`], for a principal of a grant, which can also be a whole account.
    pub(crate) fn parse_in_grant(field: &'static str, text: &str) -> Result<Self, Refusal> {
        let given = Self(text.to_owned());
        if given.is_account() { Ok(given) } else { Self::parse(field, text) }
    }

    /// Like [`Self::parse_in_grant`], but returns `None` for an empty text.
    pub(crate) fn parse_optional(field: &'static str, text: &str) -> Result<Option<Self>, Refusal> {
        if text.is_empty() { Ok(None) } else { Self::parse_in_grant(field, text).map(Some) }
    }

    /// Whether the text is `arn:aws:iam::ACCOUNT:root`.
    pub(crate) fn is_account(&self) -> bool {
        split_arn(&self.0).is_some_and(|(_, resource)| resource == "root")
    }

    /// The canonical form for records and responses. Refuses a principal of a different account.
    pub(crate) fn arn(&self, domain: &DomainInfo) -> Result<String, Refusal> {
        match self.other_account(domain) {
            Some(_) => Err(self.refuse(PrincipalProblem::OtherAccount)),
            None => Ok(domain.identity_arn(&self.0)),
        }
    }

    /// The account in the ARN, unless it is that of `domain`.
    pub(crate) fn other_account(&self, domain: &DomainInfo) -> Option<AccountId> {
        split_arn(&self.0).map(|(id, _)| id).filter(|id| id.as_str() != domain.account)
    }

    /// NAME or role/NAME, without an account or a path.
    pub(crate) fn name(&self) -> String {
        let resource = split_arn(&self.0).map_or(self.0.as_str(), |(_, resource)| resource);
        let name = resource.rsplit('/').next().unwrap_or(resource);
        if resource.starts_with("role/") { format!("role/{name}") } else { name.to_owned() }
    }

    pub(crate) fn has_path(&self) -> bool {
        self.0.matches('/').count() > 1
    }

    pub(crate) fn refuse(&self, problem: PrincipalProblem) -> Refusal {
        Refusal::InvalidPrincipal { given: self.as_given(), problem }
    }

    /// The form used in the request.
    pub(crate) fn as_given(&self) -> String {
        self.0.clone()
    }
}

fn find_problem(text: &str) -> Option<PrincipalProblem> {
    use PrincipalProblem as Problem;
    let resource = split_arn(text).map(|(_, resource)| resource);
    if let Some(path) = resource.unwrap_or(text).strip_prefix("role/") {
        if !path.rsplit('/').next().is_some_and(is_role_name) {
            return Some(Problem::RoleName);
        }
        return (!is_role_path(path)).then_some(Problem::RolePath);
    }
    let user = match resource {
        Some("root") => return Some(Problem::WholeAccount),
        Some(resource) => resource.strip_prefix("user/"),
        None if text.starts_with("arn:aws:sts:") => return Some(Problem::Session),
        None if text.starts_with("arn:") => return Some(Problem::ArnPrefix),
        None => (!text.contains('/')).then_some(text),
    };
    match user {
        None => Some(Problem::Form),
        Some(name) if name.contains('/') => Some(Problem::UserPath),
        Some(name) => (!is_principal_name(name)).then_some(Problem::UserName),
    }
}

/// Splits an ARN of IAM into the account and the resource.
fn split_arn(text: &str) -> Option<(AccountId, &str)> {
    let (account, resource) = text.strip_prefix("arn:aws:iam::")?.split_once(':')?;
    Some((AccountId::parse(account)?, resource))
}

/// The id shared by all attempts of a request: 1 to 128 visible ASCII characters.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RequestId(String);

impl RequestId {
    /// Validates an id.
    ///
    /// # Errors
    /// [`Invalid::RequestId`] for a wrong length or invalid characters.
    pub fn parse(text: &str) -> Result<Self, Refusal> {
        let fits = (1..=REQUEST_ID_BYTES_MAX).contains(&text.len());
        if fits && text.bytes().all(|byte| byte.is_ascii_graphic()) {
            Ok(Self(text.to_owned()))
        } else {
            Err(Invalid::RequestId.into())
        }
    }

    /// Generates a random UUID.
    pub fn random() -> Self {
        Self(uuid::Uuid::new_v4().to_string())
    }

    /// The id as text.
    pub fn as_str(&self) -> &str {
        &self.0
    }
}
