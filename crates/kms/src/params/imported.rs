//! Descriptions and ids of imported key material.

use crate::model::refusal::Refusal;
use crate::model::refusal::bounds::{check_len, truncated};
use crate::model::refusal::invalid::Invalid;

const DESCRIPTION_CHARS_MAX: usize = 256;
const DESCRIPTION_PATTERN: &str = r"^[a-zA-Z0-9:/_\s.-]+$";
const ID_LEN: usize = 64;
const ID_PATTERN: &str = "^[a-f0-9]+$";

/// At most 256 of a-z, A-Z, 0-9, `:`, `/`, `_`, `.`, `-` and white space.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MaterialDescription(String);

impl MaterialDescription {
    /// Parses an optional description.
    ///
    /// # Errors
    /// [`Invalid`] if the text is too long or has invalid characters.
    pub fn parse_optional(text: String) -> Result<Option<Self>, Refusal> {
        const FIELD: &str = "keyMaterialDescription";
        let plain = |b: u8| b.is_ascii_alphanumeric() || b":/_.- \t\n\x0b\x0c\r".contains(&b);
        if text.is_empty() {
            return Ok(None);
        }
        check_len(FIELD, text.len(), 0, DESCRIPTION_CHARS_MAX, "")?;
        if !text.bytes().all(plain) {
            let value = truncated(&text);
            let pattern = DESCRIPTION_PATTERN;
            return Err(Invalid::Pattern { field: FIELD, value, pattern }.into());
        }
        Ok(Some(Self(text)))
    }

    pub(crate) fn as_str(&self) -> &str {
        &self.0
    }
}

/// The id of a key material in a request: 64 lower-case hex digits.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MaterialIdText(String);

impl MaterialIdText {
    /// Parses an optional id.
    ///
    /// # Errors
    /// [`Invalid`] if the id is malformed.
    pub fn parse_optional(text: &str) -> Result<Option<Self>, Refusal> {
        const FIELD: &str = "keyMaterialId";
        if text.is_empty() {
            return Ok(None);
        }
        check_len(FIELD, text.len(), ID_LEN, ID_LEN, "")?;
        if !text.bytes().all(|b| b.is_ascii_digit() || (b'a'..=b'f').contains(&b)) {
            let (value, pattern) = (truncated(text), ID_PATTERN);
            return Err(Invalid::Pattern { field: FIELD, value, pattern }.into());
        }
        Ok(Some(Self(text.to_owned())))
    }

    pub(crate) fn as_str(&self) -> &str {
        &self.0
    }
}
