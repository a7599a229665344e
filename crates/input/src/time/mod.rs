//! The grammar of times and durations, for flags, settings and files.
//!
//! The grammar accepts the forms that Conclave and the `aws` command print. A text with two
//! readings, such as a time without a zone, is refused with the reason.
//!
//! The dates in the conditions of a policy follow the grammar of AWS instead, because all nodes of
//! all releases must decide alike.

mod clock;
mod duration;
mod error;
mod scan;
mod timestamp;

use std::time::Duration;

pub use self::clock::{
    DAY, DAY_MS, DAY_SECS, HOUR, HOUR_MS, now_ms, since_epoch, unix_ms, unix_secs, unix_time,
};
pub use self::duration::{parse_count, parse_duration, parse_duration_setting};
pub use self::error::TimeError;
use self::scan::trim;
pub use self::timestamp::{Precision, Timestamp, parse_date, parse_minute_of_day};

/// The side of the present on which a duration counts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Direction {
    /// `15m` means 15 minutes ago.
    Past,
    /// `15m` means in 15 minutes.
    Future,
}

/// A time, as a person has written it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Time {
    /// A time of the calendar.
    Absolute(Timestamp),
    /// The distance from the present, in the [`Direction`] that the caller has given.
    Relative(Duration),
}

/// Parses a [`Timestamp`], `now`, or a duration that counts from the present in `direction`.
///
/// # Errors
/// Also for a duration that names the other direction, such as `2h ago` for a future time.
pub fn parse_time(text: &str, direction: Direction) -> Result<Time, TimeError> {
    let text = trim(text)?;
    if text.eq_ignore_ascii_case("now") {
        return Ok(Time::Relative(Duration::ZERO));
    }
    if timestamp::begins_like_timestamp(text) {
        return Timestamp::parse(text).map(Time::Absolute);
    }
    let past = text.strip_suffix(" ago").or(text.strip_prefix('-'));
    let future =
        text.strip_suffix(" from now").or(text.strip_prefix("in ")).or(text.strip_prefix('+'));
    let duration = match (past, future, direction) {
        (Some(_), _, Direction::Future) => return Err(TimeError::CountsForward),
        (_, Some(_), Direction::Past) => return Err(TimeError::CountsBack),
        _ => past.or(future).unwrap_or(text),
    };
    match parse_duration(duration) {
        Ok(duration) => Ok(Time::Relative(duration)),
        Err(TimeError::NoDuration) => Err(TimeError::NoTime),
        Err(error) => Err(error),
    }
}

#[cfg(test)]
mod tests;
