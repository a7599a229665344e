//! Parameters of unsupported AWS KMS features. The values are only bounded and audited.

use crate::model::refusal::Refusal;
use crate::model::refusal::bounds::check_len;

/// The id (up to 64 bytes) or name (up to 256 bytes) of a custom key store.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct KeyStoreName(String);

impl KeyStoreName {
    /// Parses an optional id.
    ///
    /// # Errors
    /// [`Refusal::Invalid`] if the id is too long.
    pub fn parse_id(text: String) -> Result<Option<Self>, Refusal> {
        Self::parse("customKeyStoreId", text, 64)
    }

    /// Parses an optional name.
    ///
    /// # Errors
    /// [`Refusal::Invalid`] if the name is too long.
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
