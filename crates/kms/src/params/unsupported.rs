//! Parameters of unsupported AWS KMS features. The values are only bounded and audited.

use crate::model::refusal::Refusal;
use crate::model::refusal::bounds::check_len;
use crate::model::refusal::invalid::Invalid;

/// The name of a domain as the region of an ARN: 1 to 32 bytes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RegionName(String);

impl RegionName {
    /// Checks the length.
    ///
    /// # Errors
    /// [`Invalid`] if the length is out of bounds.
    pub fn parse(field: &'static str, text: String) -> Result<Self, Refusal> {
        if text.is_empty() {
            return Err(Invalid::Missing { field }.into());
        }
        check_len(field, text.len(), 1, 32, "")?;
        Ok(Self(text))
    }

    pub(crate) fn as_str(&self) -> &str {
        &self.0
    }
}

/// The id (up to 64 bytes) or name (up to 256 bytes) of a custom key store.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct KeyStoreName(String);

impl KeyStoreName {
    /// Parses an optional id.
    ///
    /// # Errors
    /// [`Invalid`] if the id is too long.
    pub fn parse_id(text: String) -> Result<Option<Self>, Refusal> {
        Self::parse("customKeyStoreId", text, 64)
    }

    /// Parses an optional name.
    ///
    /// # Errors
    /// [`Invalid`] if the name is too long.
    pub fn parse_name(text: String) -> Result<Option<Self>, Refusal> {
        Self::parse("customKeyStoreName", text, 256)
    }

    fn parse(field: &'static str, text: String, max: usize) -> Result<Option<Self>, Refusal> {
        check_len(field, text.len(), 0, max, "")?;
        Ok(Some(Self(text)).filter(|given| !given.0.is_empty()))
    }

    pub(crate) fn as_str(&self) -> &str {
        &self.0
    }
}

/// The longest key policy accepted by the AWS KMS API.
const POLICY_CHARS_MAX: usize = 131_072;

/// Checks only the length of a replica's policy, since no replica is ever created.
pub(crate) fn check_policy_len(text: &str) -> Result<(), Refusal> {
    Ok(check_len("policy", text.chars().count(), 0, POLICY_CHARS_MAX, "")?)
}
