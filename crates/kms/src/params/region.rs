//! The name of another domain in a request.

use crate::model::refusal::Refusal;
use crate::model::refusal::bounds::check_len;
use crate::model::refusal::invalid::Invalid;

/// The name of a domain as the region of an ARN: 1 to 63 bytes. AWS KMS allows 32.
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
        check_len(field, text.len(), 1, 63, "")?;
        Ok(Self(text))
    }

    pub(crate) fn as_str(&self) -> &str {
        &self.0
    }
}
