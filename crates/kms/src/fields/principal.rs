//! References to principals, and request ids.

use conclave_policy::{UserArn, is_principal_name};
use conclave_proto::record;

use crate::fields::bounds::check_len;
use crate::invalid::Invalid;
use crate::key_ref::{DomainInfo, truncated};
use crate::refusal::Refusal;

const REQUEST_ID_BYTES_MAX: usize = 128;

/// The name of a principal. The rules for names in client certificates apply.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PrincipalName(String);

impl PrincipalName {
    /// Accepts 1 to 63 of a-z, 0-9, '.', '_' and '-', beginning with a letter or digit.
    ///
    /// # Errors
    /// [`Invalid::PrincipalName`] for an invalid name.
    pub fn parse(text: &str) -> Result<Self, Refusal> {
        if !is_principal_name(text) {
            return Err(Invalid::PrincipalName { given: truncated(text) }.into());
        }
        Ok(Self(text.to_owned()))
    }

    pub(crate) fn as_str(&self) -> &str {
        &self.0
    }
}

/// A principal as named in a request: a bare name or `arn:aws:iam::ACCOUNT:user/NAME`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PrincipalRef {
    /// `None` for a bare name.
    account: Option<String>,
    name: String,
}

impl PrincipalRef {
    /// Parses a name or an ARN.
    ///
    /// # Errors
    /// [`Refusal::InvalidPrincipal`] if the text is malformed.
    pub fn parse(field: &'static str, text: &str) -> Result<Self, Refusal> {
        if text.is_empty() {
            return Err(Invalid::Missing { field }.into());
        }
        if is_principal_name(text) {
            return Ok(Self { account: None, name: text.to_owned() });
        }
        let arn = UserArn::parse(text);
        let arn = arn.ok_or_else(|| Refusal::InvalidPrincipal { given: truncated(text) })?;
        let account = Some(arn.account().as_str().to_owned());
        Ok(Self { account, name: arn.name().to_owned() })
    }

    /// Like [`Self::parse`], but returns `None` for an empty text.
    pub(crate) fn parse_optional(field: &'static str, text: &str) -> Result<Option<Self>, Refusal> {
        if text.is_empty() { Ok(None) } else { Self::parse(field, text).map(Some) }
    }

    /// The canonical form for records and responses. Refuses a principal of a different account.
    pub(crate) fn arn(&self, domain: &DomainInfo) -> Result<String, Refusal> {
        match &self.account {
            Some(account) if *account != domain.account => {
                Err(Refusal::InvalidPrincipal { given: self.as_given() })
            }
            _ => Ok(domain.principal_arn(&self.name)),
        }
    }

    /// The form used in the request.
    pub(crate) fn as_given(&self) -> String {
        match &self.account {
            Some(account) => format!("arn:aws:iam::{account}:user/{}", self.name),
            None => self.name.clone(),
        }
    }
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

/// A set of permissions. `Action::roles` has the full table.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Role {
    /// Manages nodes and principals.
    Operator,
    /// Manages keys, but cannot use keys.
    KeyAdministrator,
    /// Performs cryptographic operations.
    KeyUser,
    /// Reads the audit log and metadata.
    Auditor,
}

impl Role {
    /// Every role.
    pub const ALL: [Self; 4] =
        [Self::Operator, Self::KeyAdministrator, Self::KeyUser, Self::Auditor];

    /// The name in requests and listings.
    pub fn name(self) -> &'static str {
        match self {
            Self::Operator => "operator",
            Self::KeyAdministrator => "key-administrator",
            Self::KeyUser => "key-user",
            Self::Auditor => "auditor",
        }
    }

    pub(crate) fn to_proto(self) -> record::Role {
        match self {
            Self::Operator => record::Role::Operator,
            Self::KeyAdministrator => record::Role::KeyAdministrator,
            Self::KeyUser => record::Role::KeyUser,
            Self::Auditor => record::Role::Auditor,
        }
    }

    pub(crate) fn from_proto(role: i32) -> Option<Self> {
        Self::ALL.into_iter().find(|known| known.to_proto() as i32 == role)
    }
}

/// The roles of a principal: sorted, distinct and not empty.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Roles(Vec<Role>);

impl Roles {
    /// Parses the names of roles.
    ///
    /// # Errors
    /// [`Invalid`] for an unknown name or an empty list.
    pub fn parse(names: &[String]) -> Result<Self, Refusal> {
        check_len("roles", names.len(), 1, Role::ALL.len(), "")?;
        let known = |name: &String| {
            let role = Role::ALL.into_iter().find(|role| role.name() == name);
            role.ok_or_else(|| Invalid::Role { given: truncated(name) })
        };
        Ok(Self::new(names.iter().map(known).collect::<Result<_, _>>()?))
    }

    pub(crate) fn new(mut roles: Vec<Role>) -> Self {
        roles.sort_unstable();
        roles.dedup();
        Self(roles)
    }

    pub(crate) fn as_slice(&self) -> &[Role] {
        &self.0
    }
}
