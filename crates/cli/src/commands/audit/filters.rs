//! The filters of `conclave audit list`, and warnings for filters that hide entries by mistake.
//!
//! An auditor reads an empty list as "this never happened". The node accepts the usual spellings of
//! a name, and this module explains the remaining causes.

use std::{
    str::FromStr,
    time::{Duration, SystemTime},
};

use clap::Args;
use conclave_audit::{
    Utc,
    action::{ActionName, AuditAction},
};
use conclave_input::time::DAY_MS;
use conclave_input::time::{Direction, Precision, Time, TimeError, Timestamp, parse_time};
use conclave_kms::AccessKeyId;

use crate::{error::CliError, key_arg::is_alias, time::PastTime};

#[derive(Debug, Default, Args)]
pub(super) struct TextFilters {
    /// Only entries of this principal: a name, the ARN of a user, an access key id,
    /// oidc/ISSUER/SUBJECT, or node/NAME.
    #[arg(long, value_name = "NAME")]
    pub(super) principal: Option<String>,
    /// Only this action, for instance Encrypt or kms:Encrypt.
    #[arg(long)]
    pub(super) action: Option<String>,
    /// Only entries with this text under RESOURCES, such as n1 or principal/alice, or with its ARN.
    #[arg(long, conflicts_with = "any_key")]
    pub(super) resource: Option<String>,
}

impl TextFilters {
    /// `found_nothing`: whether the search has found no entry.
    pub(super) fn warnings(&self, found_nothing: bool) -> Vec<String> {
        let mut warnings = Vec::new();
        let Self { principal, action, resource } = self;
        for (flag, value) in [("principal", principal), ("action", action), ("resource", resource)]
        {
            let Some(value) = value.as_deref() else { continue };
            let cause = match flag {
                _ if value.is_empty() => "an empty filter matches every entry",
                "resource" if is_alias(value) => {
                    "the uses of a key are logged under the key, not under the alias; use --key"
                }
                _ if !found_nothing => continue,
                "principal" if AccessKeyId::parse(value).is_some() => {
                    "no entry matches. A mistyped id looks unused too, so compare with `conclave access-key list --all`"
                }
                "principal" => {
                    "no entry matches. Check the name with `conclave principal list`; a node is node/NAME"
                }
                "resource" => {
                    "no entry matches. Give the whole name, such as principal/alice or role/auditor, or use --key"
                }
                _ if is_known_action(value) => continue,
                _ => {
                    "this version has no such action. Actions have names like Decrypt or CreateKey"
                }
            };
            warnings.push(format!("--{flag} {value:?}: {cause}"));
        }
        warnings
    }
}

fn is_known_action(text: &str) -> bool {
    let mut names = AuditAction::ALL.iter().map(|it| it.name());
    ActionName::parse(text).is_some_and(|wanted| names.any(|name| wanted.matches(name)))
}

/// A [`PastTime`] with its precision, which decides where a period ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum AuditTime {
    /// Midnight, in milliseconds since the Unix epoch.
    Date(u64),
    /// The first millisecond of a second. Tables show times in this form.
    Second(u64),
    Exact(PastTime),
}

impl FromStr for AuditTime {
    type Err = TimeError;

    fn from_str(text: &str) -> Result<Self, TimeError> {
        Ok(match parse_time(text, Direction::Past)? {
            Time::Absolute(Timestamp { unix_ms, precision: Precision::Day }) => Self::Date(unix_ms),
            Time::Absolute(Timestamp { unix_ms, precision: Precision::Second }) => {
                Self::Second(unix_ms)
            }
            _ => Self::Exact(text.parse()?),
        })
    }
}

impl AuditTime {
    fn first_ms(self, now_ms: u64) -> u64 {
        match self {
            Self::Date(ms) | Self::Second(ms) => ms,
            Self::Exact(time) => time.ms(SystemTime::UNIX_EPOCH + Duration::from_millis(now_ms)),
        }
    }

    fn last_ms(self, now_ms: u64) -> u64 {
        match self {
            Self::Second(ms) => ms + 999,
            // In a request, 0 means no end.
            Self::Date(_) | Self::Exact(_) => self.first_ms(now_ms).max(1),
        }
    }
}

/// The times of `--since` and `--until`, both inclusive, in milliseconds since the Unix epoch.
#[derive(Debug)]
pub(super) struct Period {
    pub(super) since_ms: Option<u64>,
    pub(super) until_ms: Option<u64>,
    /// The start of the day, if `--until` is a date.
    until_date_ms: Option<u64>,
    now_ms: u64,
}

impl Period {
    /// Refuses a period in which no entry can lie.
    pub(super) fn new(
        since: Option<AuditTime>,
        until: Option<AuditTime>,
        now_ms: u64,
    ) -> Result<Self, CliError> {
        let since_ms = since.map(|since| since.first_ms(now_ms));
        let until_ms = until.map(|until| until.last_ms(now_ms));
        let until_date_ms = until_ms.filter(|_| matches!(until, Some(AuditTime::Date(_))));
        let Some((from, to)) = since_ms.zip(until_ms) else {
            return Ok(Self { since_ms, until_ms, until_date_ms, now_ms });
        };
        if let Some(date_ms) = until_date_ms.filter(|ms| (*ms..ms + DAY_MS).contains(&from)) {
            return Err(CliError::Usage(date_is_midnight(date_ms)));
        }
        if from > to || (from == to && matches!(until, Some(AuditTime::Exact(PastTime::Ago(_))))) {
            return Err(CliError::Usage(format!(
                "--since ({}) is not before --until ({}); give --since the earlier time",
                Utc(from),
                Utc(to)
            )));
        }
        Ok(Self { since_ms, until_ms, until_date_ms, now_ms })
    }

    /// `found_nothing`: whether the search has found no entry.
    pub(super) fn warnings(&self, found_nothing: bool) -> Vec<String> {
        let mut warnings = Vec::new();
        let is_today = |date_ms: u64| date_ms / DAY_MS == self.now_ms / DAY_MS;
        let doubtful_date = self.until_date_ms.filter(|ms| found_nothing || is_today(*ms));
        warnings.extend(doubtful_date.map(date_is_midnight));
        match self.since_ms.filter(|_| found_nothing) {
            Some(ms) if ms > self.now_ms => {
                warnings.push(format!("--since {} is in the future; times are in UTC", Utc(ms)));
            }
            Some(ms) => warnings.push(format!("no entry matches from {} on", Utc(ms))),
            None => {}
        }
        warnings
    }
}

fn date_is_midnight(date_ms: u64) -> String {
    let [day, next_day] = [date_ms, date_ms + DAY_MS].map(|ms| Utc(ms).to_string());
    let [day, next_day] = [&day, &next_day].map(|time| time.split('T').next().unwrap_or_default());
    format!(
        "--until {day} ends at the start of that day (UTC); to include the day, use --until {next_day}"
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    /// 2026-03-01T12:00:00Z.
    const NOW_MS: u64 = 1_772_366_400_000;

    fn period(since: &str, until: &str) -> Result<Period, String> {
        let time = |text: &str| (!text.is_empty()).then(|| text.parse().unwrap());
        Period::new(time(since), time(until), NOW_MS).map_err(|error| error.to_string())
    }

    #[test]
    fn a_printed_time_finds_its_entry() {
        for (printed, first, last) in [
            ("2026-03-01T12:00:00Z", 0, 999),
            ("2026-03-01T12:00:00.112Z", 112, 112),
            ("2026-03-01T13:00:00.112000+01:00", 112, 112),
            ("1772366400112", 112, 112),
        ] {
            let found = period(printed, printed).unwrap();
            assert_eq!(found.since_ms.zip(found.until_ms), Some((NOW_MS + first, NOW_MS + last)));
        }
    }

    #[test]
    fn a_period_without_room_for_an_entry_is_refused() {
        for (since, until, cause) in [
            ("2026-02-28", "2026-02-28", "use --until 2026-03-01"),
            ("2h", "2026-03-01", "use --until 2026-03-02"),
            ("1m", "2h", "is not before --until (2026-03-01T10:00:00.000Z)"),
            ("1d", "1d", "is not before"),
            ("2026-02-28", "2026-02-01", "is not before"),
        ] {
            let error = period(since, until).unwrap_err();
            assert!(error.contains(cause), "{error}");
        }
    }

    #[test]
    fn an_end_in_1970_is_still_an_end() {
        for until in ["1970-01-01", "99999d"] {
            assert_eq!(period("", until).unwrap().until_ms, Some(1));
        }
    }

    #[test]
    fn a_period_that_may_hide_entries_gets_a_warning() {
        let warnings = |since, until, is_empty| period(since, until).unwrap().warnings(is_empty);
        assert!(warnings("2026-02-01", "2026-02-02", false).is_empty());
        assert!(warnings("", "2026-03-01", false)[0].contains("use --until 2026-03-02"));
        assert!(warnings("", "2026-02-02", true)[0].contains("use --until 2026-02-03"));
        assert!(warnings("2026-03-01T13:00:00Z", "", true)[0].contains("in the future"));
        assert!(warnings("3m", "", true)[0].contains("from 2026-03-01T11:57:00.000Z on"));
    }

    #[test]
    fn a_name_that_may_hide_entries_gets_a_warning() {
        let some = |text: &str| Some(text.to_owned());
        let action = |text| TextFilters { action: some(text), ..Default::default() };
        let resource = |text| TextFilters { resource: some(text), ..Default::default() };
        let principal = |text| TextFilters { principal: some(text), ..Default::default() };
        for (filters, found_nothing, cause) in [
            (action("kms:decrypt"), true, None),
            (action("unseal"), true, None),
            (action("MigrateGrant"), true, None),
            (action("conclave:AddLink"), true, None),
            (action("update-link"), true, None),
            (action("kms:SynchronizeMultiRegionKey"), true, None),
            (action("Decrpyt"), true, Some("no such action")),
            (action("OfANewerVersion"), false, None),
            (principal("alice"), false, None),
            (principal("n1"), true, Some("node/NAME")),
            (principal(""), false, Some("matches every entry")),
            (resource("alice"), true, Some("principal/alice")),
            (resource("alias/pay"), false, Some("use --key")),
        ] {
            let warnings = filters.warnings(found_nothing).concat();
            assert!(cause.map_or(warnings.is_empty(), |it| warnings.contains(it)), "{filters:?}");
        }
    }
}
