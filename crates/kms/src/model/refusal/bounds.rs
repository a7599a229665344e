//! Range checks for the fields of requests, with the error messages of AWS KMS.

use std::borrow::Cow;

use super::invalid::Invalid;

pub(crate) const TAG_KEY_CHARS_MAX: usize = 128;
pub(crate) const TAG_VALUE_CHARS_MAX: usize = 256;

pub(crate) fn is_reserved_tag_key(key: &str) -> bool {
    key.get(..4).is_some_and(|prefix| prefix.eq_ignore_ascii_case("aws:"))
}

/// Checks a length in the field's own unit: bytes, characters or elements.
pub(crate) fn check_len(
    field: impl Into<Cow<'static, str>>,
    len: usize,
    min: usize,
    max: usize,
    hint: &'static str,
) -> Result<(), Invalid> {
    if len > max {
        return Err(Invalid::TooLong { field: field.into(), max, hint });
    }
    if len < min {
        return Err(Invalid::TooShort { field: field.into(), min });
    }
    Ok(())
}

pub(crate) fn check_number(
    field: &'static str,
    value: i32,
    min: u32,
    max: u32,
) -> Result<u32, Invalid> {
    match u32::try_from(value) {
        Ok(value) if (min..=max).contains(&value) => Ok(value),
        Ok(more) if more > max => Err(Invalid::TooLarge { field, value, max }),
        _ => Err(Invalid::TooSmall { field, value, min }),
    }
}

/// Shortens a message of another domain, and removes its control characters.
pub(crate) fn foreign_text(text: &str) -> String {
    const CHARS_MAX: usize = 400;
    text.chars().take(CHARS_MAX).map(|it| if it.is_control() { ' ' } else { it }).collect()
}

/// Shortens a value for an error message, so a request cannot flood the log.
pub(crate) fn truncated(text: &str) -> String {
    const CHARS_MAX: usize = 128;
    text.chars().take(CHARS_MAX).collect()
}
