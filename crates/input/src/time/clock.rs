//! The units of time, and this machine's clock as Unix time.

use std::time::{Duration, SystemTime};

/// An hour.
pub const HOUR: Duration = Duration::from_hours(1);
/// A day of 24 hours: Conclave counts in UTC, without leap seconds.
pub const DAY: Duration = Duration::from_hours(24);
/// [`HOUR`] in milliseconds.
pub const HOUR_MS: u64 = HOUR.as_secs() * 1000;
/// [`DAY`] in milliseconds.
pub const DAY_MS: u64 = DAY.as_secs() * 1000;
/// [`DAY`] in seconds, in the type that converts to all others without loss.
pub const DAY_SECS: u32 = DAY.as_secs() as u32;

/// The time from 1970 until `time`, or zero for an earlier time.
#[expect(clippy::disallowed_methods, reason = "the one conversion")]
pub fn since_epoch(time: SystemTime) -> Duration {
    time.duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default()
}

/// `time` in Unix milliseconds.
pub fn unix_ms(time: SystemTime) -> u64 {
    u64::try_from(since_epoch(time).as_millis()).unwrap_or(u64::MAX)
}

/// `time` in Unix seconds, for comparison with the dates of certificates.
pub fn unix_secs(time: SystemTime) -> i64 {
    i64::try_from(since_epoch(time).as_secs()).unwrap_or(i64::MAX)
}

/// The time since 1970 by this machine's clock. A node decides by cluster time instead.
pub fn unix_time() -> Duration {
    since_epoch(SystemTime::now())
}

/// [`unix_time`] in milliseconds.
pub fn now_ms() -> u64 {
    unix_ms(SystemTime::now())
}
