//! The names of a key.

use conclave_kms::KeyId;

pub(crate) fn is_key_id(text: &str) -> bool {
    KeyId::parse(text).is_some()
}

/// Adds the prefix `alias/` if necessary.
pub(crate) fn alias_name(text: &str) -> String {
    format!("alias/{}", text.strip_prefix("alias/").unwrap_or(text))
}
