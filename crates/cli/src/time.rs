//! Formats times in UTC, and adapts the grammar of [`conclave_input::time`] to flags.

use std::ops::RangeInclusive;
use std::str::FromStr;
use std::time::{Duration, SystemTime};

pub(crate) use conclave_analysis::text::{duration, utc, utc_secs};
use conclave_input::time::unix_ms;
pub(crate) use conclave_input::time::{DAY, HOUR, now_ms};
use conclave_input::time::{Direction, Time, TimeError, parse_count, parse_duration, parse_time};

use crate::error::CliError;

pub(crate) const SECOND: Duration = Duration::from_secs(1);

/// A past time on the command line: `2026-03-01T12:00:00Z`, `2026-03-01`, or `15m` ago.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum PastTime {
    /// Milliseconds since the Unix epoch.
    At(u64),
    /// Milliseconds before now.
    Ago(u64),
}

impl PastTime {
    /// Like [`Self::ms`], and refuses a time in the future as the value of `flag`.
    pub(crate) fn checked_ms(self, flag: &str) -> Result<u64, CliError> {
        match self.ms(SystemTime::now()) {
            ms if ms > now_ms() => Err(CliError::Usage(format!(
                "{flag} ({}) is in the future; give a past time, in UTC",
                utc(ms)
            ))),
            ms => Ok(ms),
        }
    }

    /// Milliseconds since the Unix epoch.
    pub(crate) fn ms(self, now: SystemTime) -> u64 {
        match self {
            Self::At(ms) => ms,
            Self::Ago(ms) => unix_ms(now).saturating_sub(ms),
        }
    }
}

impl FromStr for PastTime {
    type Err = TimeError;

    fn from_str(text: &str) -> Result<Self, TimeError> {
        Ok(match parse_time(text, Direction::Past)? {
            Time::Absolute(time) => Self::At(time.unix_ms),
            Time::Relative(duration) => Self::Ago(to_ms(duration)?),
        })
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
    type Err = TimeError;

    fn from_str(text: &str) -> Result<Self, TimeError> {
        Ok(match parse_time(text, Direction::Future)? {
            Time::Absolute(time) => Self::At(time.unix_ms),
            Time::Relative(duration) => Self::In(to_ms(duration)?),
        })
    }
}

/// Parses a duration such as `90s`, `15m`, `2h` or `7d` into whole seconds.
pub(crate) fn parse_seconds(text: &str) -> Result<u32, String> {
    let seconds = parse_duration(text).and_then(|duration| match duration.subsec_nanos() {
        0 => u32::try_from(duration.as_secs()).map_err(|_| TimeError::Overflow),
        _ => Err(TimeError::NotWhole { unit: "seconds" }),
    });
    seconds.map_err(|error| error.to_string())
}

/// Parses a duration such as `500ms` or `2s` into milliseconds.
pub(crate) fn parse_ms(text: &str) -> Result<u64, TimeError> {
    parse_duration(text).and_then(to_ms)
}

/// The parser for a flag that names its unit. `--days` takes `14`, `14d` and `2w` alike.
pub(crate) fn count_of<T: TryFrom<u64>>(
    unit: Duration,
    allowed: RangeInclusive<u64>,
) -> impl Fn(&str) -> Result<T, String> + Clone {
    move |text| {
        let count = parse_count(text, unit).map_err(|error| error.to_string())?;
        let checked = T::try_from(count).ok().filter(|_| allowed.contains(&count));
        checked.ok_or_else(|| format!("{count} is not in {}..={}", allowed.start(), allowed.end()))
    }
}

/// The time of this machine in seconds, for comparison with the dates of certificates.
pub(crate) fn now_secs() -> i64 {
    i64::try_from(now_ms() / 1000).unwrap_or(i64::MAX)
}

fn to_ms(duration: Duration) -> Result<u64, TimeError> {
    u64::try_from(duration.as_millis()).map_err(|_| TimeError::Overflow)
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
        let now = SystemTime::UNIX_EPOCH + Duration::from_millis(5);
        assert_eq!("2d".parse::<FutureTime>().map(|until| until.ms(now)), Ok(172_800_005));
        assert_eq!("1970-01-02".parse::<FutureTime>().map(|until| until.ms(now)), Ok(86_400_000));
    }

    #[test]
    fn a_flag_never_rounds_a_duration_to_its_unit() {
        assert_eq!(parse_seconds("1h 30m"), Ok(5_400));
        assert!(parse_seconds("1500ms").unwrap_err().contains("whole number of seconds"));
        assert!(parse_seconds("200years").unwrap_err().contains("too long"));
        let days = count_of::<i32>(DAY, 7..=30);
        assert_eq!([days("14"), days("2w")], [Ok(14), Ok(14)]);
        assert_eq!(days("5w"), Err("35 is not in 7..=30".to_owned()));
        assert!(days("200h").unwrap_err().contains("whole number of days"));
    }
}
