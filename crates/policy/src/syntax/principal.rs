//! The `Principal` element of a key policy. Policies name callers as IAM *users*: the holder of a client
//! certificate for NAME is `arn:aws:iam::ACCOUNT:user/NAME`.

use std::borrow::Cow;
use std::fmt;

use super::account::AccountId;
use super::element::{ObjectReader, Selector, one_or_many, parse_string};
use super::json::Json;
use crate::context::AccessRequest;
use crate::error::{ElementError, PolicyError, truncated};
use crate::limits::VALUES_MAX;

const ARN_PREFIX: &str = "arn:aws:iam::";
/// The types of principal that IAM has besides `AWS`.
const OTHER_TYPES: [&str; 3] = ["Service", "Federated", "CanonicalUser"];
const NAME_BYTES_MAX: usize = 63;
const ROLE_NAME_BYTES_MAX: usize = 64;
const ROLE_PATH_BYTES_MAX: usize = 576;

/// Whether a client certificate can carry this name: 1 to 63 characters of a-z, 0-9, '.', '_' and '-',
/// beginning with a letter or digit.
pub fn is_principal_name(text: &str) -> bool {
    let is_alphanumeric = |byte: u8| byte.is_ascii_lowercase() || byte.is_ascii_digit();
    text.len() <= NAME_BYTES_MAX
        && text.bytes().next().is_some_and(is_alphanumeric)
        && text.bytes().all(|byte| is_alphanumeric(byte) || b"._-".contains(&byte))
}

/// Whether a role can have this name: 1 to 64 characters of A-Z, a-z, 0-9 and `+=.@_-`.
pub fn is_role_name(text: &str) -> bool {
    (1..=ROLE_NAME_BYTES_MAX).contains(&text.len())
        && text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"+=.@_-".contains(&byte))
}

/// Whether the text can follow `role/` in an ARN of AWS: a name, with or without a path before.
pub fn is_role_path(text: &str) -> bool {
    (1..=ROLE_PATH_BYTES_MAX).contains(&text.len())
        && !text.starts_with('/')
        && !text.ends_with('/')
        && text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"+=,.@_-/".contains(&byte))
}

/// Removes the path from the ARN of a role, and leaves any other text unchanged. In AWS too, the
/// name alone identifies a role within an account.
pub fn without_role_path(arn: &str) -> Cow<'_, str> {
    let Some((head, rest)) = arn.split_once(":role/") else { return arn.into() };
    // The name of a policy variable can contain a slash.
    let literal = rest.split_once("${").map_or(rest, |(before, _)| before);
    match literal.rfind('/') {
        Some(slash) => format!("{head}:role{}", &rest[slash..]).into(),
        None => arn.into(),
    }
}

/// The ARN of an IAM user: `arn:aws:iam::ACCOUNT:user/NAME`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct UserArn {
    account: AccountId,
    name: String,
}

impl UserArn {
    /// Returns `None` if `text` is not the ARN of a user, or if no certificate can carry the name.
    pub fn parse(text: &str) -> Option<Self> {
        let (account, name) = text.strip_prefix(ARN_PREFIX)?.split_once(":user/")?;
        let account = AccountId::parse(account)?;
        is_principal_name(name).then(|| Self { account, name: name.to_owned() })
    }

    /// The account of the user.
    pub fn account(&self) -> &AccountId {
        &self.account
    }

    /// The name in the user's certificate.
    pub fn name(&self) -> &str {
        &self.name
    }
}

impl fmt::Display for UserArn {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{ARN_PREFIX}{}:user/{}", self.account, self.name)
    }
}

/// A principal in a policy statement.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Principal {
    /// `*`: in an Allow every caller of the key's account, and in a Deny every caller.
    Everyone,
    /// `ACCOUNT` or `arn:aws:iam::ACCOUNT:root`: every caller of the account.
    Account(AccountId),
    /// A single caller.
    User(UserArn),
    /// `arn:aws:iam::ACCOUNT:role/NAME`: every holder of the role. Roles have no paths here, so
    /// a name with a path matches only in a Deny, by the part after the last slash.
    Role {
        /// The account of the role.
        account: AccountId,
        /// The name, including the path.
        name: String,
    },
}

impl Principal {
    fn parse(text: &str) -> Option<Self> {
        if text == "*" {
            return Some(Self::Everyone);
        }
        if let Some(account) = AccountId::parse(text) {
            return Some(Self::Account(account));
        }
        if let Some(user) = UserArn::parse(text) {
            return Some(Self::User(user));
        }
        let (account, resource) = text.strip_prefix(ARN_PREFIX)?.split_once(':')?;
        let account = AccountId::parse(account)?;
        if resource == "root" {
            return Some(Self::Account(account));
        }
        let name = resource.strip_prefix("role/")?;
        is_role_path(name).then(|| Self::Role { account, name: name.to_owned() })
    }

    /// Whether the principal stands for all callers of at least one account.
    pub(crate) fn is_collective(&self) -> bool {
        matches!(self, Self::Everyone | Self::Account(_))
    }

    /// Whether the principal belongs to another account than `own`. False if `own` is unknown.
    pub(crate) fn is_foreign(&self, own: Option<&str>) -> bool {
        self.account().zip(own).is_some_and(|(id, own)| id.as_str() != own)
    }

    /// The account that the principal belongs to. `None` for `*`.
    pub fn account(&self) -> Option<&AccountId> {
        match self {
            Self::Everyone => None,
            Self::Account(account) | Self::Role { account, .. } => Some(account),
            Self::User(user) => Some(&user.account),
        }
    }

    pub(crate) fn has_path(&self) -> bool {
        matches!(self, Self::Role { name, .. } if name.contains('/'))
    }

    /// Whether the principal includes the caller of the request.
    pub(crate) fn matches(&self, request: &AccessRequest<'_>, ignores_path: bool) -> bool {
        let is_named = match self {
            Self::Everyone | Self::Account(_) => true,
            Self::User(user) => user.name == request.principal,
            Self::Role { name, .. } if ignores_path => {
                request.roles.iter().any(|role| name.rsplit('/').next() == Some(role))
            }
            Self::Role { name, .. } => request.roles.contains(name),
        };
        is_named && self.account().is_none_or(|account| account.as_str() == request.account)
    }
}

impl fmt::Display for Principal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Everyone => f.write_str("*"),
            Self::Account(account) => write!(f, "{ARN_PREFIX}{account}:root"),
            Self::User(user) => user.fmt(f),
            Self::Role { account, name } => write!(f, "{ARN_PREFIX}{account}:role/{name}"),
        }
    }
}

/// Parses `"*"` or `{"AWS": …}`. Other types of principal (`Service`, `Federated`) are refused, since
/// their callers have no client certificate.
pub(crate) fn parse_principals(
    statement: &mut ObjectReader,
) -> Result<Selector<Principal>, PolicyError> {
    let (json, member, negated) = statement.take_either("Principal", "NotPrincipal")?;
    let path = statement.path_of(member);
    let mut types = match json {
        Json::Text(text) if text == "*" => {
            return Ok(Selector { negated, values: vec![Principal::Everyone] });
        }
        Json::Text(text) => {
            return Err(ElementError::value(&text, "'*' or an object with AWS in it").at(&path));
        }
        Json::Object(_) => ObjectReader::new(path, json)?,
        other => {
            let error = ElementError::Type { expected: "'*' or an object", found: other.kind() };
            return Err(error.at(&path));
        }
    };
    if let Some(kind) = OTHER_TYPES.into_iter().find(|kind| types.take(kind).is_some()) {
        return Err(PolicyError::PrincipalType { path: types.path_of(kind), kind });
    }
    let names = types.require("AWS")?;
    let path = types.path_of("AWS");
    types.finish("AWS")?;
    let mut values = Vec::new();
    for json in one_or_many(&path, names, VALUES_MAX)? {
        let name = parse_string(&path, json)?;
        let Some(principal) = Principal::parse(&name) else {
            return Err(PolicyError::Principal { path, value: truncated(&name) });
        };
        values.push(principal);
    }
    Ok(Selector { negated, values })
}
