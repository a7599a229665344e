use ::time::format_description::well_known::Rfc3339;
use ::time::{OffsetDateTime, UtcOffset};
use proptest::prelude::*;

use super::*;

/// 2026-03-01T12:00:00Z.
const NOON_MS: u64 = 1_772_366_400_000;
const MIDNIGHT_MS: u64 = NOON_MS - 12 * 3_600_000;

fn unix_ms(text: &str) -> Option<u64> {
    match parse_time(text, Direction::Past) {
        Ok(Time::Absolute(timestamp)) => Some(timestamp.unix_ms),
        _ => None,
    }
}

#[test]
fn every_printed_time_is_read() {
    use Precision::{Day, Millisecond, Second};
    for (text, unix_ms, precision) in [
        // Conclave: tables, events, JSON, the log, and the name of a backup.
        ("2026-03-01", MIDNIGHT_MS, Day),
        ("2026-03-01T12:00:00Z", NOON_MS, Second),
        ("2026-03-01T12:00:00.112Z", NOON_MS + 112, Millisecond),
        ("1772366400112", NOON_MS + 112, Millisecond),
        ("2026-03-01T12:00:00.112999Z", NOON_MS + 112, Millisecond),
        ("20260301T120000Z", NOON_MS, Second),
        // The `aws` command in versions 2 and 1, and boto3.
        ("2026-03-01T13:00:00.112000+01:00", NOON_MS + 112, Millisecond),
        ("2026-03-01T04:00:00-08:00", NOON_MS, Second),
        ("\"2026-03-01T12:00:00+00:00\"\r\n", NOON_MS, Second),
        ("1772366400.1", NOON_MS + 100, Millisecond),
        ("1772366400", NOON_MS, Second),
        ("2026-03-01 17:30:00.112000+05:30", NOON_MS + 112, Millisecond),
        // GNU date, git and people.
        ("2026-03-01T12:00:00,112000000+00:00", NOON_MS + 112, Millisecond),
        ("2026-03-01 11:30:00 -0030", NOON_MS, Second),
        ("\u{feff}2026-03-01 12:00 UTC", NOON_MS, Second),
        ("2026-03-01t14:00+02", NOON_MS, Second),
        ("2026-03-01 4:00 -8:00", NOON_MS, Second),
        ("20260301", MIDNIGHT_MS, Day),
        ("+2026-03-01", MIDNIGHT_MS, Day),
    ] {
        let expected = Ok(Time::Absolute(Timestamp { unix_ms, precision }));
        assert_eq!(parse_time(text, Direction::Past), expected, "{text}");
        assert_eq!(parse_time(text, Direction::Future), expected, "{text}");
    }
}

#[test]
fn every_printed_duration_is_read() {
    for (text, ms) in [
        ("90s", 90_000),
        ("30 s", 30_000),
        ("1.5s", 1_500),
        ("+500ms", 500),
        ("2000µs", 2),
        ("5 min", 300_000),
        ("2 h", 7_200_000),
        ("2H", 7_200_000),
        ("1h30m", 5_400_000),
        ("1day 1h", 90_000_000),
        ("7 days", 604_800_000),
        ("0", 0),
    ] {
        assert_eq!(parse_duration(text), Ok(Duration::from_millis(ms)), "{text}");
    }
}

#[test]
fn a_refused_time_has_its_true_cause() {
    use TimeError::*;
    for (text, cause) in [
        ("", NoTime),
        ("yesterday", NoTime),
        ("é", NoTime),
        ("2026-03-01T12:00:00", NoZone),
        ("2026-03-01 12:00", NoZone),
        ("2026-03-01 12:00:00 CST", ZoneName),
        ("2026-03-01T12:00:00 01:00", Offset),
        ("2026-03-01T12:00:00+1", Offset),
        ("2026-03-01T12:00:00+01:60", Offset),
        ("2026-03-01T12:00:00.+12Z", Offset),
        ("2026-03-01T24:00:00Z", TimeOfDay),
        ("2026-03-01 01:00 PM", TimeOfDay),
        ("2026-03-01T12:30.5Z", TimeOfDay),
        ("2026-03-01T", TimeOfDay),
        ("01/03/2026", DateOrder),
        ("1.3.2026 12:00", DateOrder),
        ("2026-3-1", NoDate),
        ("2026-03-01.112Z", NoDate),
        ("2025-02-29", NoSuchDay),
        ("12:00", TimeWithoutDate),
        ("1969-12-31", Before1970),
        ("1970-01-01T00:00:00+01:00", Before1970),
        ("30", BareNumber),
        ("2026", BareNumber),
        ("17723664001", BareNumber),
        ("in 2h", CountsBack),
        ("5M", MinutesOrMonths),
        (&"1".repeat(257), TooLong { bytes_max: 256 }),
    ] {
        assert_eq!(parse_time(text, Direction::Past), Err(cause), "{text}");
    }
}

#[test]
fn a_refused_duration_has_its_true_cause() {
    use TimeError::*;
    for (text, cause) in [
        ("", NoDuration),
        ("h", NoDuration),
        ("1.h", NoDuration),
        ("1h, 2m", NoDuration),
        ("30", NoUnit),
        ("1h30", NoUnit),
        ("3 fortnights", UnknownUnit),
        ("5M", MinutesOrMonths),
        ("1 30m", SpaceInNumber),
        ("1,5h", CommaInNumber),
        ("1:30", ColonInDuration),
        ("PT15M", IsoDuration),
        ("-1s", Negative),
        ("18446744073709551615s 1000000000ns", Overflow),
        (&format!("{}y", "9".repeat(38)), Overflow),
    ] {
        assert_eq!(parse_duration(text), Err(cause), "{text}");
    }
}

#[test]
fn a_duration_counts_only_in_the_direction_of_its_flag() {
    let two_hours = Ok(Time::Relative(Duration::from_secs(7_200)));
    for text in ["2h ago", "-2h"] {
        assert_eq!(parse_time(text, Direction::Past), two_hours);
        assert_eq!(parse_time(text, Direction::Future), Err(TimeError::CountsForward));
    }
    for text in ["in 2 hours", "2h from now", "+2h"] {
        assert_eq!(parse_time(text, Direction::Future), two_hours);
        assert_eq!(parse_time(text, Direction::Past), Err(TimeError::CountsBack));
    }
    assert_eq!(parse_time("now", Direction::Past), Ok(Time::Relative(Duration::ZERO)));
}

#[test]
fn a_count_is_a_number_or_a_duration_of_whole_units() {
    let day = Duration::from_secs(86_400);
    for text in ["14", "14.0", "14d", "2w", "336h"] {
        assert_eq!(parse_count(text, day), Ok(14), "{text}");
    }
    for text in ["36h", "0.5", "1.5"] {
        assert_eq!(parse_count(text, day), Err(TimeError::NotWhole { unit: "days" }), "{text}");
    }
    assert_eq!(parse_count("1d12", day), Err(TimeError::NoUnit));
    assert_eq!(parse_count("99999999999999999999", day), Err(TimeError::Overflow));
}

#[test]
fn a_time_of_day_needs_no_leading_zero_and_no_seconds() {
    for text in ["8:05", "08:05", " 08:05 ", "08:05:00", "0805"] {
        assert_eq!(parse_minute_of_day(text), Ok(8 * 60 + 5), "{text}");
    }
    for text in ["", "8", "805", "8:5", "8.05", "24:00", "08:60", "8:05 PM", "08:05:30", "08:05Z"] {
        assert_eq!(parse_minute_of_day(text), Err(TimeError::NoMinuteOfDay), "{text}");
    }
}

proptest! {
    /// Released configurations were read by humantime.
    #[test]
    fn a_released_setting_keeps_its_meaning(
        text in " ?([0-9]{1,4}( [0-9])?(\\.[0-9]{1,3})? ?(nanos|nsec|ns|usec|us|µs|millis|msec|ms|\
            seconds?|secs?|s|minutes?|mins?|m|hours?|hrs?|h|days?|d|weeks?|wks?|w|months?|M|years?|\
            yrs?|y) ?){1,3}"
    ) {
        let (duration, _) = parse_duration_setting(&text).unwrap();
        if let Ok(released) = humantime::parse_duration(&text) {
            prop_assert_eq!(duration, released);
        }
    }

    #[test]
    fn a_formatted_duration_is_read_back(seconds in 0..1_u64 << 40, ns in 0..1_000_000_000_u32) {
        let duration = Duration::new(seconds, ns);
        for text in [humantime::format_duration(duration).to_string(), format!("{duration:?}")] {
            prop_assert_eq!(parse_duration(&text), Ok(duration), "{}", text);
        }
    }

    #[test]
    fn a_formatted_time_is_read_back_in_every_zone(
        ms in 100_000_000_000..10_000_000_000_000_u64,
        offset_minutes in -1_439..=1_439_i32,
    ) {
        let time = OffsetDateTime::from_unix_timestamp_nanos(i128::from(ms) * 1_000_000).unwrap();
        let offset = UtcOffset::from_whole_seconds(offset_minutes * 60).unwrap();
        let text = time.to_offset(offset).format(&Rfc3339).unwrap();
        let seconds = format!("{}.{:03}", ms / 1_000, ms % 1_000);
        for text in [text.replace('T', " "), text, ms.to_string(), seconds] {
            prop_assert_eq!(unix_ms(&text), Some(ms), "{}", text);
        }
    }

    /// No text is both a time of the calendar and a duration, and no text causes a panic.
    #[test]
    fn a_text_has_at_most_one_reading(text in "[-+:., 0-9TZsmhMé]{0,24}") {
        prop_assert!(unix_ms(&text).is_none() || parse_duration(&text).is_err());
    }
}
