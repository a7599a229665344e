//! Conversions of Unix time, for certificates and error messages.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use time::OffsetDateTime;

pub(crate) const DAY_SECS: i64 = conclave_input::time::DAY_SECS as i64;

/// The last second that a certificate can name (9999-12-31, RFC 5280 section 4.1.2.5).
const LAST_SECOND: i64 = 253_402_300_799;

/// Whole seconds since 1970, or `None` for a clock that no certificate can express.
pub(crate) fn unix_secs(now: SystemTime) -> Option<i64> {
    let secs = conclave_input::time::unix_secs(now);
    (now >= UNIX_EPOCH && secs <= LAST_SECOND).then_some(secs)
}

/// Converts Unix seconds to a date and time, clamped to the years 1970 to 9999.
pub(crate) fn date_time(unix_secs: i64) -> OffsetDateTime {
    OffsetDateTime::UNIX_EPOCH + Duration::from_secs(unix_secs.clamp(0, LAST_SECOND).unsigned_abs())
}

/// Formats the UTC date, for example `2026-03-01`.
pub(crate) fn day(unix_secs: i64) -> String {
    date_time(unix_secs).date().to_string()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn days_are_utc_and_never_panic() {
        assert_eq!(day(0), "1970-01-01");
        assert_eq!(day(1_772_323_200), "2026-03-01");
        assert_eq!(day(i64::MIN), "1970-01-01");
        assert_eq!(day(i64::MAX), "9999-12-31");
    }
}
