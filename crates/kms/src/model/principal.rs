//! The names and roles of principals. A principal is a client, identified by the name in its
//! certificate.

use conclave_policy::{is_principal_name, is_role_name};

use crate::model::refusal::Refusal;
use crate::model::refusal::bounds::{check_len, truncated};
use crate::model::refusal::invalid::Invalid;

/// The maximum number of roles of a principal. Each role is a guard of every request.
const ROLES_MAX: usize = 16;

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

/// Checks the name of a role, a policy or a schedule, by the rule of AWS IAM for roles.
pub(crate) fn check_name(of: &'static str, text: &str) -> Result<(), Invalid> {
    if is_role_name(text) { Ok(()) } else { Err(Invalid::Name { of, given: truncated(text) }) }
}

/// The names of a principal's roles: sorted and distinct.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Roles(Vec<String>);

impl Roles {
    /// Checks the syntax of up to 16 names.
    ///
    /// # Errors
    /// [`Invalid`] for an invalid name or too many names.
    pub fn parse(names: &[String]) -> Result<Self, Refusal> {
        check_len("roles", names.len(), 0, ROLES_MAX, "")?;
        names.iter().try_for_each(|name| check_name("role", name))?;
        let mut names = names.to_vec();
        names.sort();
        names.dedup();
        Ok(Self(names))
    }

    pub(crate) fn names(&self) -> &[String] {
        &self.0
    }

    /// The roles as options of `conclave principal`, for hints in error messages.
    pub(crate) fn to_cli_options(&self) -> String {
        if self.0.is_empty() {
            "--none".to_owned()
        } else {
            format!("--role {}", self.0.join(" --role "))
        }
    }
}
