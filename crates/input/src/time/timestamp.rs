//! Times of the calendar: ISO 8601 with a zone, a date, or Unix time.

use ::time::format_description::well_known::Iso8601;
use ::time::{Date, Time, UtcOffset};

use super::error::TimeError;
use super::scan::{split_digits, trim};

/// A time of the calendar, from 1970 on.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Timestamp {
    /// Milliseconds since the Unix epoch. Finer digits of the text are dropped.
    pub unix_ms: u64,
    /// The smallest unit of the text. The end of a search includes this whole unit.
    pub precision: Precision,
}

/// The smallest unit of a written time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Precision {
    /// A date alone, which stands for midnight in UTC.
    Day,
    /// Also for a time without seconds.
    Second,
    /// Any fraction of a second.
    Millisecond,
}

impl Timestamp {
    /// Parses a trimmed text for which [`begins_like_timestamp`] holds.
    pub(super) fn parse(text: &str) -> Result<Self, TimeError> {
        if let Some(unix_time) = parse_unix_time(text) {
            return unix_time;
        }
        let (date, rest) = text.split_once(['T', 't', ' ']).unwrap_or((text, ""));
        let is_date_only = date.len() == text.len();
        let date = parse_date(date)?;
        let (time, offset, precision) = if is_date_only {
            (Time::MIDNIGHT, UtcOffset::UTC, Precision::Day)
        } else {
            let (time, precision, zone) = parse_time_of_day(rest.trim_start())?;
            (time, parse_zone(zone.trim_start())?, precision)
        };
        let seconds = date.with_time(time).assume_offset(offset).unix_timestamp();
        let seconds = u64::try_from(seconds).map_err(|_| TimeError::Before1970)?;
        Ok(Self { unix_ms: seconds * 1_000 + u64::from(time.millisecond()), precision })
    }
}

/// Parses a date of ISO 8601, such as `2026-03-01`.
///
/// # Errors
/// Also for a date with the year last, such as `01/03/2026`.
pub fn parse_date(text: &str) -> Result<Date, TimeError> {
    let text = trim(text)?;
    let unsigned = text.strip_prefix('+').filter(|rest| split_digits(rest).0.len() == 4);
    let text = unsigned.unwrap_or(text);
    Date::parse(text, &Iso8601::DATE).map_err(|_| {
        let lengths: Vec<usize> = text.split(['-', '/', '.']).map(str::len).collect();
        let is_iso = text.bytes().all(|byte| byte.is_ascii_digit() || byte == b'-');
        match lengths[..] {
            _ if split_digits(text).1.starts_with(':') => TimeError::TimeWithoutDate,
            [4, 2, 2] | [8] if is_iso => TimeError::NoSuchDay,
            [1 | 2, 1 | 2, 2 | 4] => TimeError::DateOrder,
            _ => TimeError::NoDate,
        }
    })
}

/// Parses a time of day such as `8:00` or `17:30` into the minutes after midnight.
///
/// # Errors
/// Also for a time within a minute, or with a zone.
pub fn parse_minute_of_day(text: &str) -> Result<u32, TimeError> {
    match parse_time_of_day(trim(text)?) {
        Ok((time, Precision::Second, "")) if time.second() == 0 => {
            Ok(u32::from(time.hour()) * 60 + u32::from(time.minute()))
        }
        _ => Err(TimeError::NoMinuteOfDay),
    }
}

/// Whether `text` is meant as a time of the calendar, and not as a duration.
pub(super) fn begins_like_timestamp(text: &str) -> bool {
    let (digits, rest) = split_digits(text.strip_prefix('+').unwrap_or(text));
    match rest.as_bytes() {
        _ if digits.is_empty() => false,
        [] | [b'-' | b'/' | b':', ..] | [b'T' | b't', b'0'..=b'9', ..] => true,
        // Unix time with a fraction or a date with dots, but not `1.5h`.
        [b'.', ..] => matches!(split_digits(&rest[1..]).1.as_bytes(), [] | [b'.', ..]),
        _ => false,
    }
}

/// Parses seconds, as version 1 of the `aws` command prints them, or the milliseconds of Conclave's
/// JSON. The lengths tell them apart between 1973 and 2286. `None` if `text` is no number, or has
/// the eight digits of a date.
fn parse_unix_time(text: &str) -> Option<Result<Timestamp, TimeError>> {
    let (digits, rest) = split_digits(text.strip_prefix('+').unwrap_or(text));
    let (fraction_ms, rest) = split_fraction(rest);
    if !rest.is_empty() {
        return None;
    }
    let number = digits.parse::<u64>();
    let (unix_ms, precision) = match (digits.len(), number, fraction_ms) {
        (8, _, None) => return None,
        (9 | 10, Ok(seconds), None) => (seconds * 1_000, Precision::Second),
        (9 | 10, Ok(seconds), Some(ms)) => {
            (seconds * 1_000 + u64::from(ms), Precision::Millisecond)
        }
        (12 | 13, Ok(ms), None) => (ms, Precision::Millisecond),
        _ => return Some(Err(TimeError::BareNumber)),
    };
    Some(Ok(Timestamp { unix_ms, precision }))
}

/// Parses `HH:MM:SS.FFF` or `HHMMSS.FFF`, with optional seconds and fraction. Also returns the rest.
fn parse_time_of_day(text: &str) -> Result<(Time, Precision, &str), TimeError> {
    let (fields, rest) = split_clock(text).ok_or(TimeError::TimeOfDay)?;
    let (fraction_ms, rest) = split_fraction(rest);
    let (hour, minute, second) = match fields[..] {
        [hour, minute] if fraction_ms.is_none() => (hour, minute, 0),
        [hour, minute, second] => (hour, minute, second),
        _ => return Err(TimeError::TimeOfDay),
    };
    let time = Time::from_hms_milli(hour, minute, second, fraction_ms.unwrap_or(0));
    let precision = fraction_ms.map_or(Precision::Second, |_| Precision::Millisecond);
    Ok((time.map_err(|_| TimeError::TimeOfDay)?, precision, rest))
}

fn parse_zone(text: &str) -> Result<UtcOffset, TimeError> {
    let (sign, offset) = match text.split_at_checked(1) {
        _ if text.is_empty() => return Err(TimeError::NoZone),
        _ if ["Z", "UTC", "GMT"].iter().any(|name| name.eq_ignore_ascii_case(text)) => {
            return Ok(UtcOffset::UTC);
        }
        _ if matches!(text.split(' ').next(), Some("AM" | "PM" | "am" | "pm")) => {
            return Err(TimeError::TimeOfDay);
        }
        Some(("+", offset)) => (1, offset),
        Some(("-", offset)) => (-1, offset),
        _ if text.chars().all(|c| c.is_alphabetic() || "/_".contains(c)) => {
            return Err(TimeError::ZoneName);
        }
        _ => return Err(TimeError::Offset),
    };
    let Some((fields, "")) = split_clock(offset) else { return Err(TimeError::Offset) };
    let [hours, minutes, seconds] =
        [0, 1, 2].map(|at| sign * fields.get(at).map_or(0, |field| field.cast_signed()));
    UtcOffset::from_hms(hours, minutes, seconds).map_err(|_| TimeError::Offset)
}

/// Splits off one to three numbers of two digits, with colons or without. Before a colon, the hour
/// may have one digit.
fn split_clock(text: &str) -> Option<(Vec<u8>, &str)> {
    let length = text.bytes().take_while(|byte| byte.is_ascii_digit() || *byte == b':').count();
    let (clock, rest) = text.split_at(length);
    let fields: Vec<&str> = if clock.contains(':') {
        clock.split(':').collect()
    } else {
        (0..length).step_by(2).map(|at| &clock[at..length.min(at + 2)]).collect()
    };
    let has_short_hour = clock.find(':') == Some(1);
    let mut full_fields = fields.iter().skip(usize::from(has_short_hour));
    if !(1..=3).contains(&fields.len()) || full_fields.any(|field| field.len() != 2) {
        return None;
    }
    Some((fields.iter().map(|field| field.parse().ok()).collect::<Option<_>>()?, rest))
}

/// Splits off a leading fraction of a second, in whole milliseconds. GNU `date` prints a comma.
fn split_fraction(text: &str) -> (Option<u16>, &str) {
    match text.strip_prefix(['.', ',']).map(split_digits) {
        Some((digits, rest)) if !digits.is_empty() => {
            (format!("{digits:0<3.3}").parse().ok(), rest)
        }
        _ => (None, text),
    }
}
