//! Formats and parses times, always in UTC.

use std::{str::FromStr, time::SystemTime};

use thiserror::Error;
use time::{UtcDateTime, format_description::BorrowedFormatItem, macros::format_description};

const FORMAT: &[BorrowedFormatItem<'_>] =
    format_description!("[year]-[month]-[day]T[hour]:[minute]:[second]Z");

/// Milliseconds since the Unix epoch as `2026-03-01T12:00:00Z`, or `-` for none.
pub(crate) fn utc(ms: u64) -> String {
    if ms == 0 {
        return "-".to_owned();
    }
    utc_secs(i64::try_from(ms / 1000).unwrap_or(i64::MAX))
}

/// Seconds since the Unix epoch as `2026-03-01T12:00:00Z`.
pub(crate) fn utc_secs(secs: i64) -> String {
    let nearest_valid = if secs < 0 { UtcDateTime::MIN } else { UtcDateTime::MAX };
    let time = UtcDateTime::from_unix_timestamp(secs).unwrap_or(nearest_valid);
    time.format(FORMAT).expect("a date and time has all components of the format")
}

/// A past time on the command line: `2026-03-01T12:00:00Z`, `2026-03-01`, or `15m` ago.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum PastTime {
    /// Milliseconds since the Unix epoch.
    At(u64),
    /// Milliseconds before now.
    Ago(u64),
}

impl PastTime {
    /// Milliseconds since the Unix epoch.
    pub(crate) fn ms(self, now: SystemTime) -> u64 {
        let now = now.duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default().as_millis();
        match self {
            Self::At(ms) => ms,
            Self::Ago(ms) => u64::try_from(now).unwrap_or(u64::MAX).saturating_sub(ms),
        }
    }
}

impl FromStr for PastTime {
    type Err = PastTimeError;

    fn from_str(text: &str) -> Result<Self, PastTimeError> {
        parse_relative(text).or_else(|| parse_absolute(text)).ok_or(PastTimeError)
    }
}

/// A future time on the command line: `2026-03-01T12:00:00Z`, `2026-03-01`, or `30d` from now.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum FutureTime {
    /// Milliseconds since the Unix epoch.
    At(u64),
    /// Milliseconds from now.
    In(u64),
}

impl FutureTime {
    /// Milliseconds since the Unix epoch.
    pub(crate) fn ms(self, now: SystemTime) -> u64 {
        match self {
            Self::At(ms) => ms,
            Self::In(ms) => PastTime::Ago(0).ms(now).saturating_add(ms),
        }
    }
}

impl FromStr for FutureTime {
    type Err = FutureTimeError;

    fn from_str(text: &str) -> Result<Self, FutureTimeError> {
        match text.parse() {
            Ok(PastTime::At(ms)) => Ok(Self::At(ms)),
            Ok(PastTime::Ago(ms)) => Ok(Self::In(ms)),
            Err(PastTimeError) => Err(FutureTimeError),
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
#[error(
    "write a time as 2026-03-01T12:00:00Z or 2026-03-01 (UTC), or as 90s, 15m, 2h, 7d from now"
)]
pub(crate) struct FutureTimeError;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
#[error("write a time as 2026-03-01T12:00:00Z or 2026-03-01 (UTC), or as 90s, 15m, 2h, 7d ago")]
pub(crate) struct PastTimeError;

/// Parses a duration such as `90s`, `15m`, `2h` or `7d` into seconds.
pub(crate) fn parse_seconds(text: &str) -> Result<u32, String> {
    let Some(PastTime::Ago(ms)) = parse_relative(text) else {
        return Err("write a duration as 90s, 15m, 2h or 7d".to_owned());
    };
    u32::try_from(ms / 1000).map_err(|_| "the duration is too long".to_owned())
}

/// Formats seconds for [`parse_seconds`], in the largest unit that leaves no remainder.
pub(crate) fn duration(seconds: u32) -> String {
    let units = [(86_400, 'd'), (3_600, 'h'), (60, 'm')];
    let (size, unit) =
        units.into_iter().find(|(size, _)| seconds.is_multiple_of(*size)).unwrap_or((1, 's'));
    format!("{}{unit}", seconds / size)
}

/// The time of this machine, in milliseconds since the Unix epoch.
pub(crate) fn now_ms() -> u64 {
    PastTime::Ago(0).ms(SystemTime::now())
}

/// The time of this machine in seconds, for comparison with the dates of certificates.
pub(crate) fn now_secs() -> i64 {
    i64::try_from(now_ms() / 1000).unwrap_or(i64::MAX)
}

fn parse_relative(text: &str) -> Option<PastTime> {
    let (number, unit) = text.split_at_checked(text.len().checked_sub(1)?)?;
    let unit_ms = match unit {
        "s" => 1_000,
        "m" => 60_000,
        "h" => 3_600_000,
        "d" => 86_400_000,
        _ => return None,
    };
    digits(number).and_then(|number| number.checked_mul(unit_ms)).map(PastTime::Ago)
}

fn parse_absolute(text: &str) -> Option<PastTime> {
    let midnight = if text.contains('T') { "" } else { "T00:00:00Z" };
    let time = UtcDateTime::parse(&format!("{text}{midnight}"), FORMAT).ok()?;
    let secs = u64::try_from(time.unix_timestamp()).ok()?;
    Some(PastTime::At(secs * 1000))
}

fn digits(text: &str) -> Option<u64> {
    let digits = !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit());
    digits.then(|| text.parse().ok()).flatten()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_are_shown_in_utc() {
        assert_eq!(utc(0), "-");
        assert_eq!(utc(951_782_400_001), "2000-02-29T00:00:00Z");
        assert_eq!(utc_secs(1_772_366_400), "2026-03-01T12:00:00Z");
        assert!(utc(u64::MAX).ends_with('Z'), "the largest time does not overflow");
    }

    #[test]
    fn times_are_read_in_utc() {
        for (text, when) in [
            ("2000-02-29", PastTime::At(951_782_400_000)),
            ("2026-03-01T12:00:00Z", PastTime::At(1_772_366_400_000)),
            ("90s", PastTime::Ago(90_000)),
            ("7d", PastTime::Ago(604_800_000)),
        ] {
            assert_eq!(text.parse(), Ok(when), "{text}");
        }
        for bad in [
            "",
            "s",
            "-1s",
            "2025-02-29",
            "2026-3-1",
            "2026-03-01T12:00:00",
            "1969-12-31",
            "2026-03-01T24:00:00Z",
            "99999999999999999999s",
            "é",
        ] {
            assert_eq!(bad.parse::<PastTime>(), Err(PastTimeError), "{bad}");
            assert_eq!(bad.parse::<FutureTime>(), Err(FutureTimeError), "{bad}");
        }
        let now = SystemTime::UNIX_EPOCH + std::time::Duration::from_millis(5);
        assert_eq!("2d".parse::<FutureTime>().map(|until| until.ms(now)), Ok(172_800_005));
        assert_eq!("1970-01-02".parse::<FutureTime>().map(|until| until.ms(now)), Ok(86_400_000));
    }
}
