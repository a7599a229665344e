//! Schedules around midnight, the end of the week and clock changes.

use conclave_policy::{Schedule, ScheduleError, time_zone_data_version};

fn parse(days: &str, opens: &str, minutes: u32, zone: &str) -> Result<Schedule, ScheduleError> {
    Schedule::parse(
        &days.split_whitespace().map(String::from).collect::<Vec<_>>(),
        opens,
        minutes,
        zone,
    )
}

#[test]
fn a_schedule_follows_the_wall_clock() {
    // In 2026, January 5 is a Monday. Berlin's clocks change on March 29 and October 25.
    for (days, opens, minutes, time, expected) in [
        ("mon fri", "08:00", 600, "2026-01-05T07:59:59.999+01:00", false),
        ("mon fri", "08:00", 600, "2026-01-05T08:00+01:00", true),
        ("mon fri", "08:00", 600, "2026-01-09T17:59:59.999+01:00", true),
        ("mon fri", "08:00", 600, "2026-01-09T18:00+01:00", false),
        ("mon fri", "08:00", 600, "2026-01-06T12:00+01:00", false),
        ("mon fri", "08:00", 600, "2026-07-06T08:00+02:00", true),
        ("sun", "22:00", 480, "2026-01-05T05:59+01:00", true),
        ("sun", "22:00", 480, "2026-01-04T05:59+01:00", false),
        ("sat", "22:00", 480, "2026-03-29T05:59+02:00", true),
        ("sat", "22:00", 480, "2026-03-29T06:00+02:00", false),
        ("sat", "22:00", 480, "2026-10-25T05:59+01:00", true),
        ("sat", "22:00", 480, "2026-10-25T06:00+01:00", false),
        ("sun", "02:30", 60, "2026-03-29T03:00+02:00", true),
        ("sun", "02:00", 30, "2026-10-25T02:15+02:00", true),
        ("sun", "02:00", 30, "2026-10-25T02:15+01:00", true),
        ("mon", "00:00", 10_080, "2026-10-25T23:59+01:00", true),
    ] {
        let schedule = parse(days, opens, minutes, "Europe/Berlin").unwrap();
        let unix_ms = time.parse::<jiff::Timestamp>().unwrap().as_millisecond();
        assert_eq!(
            schedule.is_open(unix_ms.try_into().unwrap()),
            expected,
            "{days} {opens} {time}"
        );
        assert!(!schedule.is_open(u64::MAX));
    }
    assert!(time_zone_data_version() >= "2026");
}

#[test]
fn invalid_schedules_are_refused() {
    assert!(parse("mon", "23:59", 1, "UTC").is_ok());
    assert_eq!(parse("", "08:00", 1, "UTC"), Err(ScheduleError::NoDays));
    assert_eq!(parse("Mon", "08:00", 1, "UTC"), Err(ScheduleError::Day("Mon".into())));
    for opens in ["8:00", "24:00", "08:60", "+8:00", "0800"] {
        assert_eq!(parse("mon", opens, 1, "UTC"), Err(ScheduleError::Opens(opens.into())));
    }
    for minutes in [0, 10_081] {
        assert_eq!(parse("mon", "08:00", minutes, "UTC"), Err(ScheduleError::Minutes(minutes)));
    }
    for zone in ["", "Europe/Atlantis", "Etc/Unknown"] {
        assert_eq!(parse("mon", "08:00", 1, zone), Err(ScheduleError::TimeZone(zone.into())));
    }
}
