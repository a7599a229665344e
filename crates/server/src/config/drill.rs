//! `[drill]`: the conditions under which a node starts a drill, or injects a drill's fault.

use std::ops::RangeInclusive;

use conclave_input::time::parse_date;
use serde::Deserialize;
use time::Date;

use crate::config::error::{ConfigError, check_range};

/// `[drill]` before validation.
#[derive(Debug, Default, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct RawDrill {
    spare_voters_min: Option<u64>,
    backup_hours_max: Option<u64>,
    pause_secs: Option<u64>,
    #[serde(default)]
    blocked_dates: Vec<String>,
}

/// The conditions for drills.
#[derive(Clone, Debug)]
pub struct DrillSettings {
    /// The voters beyond a majority that must remain during the fault.
    pub spare_voters_min: u64,
    /// The highest age of the newest verified backup.
    pub backup_hours_max: u64,
    /// The shortest time between the end of a fault and the start of the next drill.
    pub pause_secs: u64,
    /// The days without drills, in UTC.
    pub blocked_dates: Vec<RangeInclusive<Date>>,
}

impl DrillSettings {
    pub(super) fn check(raw: &RawDrill) -> Result<Self, ConfigError> {
        let RawDrill { spare_voters_min, backup_hours_max, pause_secs, blocked_dates } = raw;
        let blocked_dates = blocked_dates.iter().map(|text| parse_dates(text));
        Ok(Self {
            spare_voters_min: check_range("drill.spare_voters_min", *spare_voters_min, 0, 0, 255)?,
            backup_hours_max: check_range(
                "drill.backup_hours_max",
                *backup_hours_max,
                24,
                1,
                8_760,
            )?,
            pause_secs: check_range("drill.pause_secs", *pause_secs, 60, 0, 31_536_000)?,
            blocked_dates: blocked_dates.collect::<Result<_, _>>()?,
        })
    }
}

fn parse_dates(text: &str) -> Result<RangeInclusive<Date>, ConfigError> {
    let key = "drill.blocked_dates";
    let parse = |date| {
        parse_date(date).map_err(|source| ConfigError::Time { key, value: text.to_owned(), source })
    };
    let (first, last) = text.split_once("..").unwrap_or((text, text));
    let dates = parse(first)?..=parse(last)?;
    if dates.is_empty() {
        let expected = "takes a range with the earlier date first, such as 2026-12-20..2027-01-06";
        return Err(ConfigError::Value { key, value: text.to_owned(), expected });
    }
    Ok(dates)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn blocked_dates_are_days_or_ordered_ranges() {
        for good in ["2027-03-31", "2026-12-20..2027-01-06"] {
            assert!(parse_dates(good).is_ok(), "{good}");
        }
        for bad in ["", "2027-02-30", "31.03.2027", "2027-01-06..2026-12-20", "2027-01-06.."] {
            assert!(parse_dates(bad).is_err(), "{bad}");
        }
    }
}
