//! The name of a further account.

use crate::model::principal::PrincipalName;
use crate::model::refusal::Refusal;
use crate::model::refusal::account::AccountRefusal;
use crate::model::refusal::bounds::truncated;

/// Leaves half of a principal's name to the account, and lets all accounts fit into one record.
pub const ACCOUNT_NAME_BYTES_MAX: usize = 32;

/// The name of a further account. It has no dot, so a principal's name has at most one account.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AccountName(String);

impl AccountName {
    /// Accepts 1 to 32 of a-z, 0-9 and '-', beginning with a letter. So no name looks like an id.
    ///
    /// # Errors
    /// [`AccountRefusal::Name`] for an invalid name.
    pub fn parse(text: &str) -> Result<Self, Refusal> {
        let max = ACCOUNT_NAME_BYTES_MAX;
        let is_valid = text.len() <= max
            && text.starts_with(|first: char| first.is_ascii_lowercase())
            && text.bytes().all(|byte| matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'-'));
        match is_valid {
            true => Ok(Self(text.to_owned())),
            false => Err(AccountRefusal::Name { given: truncated(text), max }.into()),
        }
    }

    /// The name as text.
    pub fn as_str(&self) -> &str {
        &self.0
    }

    /// Whether a principal's name begins with this name and a dot.
    pub(crate) fn is_prefix_of(&self, principal: &str) -> bool {
        principal.split_once('.').is_some_and(|(prefix, _)| prefix == self.0)
    }

    /// Parses the name of a principal of this account.
    pub(crate) fn parse_principal(&self, text: &str) -> Result<PrincipalName, Refusal> {
        let principal = PrincipalName::parse(text)?;
        if !self.is_prefix_of(text) {
            let name = text.to_owned();
            return Err(AccountRefusal::LacksPrefix { account: self.0.clone(), name }.into());
        }
        Ok(principal)
    }
}
