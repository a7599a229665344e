//! The names of a key.

use conclave_kms::KeyId;

use crate::error::CallError;

pub(in crate::api) fn is_key_id(text: &str) -> bool {
    KeyId::parse(text).is_some()
}

/// Adds the prefix `alias/` if necessary.
pub(in crate::api) fn alias_name(text: &str) -> String {
    format!("alias/{}", text.strip_prefix("alias/").unwrap_or(text))
}

/// Like [`alias_name`], with a clearer error than the pattern in a node's refusal.
pub(in crate::api) fn parse_alias(text: &str) -> Result<String, CallError> {
    let is_allowed = |it: char| it.is_ascii_alphanumeric() || "/_-".contains(it);
    if text.is_empty() || !text.chars().all(is_allowed) {
        return Err(CallError::invalid("An alias consists of letters, digits, '/', '_' and '-'."));
    }
    Ok(alias_name(text))
}
