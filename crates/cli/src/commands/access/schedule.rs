//! `conclave schedule`: manages the weekly schedules in the access settings.

use clap::{Args, Subcommand};
use conclave_input::time::parse_minute_of_day;
use conclave_inspect::access::load_settings;
use conclave_proto::v1::Schedule;
use serde::Deserialize;
use serde_json::json;

use super::settings;
use crate::{
    app::App,
    error::CliError,
    output::table,
    time::{duration, parse_seconds},
};

const DAYS: [&str; 7] =
    ["monday", "tuesday", "wednesday", "thursday", "friday", "saturday", "sunday"];
/// The cluster names a day by this many letters.
const DAY_LETTERS: usize = 3;

#[derive(Debug, Subcommand)]
pub(crate) enum ScheduleCommand {
    /// Create or replace a schedule. Needs approvals if the domain has approvers.
    Set {
        /// The value of conclave:Schedules while the schedule is open.
        name: String,
        #[command(flatten)]
        schedule: ScheduleArgs,
    },
    /// List schedules.
    List,
    /// Delete a schedule. For policies, a deleted schedule is always closed.
    Delete {
        /// The name of the schedule.
        name: String,
    },
}

/// A schedule on the command line, or in a file of `conclave apply`.
#[derive(Debug, Args, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct ScheduleArgs {
    /// The days on which the schedule opens, such as mon-fri or mon,wed,sat-sun.
    #[arg(long)]
    days: String,
    /// The local time of the opening.
    #[arg(long, value_name = "HH:MM")]
    opens: String,
    /// The time until the schedule closes, such as 10h or 90m.
    #[arg(long = "for", value_name = "DURATION")]
    #[serde(rename = "for")]
    duration: String,
    /// An IANA time zone, such as Europe/Berlin.
    #[arg(long, value_name = "ZONE")]
    time_zone: String,
}

impl ScheduleArgs {
    pub(super) fn to_proto(&self) -> Result<Schedule, String> {
        let seconds = parse_seconds(&self.duration).map_err(|error| format!("for: {error}"))?;
        let opens = parse_minute_of_day(&self.opens).map_err(|error| format!("opens: {error}"))?;
        if !seconds.is_multiple_of(60) {
            return Err("a schedule lasts a whole number of minutes".to_owned());
        }
        Ok(Schedule {
            days: parse_days(&self.days).ok_or("write the days as mon-fri or mon,wed,sat-sun")?,
            opens: format!("{:02}:{:02}", opens / 60, opens % 60),
            minutes: seconds / 60,
            time_zone: self.time_zone.clone(),
        })
    }
}

pub(crate) async fn run(app: &App, command: ScheduleCommand) -> Result<(), CliError> {
    let client = app.client_without_request_id()?;
    let mut settings = app.wait("waiting for the cluster", load_settings(&client)).await?;
    match command {
        ScheduleCommand::Set { name, schedule } => {
            settings.schedules.insert(name, schedule.to_proto().map_err(CliError::Usage)?);
            settings::put(app, settings).await
        }
        ScheduleCommand::Delete { name } => match settings.schedules.remove(&name) {
            Some(_) => settings::put(app, settings).await,
            None => Err(CliError::NotDone(format!(
                "no schedule is named {name}; see `conclave schedule list`"
            ))),
        },
        ScheduleCommand::List => {
            app.show(&json!({ "schedules": settings::to_json(&settings)["schedules"] }), |out| {
                let rows = settings.schedules.into_iter().map(|(name, schedule)| {
                    let length = duration(schedule.minutes.saturating_mul(60));
                    [name, schedule.days.join(","), schedule.opens, length, schedule.time_zone]
                });
                writeln!(out, "{}", table(["NAME", "DAYS", "OPENS", "FOR", "TIME ZONE"], rows))
            })
        }
    }
}

/// Expands days and ranges into distinct days, from Monday on. A range can wrap, as in `sun-thu`.
fn parse_days(text: &str) -> Option<Vec<String>> {
    let number = |day: &str| {
        let day = day.trim().to_ascii_lowercase();
        DAYS.iter().position(|name| day.len() >= DAY_LETTERS && name.starts_with(&day))
    };
    let mut is_open = [false; 7];
    for part in text.split(',') {
        let (first, last) = part.split_once('-').unwrap_or((part, part));
        let (first, last) = (number(first)?, number(last)?);
        for offset in 0..=(last + 7 - first) % 7 {
            is_open[(first + offset) % 7] = true;
        }
    }
    Some(
        (0..7).filter(|day| is_open[*day]).map(|day| DAYS[day][..DAY_LETTERS].to_owned()).collect(),
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ranges_of_days_wrap_around_the_week() {
        assert_eq!(parse_days("sat-mon,Wed,mon").unwrap(), ["mon", "wed", "sat", "sun"]);
        assert_eq!([parse_days(""), parse_days("mon-"), parse_days("month")], [None, None, None]);
    }

    #[test]
    fn the_cluster_gets_the_usual_spellings_in_its_own_form() {
        let schedule = |opens: &str| ScheduleArgs {
            days: "Monday-Tues".to_owned(),
            opens: opens.to_owned(),
            duration: "10h".to_owned(),
            time_zone: "UTC".to_owned(),
        };
        let sent = schedule("8:00").to_proto().unwrap();
        assert_eq!(sent.days, ["mon", "tue"]);
        assert_eq!(sent.opens, "08:00");
        let error = schedule("8:00 PM").to_proto().unwrap_err();
        assert!(error.starts_with("opens: ") && error.contains("24-hour clock"), "{error}");
    }
}
