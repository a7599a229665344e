//! The names and roles of principals. A principal is a client, identified by the name in its
//! certificate.

use conclave_policy::is_principal_name;
use conclave_proto::record;

use crate::model::refusal::Refusal;
use crate::model::refusal::bounds::{check_len, truncated};
use crate::model::refusal::invalid::Invalid;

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

    pub(crate) fn names(&self) -> Vec<String> {
        self.0.iter().map(|role| role.name().to_owned()).collect()
    }

    /// The roles as options of `conclave principal`, for hints in error messages.
    pub(crate) fn to_cli_options(&self) -> String {
        format!("--role {}", self.names().join(" --role "))
    }

    pub(crate) fn as_slice(&self) -> &[Role] {
        &self.0
    }
}
