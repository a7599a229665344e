//! Durations: one or more numbers with units, such as `90s`, `1.5h` or `1day 2h`.

use std::time::Duration;

use super::clock::DAY;
use super::error::TimeError;
use super::scan::{split_digits, trim};

const SECOND_NS: u128 = 1_000_000_000;
const DAY_NS: u128 = DAY.as_nanos();
/// 30.44 days.
const MONTH_NS: u128 = 2_630_016 * SECOND_NS;

/// The length of each unit, with its names. The last name is for messages.
const UNITS: [(u128, &[&str]); 10] = [
    (1, &["ns", "nsec", "nanos", "nanosecond", "nanoseconds"]),
    (1_000, &["us", "µs", "usec", "microsecond", "microseconds"]),
    (1_000_000, &["ms", "msec", "millis", "millisecond", "milliseconds"]),
    (SECOND_NS, &["s", "sec", "secs", "second", "seconds"]),
    (60 * SECOND_NS, &["m", "min", "mins", "minute", "minutes"]),
    (3_600 * SECOND_NS, &["h", "hr", "hrs", "hour", "hours"]),
    (DAY_NS, &["d", "day", "days"]),
    (7 * DAY_NS, &["w", "wk", "wks", "week", "weeks"]),
    (MONTH_NS, &["month", "months"]),
    (DAY_NS * 1_461 / 4, &["y", "yr", "yrs", "year", "years"]),
];

/// Further digits of a fraction are less than a nanosecond of any unit.
const FRACTION_DIGITS_MAX: usize = 20;

/// Parses a duration. A month has 30.44 days, and a year has 365.25 days.
///
/// # Errors
/// Also for an ambiguous duration, such as `30` or `5M`.
pub fn parse_duration(text: &str) -> Result<Duration, TimeError> {
    match parse_duration_setting(text)? {
        (duration, None) => Ok(duration),
        (_, Some(ambiguity)) => Err(ambiguity),
    }
}

/// Like [`parse_duration`], but accepts two ambiguous forms that released configurations may have:
/// `M` for months, and a space inside a number. Returns the ambiguity, for a warning.
///
/// # Errors
/// For any other text that is no duration.
pub fn parse_duration_setting(text: &str) -> Result<(Duration, Option<TimeError>), TimeError> {
    let text = trim(text)?;
    let mut rest = text.strip_prefix('+').unwrap_or(text);
    match rest.as_bytes() {
        b"0" => return Ok((Duration::ZERO, None)),
        [b'0'..=b'9', ..] => {}
        [b'-', b'0'..=b'9', ..] => return Err(TimeError::Negative),
        [b'P', b'T' | b'0'..=b'9', ..] => return Err(TimeError::IsoDuration),
        _ => return Err(TimeError::NoDuration),
    }
    let mut total_ns: u128 = 0;
    let mut ambiguity = None;
    while !rest.is_empty() {
        let is_numeric = |c: char| c.is_ascii_digit() || c == '.' || c.is_whitespace();
        let (number, after_number) = split_while(rest, is_numeric);
        let (unit, after_unit) = split_while(after_number, char::is_alphabetic);
        let words: Vec<&str> = number.split_whitespace().collect();
        if words.len() > 1 {
            ambiguity = Some(TimeError::SpaceInNumber);
        }
        let unit_ns = match (unit, after_unit.chars().next()) {
            ("", None) => return Err(TimeError::NoUnit),
            ("", Some(',')) if !words.is_empty() => return Err(TimeError::CommaInNumber),
            ("", Some(':')) => return Err(TimeError::ColonInDuration),
            ("", Some(_)) => return Err(TimeError::NoDuration),
            ("M", _) => {
                ambiguity = Some(TimeError::MinutesOrMonths);
                MONTH_NS
            }
            _ => find_unit(unit)?,
        };
        let part_ns = multiply(&words.concat(), unit_ns)?;
        total_ns = total_ns.checked_add(part_ns).ok_or(TimeError::Overflow)?;
        rest = after_unit.trim_start();
    }
    let seconds = u64::try_from(total_ns / SECOND_NS).map_err(|_| TimeError::Overflow)?;
    Ok((Duration::new(seconds, (total_ns % SECOND_NS) as u32), ambiguity))
}

/// Parses the value of a flag that names its unit, such as `--days`: a plain number, or a duration
/// of whole units. `unit` is a second, an hour or another unit of the grammar.
///
/// # Errors
/// For a text that is neither a number nor such a duration.
pub fn parse_count(text: &str, unit: Duration) -> Result<u64, TimeError> {
    let text = trim(text)?;
    if let Ok(count) = text.parse() {
        return Ok(count);
    }
    let unit_ns = unit.as_nanos();
    let total_ns = match parse_duration(text) {
        // The flag supplies the unit of a plain number, also of `0.5`.
        Err(TimeError::NoUnit)
            if split_while(text, |c| c.is_ascii_digit() || c == '.').1.is_empty() =>
        {
            multiply(text, unit_ns)?
        }
        duration => duration?.as_nanos(),
    };
    if unit_ns == 0 || !total_ns.is_multiple_of(unit_ns) {
        let names = UNITS.iter().find(|(ns, _)| *ns == unit_ns).and_then(|(_, names)| names.last());
        return Err(TimeError::NotWhole { unit: names.copied().unwrap_or("units") });
    }
    u64::try_from(total_ns / unit_ns).map_err(|_| TimeError::Overflow)
}

fn split_while(text: &str, matches: impl Fn(char) -> bool) -> (&str, &str) {
    text.split_at(text.find(|c| !matches(c)).unwrap_or(text.len()))
}

fn find_unit(name: &str) -> Result<u128, TimeError> {
    let has_name = |names: &[&str]| names.iter().any(|known| known.eq_ignore_ascii_case(name));
    let unit = UNITS.iter().find(|(_, names)| has_name(names));
    unit.map(|(ns, _)| *ns).ok_or(TimeError::UnknownUnit)
}

/// The nanoseconds of a decimal `number` of units, rounded down.
fn multiply(number: &str, unit_ns: u128) -> Result<u128, TimeError> {
    let (whole, fraction) = number.split_once('.').unwrap_or((number, "0"));
    if whole.is_empty() || fraction.is_empty() || !split_digits(fraction).1.is_empty() {
        return Err(TimeError::NoDuration);
    }
    let fraction = &fraction[..fraction.len().min(FRACTION_DIGITS_MAX)];
    let value = |digits: &str| digits.parse::<u128>().map_err(|_| TimeError::Overflow);
    let fraction_ns = value(fraction)? * unit_ns / 10_u128.pow(fraction.len() as u32);
    let whole_ns = value(whole)?.checked_mul(unit_ns);
    whole_ns.and_then(|ns| ns.checked_add(fraction_ns)).ok_or(TimeError::Overflow)
}
