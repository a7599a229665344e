//! The steps that all parsers of the grammar share.

use super::error::TimeError;

/// No time or duration comes near this length.
const TEXT_BYTES_MAX: usize = 256;

/// Removes white space and a byte order mark, and the quotes of a value from JSON output.
pub(super) fn trim(text: &str) -> Result<&str, TimeError> {
    if text.len() > TEXT_BYTES_MAX {
        return Err(TimeError::TooLong { bytes_max: TEXT_BYTES_MAX });
    }
    let text = text.trim_start_matches('\u{feff}').trim();
    Ok(text.strip_prefix('"').and_then(|rest| rest.strip_suffix('"')).unwrap_or(text))
}

/// Splits `text` after its leading ASCII digits.
pub(super) fn split_digits(text: &str) -> (&str, &str) {
    text.split_at(text.bytes().take_while(u8::is_ascii_digit).count())
}
