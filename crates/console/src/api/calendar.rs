//! The calendar, and the problems of `conclave doctor` that the status alone does not show.
//!
//! The listings behind the calendar are audited, so the page reads it once for each visit, and
//! combines it with each status that it polls.

use conclave_analysis::health::calendar::{CHECK, CalendarJson};
use conclave_analysis::health::{Problem, Report, run_checks, run_checks_with};
use conclave_inspect::health::read_calendar;
use conclave_kms::calendar::Records;
use serde::Serialize;

use super::call::Call;
use super::overview::observe;
use crate::web::response::CallResult;

#[derive(Serialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
pub(super) struct CalendarReading {
    calendar: CalendarJson,
    read_ms: u64,
    /// Those that the status does not show.
    problems: Vec<Problem>,
    corrections: Vec<Correction>,
}

/// What `doctor` says in place of the status's problems with this code and subject.
#[derive(Serialize)]
#[cfg_attr(test, derive(Debug, PartialEq, ts_rs::TS))]
struct Correction {
    code: String,
    subject: String,
    problems: Vec<Problem>,
}

pub(super) async fn read(call: Call) -> CallResult<CalendarReading> {
    let seen = observe(&call).await?;
    let report = Report { checks: run_checks(&seen), ..Report::default() };
    let outage = (!report.is_serving()).then_some("the cluster does not serve");
    let calendar = match seen.find_obstacle().or(outage) {
        None => {
            call.report("Reading the calendar…", None);
            read_calendar(call.client(), &seen).await
        }
        Some(cause) => {
            let mut calendar = seen.to_calendar(Records::default());
            calendar.gaps.push(format!("the ends in the cluster's records, because {cause}"));
            calendar
        }
    };
    let checks = run_checks_with(&seen, &calendar);
    let mut problems: Vec<_> = checks.into_iter().flat_map(|(_, found)| found).collect();
    problems.extend(calendar.problems_of(CHECK));
    let corrections = take_corrections(&report.problems(), &mut problems);
    let read_ms = *seen.time_ms.end();
    Ok(CalendarReading { calendar: calendar.to_json(), read_ms, problems, corrections })
}

/// Leaves only the problems in `all` that have no counterpart in `of_status`. The records can change
/// the remedy of the others, or show that a row has the same news.
fn take_corrections(of_status: &[Problem], all: &mut Vec<Problem>) -> Vec<Correction> {
    let mut corrections = Vec::new();
    for (position, problem) in of_status.iter().enumerate() {
        if of_status[..position].iter().any(|it| it.is_same(problem)) {
            continue;
        }
        let problems: Vec<_> = all.extract_if(.., |it| it.is_same(problem)).collect();
        if !problems.iter().eq(of_status.iter().filter(|it| it.is_same(problem))) {
            let (code, subject) = (problem.code.clone(), problem.subject.clone());
            corrections.push(Correction { code, subject, problems });
        }
    }
    corrections
}

#[cfg(test)]
mod tests {
    use conclave_analysis::health::Code;

    use super::*;

    #[test]
    fn only_what_the_records_add_or_change_goes_beside_the_status() {
        let problem = |subject: &str, next_step: &str| {
            Problem::warning(Code::CertificateExpiry, subject, String::new(), next_step)
        };
        let of_status = [
            problem("same", "first"),
            problem("same", "second"),
            problem("changed", "use the offline CA"),
            problem("covered", ""),
        ];
        let mut all = vec![
            problem("added", ""),
            problem("same", "first"),
            problem("changed", "ask the share holders"),
            problem("same", "second"),
        ];
        let correction = |subject: &str, problems| Correction {
            code: Code::CertificateExpiry.as_str().to_owned(),
            subject: subject.to_owned(),
            problems,
        };
        let expected = [
            correction("changed", vec![problem("changed", "ask the share holders")]),
            correction("covered", Vec::new()),
        ];
        assert_eq!(take_corrections(&of_status, &mut all), expected);
        assert_eq!(all, [problem("added", "")]);
    }
}
