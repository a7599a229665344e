//! Key policies in requests.

use conclave_policy::{Policy, PolicyKind};

use crate::model::refusal::Refusal;
use crate::model::refusal::bounds::check_len;
use crate::model::refusal::invalid::Invalid;

/// A parsed key policy, with the original text for storage.
#[derive(Debug, Clone, PartialEq)]
pub struct PolicyDocument {
    text: String,
    policy: Policy,
}

impl PolicyDocument {
    /// Parses the JSON text.
    ///
    /// # Errors
    /// [`Invalid`] for an empty text, [`Refusal::Policy`] for an invalid policy.
    pub fn parse(text: String) -> Result<Self, Refusal> {
        if text.is_empty() {
            return Err(Invalid::Missing { field: "policy" }.into());
        }
        let policy = Policy::parse(&text, PolicyKind::Key)?;
        Ok(Self { text, policy })
    }

    pub(crate) fn text(&self) -> &str {
        &self.text
    }

    pub(crate) fn policy(&self) -> &Policy {
        &self.policy
    }
}

/// The name of a key's only policy.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct PolicyName;

impl PolicyName {
    /// The only valid name.
    pub const TEXT: &str = "default";

    /// Accepts `default` or an empty text.
    ///
    /// # Errors
    /// [`Refusal::UnknownPolicy`] for any other name.
    pub fn parse(text: &str) -> Result<Self, Refusal> {
        const CHARS_MAX: usize = 128;
        check_len("policyName", text.len(), 0, CHARS_MAX, "")?;
        if text.is_empty() || text == Self::TEXT { Ok(Self) } else { Err(Refusal::UnknownPolicy) }
    }
}
