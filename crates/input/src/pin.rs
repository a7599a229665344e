//! The content of a file with the PIN of a token.

use zeroize::Zeroizing;

use crate::encoding::{TextError, decode_verbatim};
use crate::error::Limit;

/// Room for the longest PIN in UTF-16, with blank lines.
const PIN_FILE_BYTES_MAX: usize = 1024;
/// The limit for a PIN file.
pub const PIN_FILE: Limit = Limit::new("a PIN file", PIN_FILE_BYTES_MAX);

/// The meanings of a PIN file.
pub struct SavedPin {
    /// Without a byte order mark and the last line end.
    pub likely: Zeroizing<String>,
    /// A byte order mark, a blank line or a last space is usually an editor's work, but may be part
    /// of the PIN. Only the token can tell.
    pub other: Option<Zeroizing<String>>,
}

/// Decodes the bytes of a PIN file.
///
/// # Errors
/// If the bytes are neither UTF-8 nor marked UTF-16.
pub fn decode_pin(saved: &[u8]) -> Result<SavedPin, TextError> {
    let decoded = decode_verbatim(saved)?;
    let clean = decoded.trim_end_matches(['\r', '\n']);
    let literal = str::from_utf8(saved).map_or(clean, |text| {
        let line = text.strip_suffix('\n').unwrap_or(text);
        line.strip_suffix('\r').unwrap_or(line)
    });
    let has_mark = decoded.len() != saved.len();
    let (likely, other) = if has_mark { (clean, literal) } else { (literal, clean) };
    let other = if other == likely { clean.trim_ascii_end() } else { other };
    Ok(SavedPin {
        likely: Zeroizing::new(likely.to_owned()),
        other: (other != likely).then(|| Zeroizing::new(other.to_owned())),
    })
}
