//! What an account learns about a key that it has destroyed.

use std::fmt;
use std::time::{Duration, UNIX_EPOCH};

/// The end of the year 9999, the last time that RFC 3339 can write.
const TIME_SECONDS_MAX: u64 = 253_402_300_799;

/// A destroyed key of the caller's account.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DestroyedKey {
    pub(crate) arn: String,
    /// Unix time.
    pub(crate) destroyed_ms: u64,
}

impl DestroyedKey {
    /// The time of the destruction, such as `2026-03-01T12:00:00Z`.
    pub(crate) fn time(&self) -> String {
        let seconds = (self.destroyed_ms / 1000).min(TIME_SECONDS_MAX);
        humantime::format_rfc3339_seconds(UNIX_EPOCH + Duration::from_secs(seconds)).to_string()
    }
}

/// Begins like the message of AWS KMS for a missing key.
impl fmt::Display for DestroyedKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Key '{}' does not exist, because it was destroyed on {}", self.arn, self.time())
    }
}
