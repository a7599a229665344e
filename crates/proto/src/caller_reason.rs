//! Why a caller sends a request, for the audit entry.

use std::str::FromStr;
use std::sync::Arc;

/// The header with a [`CallerReason`].
pub const REASON_HEADER: &str = "conclave-reason";

/// A line of 1 to 128 bytes in UTF-8, such as the number of a ticket. It is a mere claim, so no
/// policy can read it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CallerReason(Arc<str>);

/// A text that is no [`CallerReason`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct InvalidReason;

impl CallerReason {
    /// The limit on the length.
    pub const BYTES_MAX: usize = 128;

    /// Parses the value of the header. As in HTTP, spaces at either end are dropped.
    ///
    /// # Errors
    /// If the text is empty, too long or not UTF-8, or has a control character or a line break.
    pub fn parse(bytes: &[u8]) -> Result<Self, InvalidReason> {
        let text = str::from_utf8(bytes).map_err(|_| InvalidReason)?.trim_matches(' ');
        let is_unprintable = |it: char| it.is_control() || matches!(it, '\u{2028}' | '\u{2029}');
        match (1..=Self::BYTES_MAX).contains(&text.len()) && !text.contains(is_unprintable) {
            true => Ok(Self(text.into())),
            false => Err(InvalidReason),
        }
    }

    /// The text.
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl FromStr for CallerReason {
    type Err = InvalidReason;

    fn from_str(text: &str) -> Result<Self, InvalidReason> {
        Self::parse(text.as_bytes())
    }
}

impl std::fmt::Display for InvalidReason {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(
            f,
            "a reason is one line of 1 to {} printable bytes in UTF-8",
            CallerReason::BYTES_MAX
        )
    }
}

impl std::error::Error for InvalidReason {}
