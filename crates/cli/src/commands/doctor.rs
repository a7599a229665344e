//! `conclave doctor`: checks the cluster as an operator would before and after a change.
//!
//! Except for `calendar` and `policies`, the checks need only the status, so any client certificate is
//! enough, and sealed nodes without a quorum answer too.

use std::io::{self, Write};
use std::path::{Path, PathBuf};

use clap::Args;
use conclave_analysis::account::CallerAccount;
use conclave_analysis::health::{
    Baseline, Code, Observation, Problem, Report, Severity, calendar, find_choices,
    find_outdated_reporter, restart_readiness, run_checks, run_checks_with, versions,
};
use conclave_input::{Limit, read_text};
use conclave_inspect::health::{PolicyCheck, check_history, check_policies, read_calendar};
use conclave_kms::calendar::{OwnCertificate, Records};
use conclave_proto::Exception;
use serde_json::json;

use crate::{app::App, commands::status, error::CliError, files, output::printable, time::now_ms};

const FILE_BYTES_MAX: usize = 1 << 20;
const HINT: &str = "give a file that `conclave doctor --before` wrote";

#[derive(Debug, Default, Args)]
pub(crate) struct DoctorArgs {
    /// Before a change: save the state of the cluster in this file.
    #[arg(long, value_name = "FILE", conflicts_with = "after")]
    before: Option<PathBuf>,
    /// After a change: compare with this file. New warnings and lost history are failures.
    #[arg(long, value_name = "FILE")]
    after: Option<PathBuf>,
    /// Exit with 1 after warnings too. Choices, such as a single node, are no warnings.
    #[arg(long)]
    strict: bool,
}

/// Prints the report.
///
/// # Errors
/// After the report: [`CliError::NoQuorum`], or [`CliError::NotDone`] for any other failure.
pub(crate) async fn run(app: &App, args: &DoctorArgs) -> Result<(), CliError> {
    let (report, seen) = examine(app, args).await?;
    finish(&report, app, args, seen.as_ref())
}

/// Runs the checks. There is no observation if no node answers.
pub(crate) async fn examine(
    app: &App,
    args: &DoctorArgs,
) -> Result<(Report, Option<Observation>), CliError> {
    let baseline = args.after.as_deref().map(read_baseline).transpose()?;
    let (client, tls) = (app.client()?, app.tls()?);
    let client_expiry = Some(OwnCertificate::of(&tls));
    let began_ms = now_ms();
    let (status, is_proven) = match status::fetch(app, &client, false).await {
        Ok(fetched) => fetched,
        // A refused certificate says nothing about the quorum.
        Err(error) if error.name() == Exception::AccessDenied.name() => return Err(error),
        Err(error) => {
            let message = format!("no node answers: {error}");
            let next = "start the nodes, and check the endpoints, the network and your certificate";
            let problem = Problem::failure(Code::NoQuorum, "", message, next);
            let report = Report { checks: vec![("quorum", vec![problem])], ..Report::default() };
            return Ok((report, None));
        }
    };
    let is_unproven = app.domain().is_some() && !is_proven;
    let seen = Observation { status, is_unproven, time_ms: began_ms..=now_ms(), client_expiry };

    let mut report = Report {
        checks: run_checks(&seen),
        choices: find_choices(&seen.status),
        ..Report::default()
    };
    if args.before.is_some() || baseline.is_some() {
        status::require_first_account(&seen.status)?;
    }
    let obstacle = seen.find_obstacle();
    if obstacle.is_none() && report.is_serving() {
        let reader = app.client_without_request_id()?;
        report.calendar = app.wait("reading the calendar", read_calendar(&reader, &seen)).await;
        report.checks = run_checks_with(&seen, &report.calendar);
    } else {
        let cause = obstacle.unwrap_or("the cluster does not serve");
        report.calendar = seen.to_calendar(Records::default());
        report.calendar.gaps.push(format!("the ends in the cluster's records, because {cause}"));
    }
    if CallerAccount::of(&seen.status).is_further() {
        let gap = "the nodes, shares and backups, which only the first account can see";
        report.checks.push(("cluster", Vec::new()));
        report.not_checked.insert("cluster", gap.to_owned());
    } else if let Some(gap) = versions::find_unidentified_builds(&seen.status) {
        report.not_checked.insert(versions::CHECK, gap);
    }
    if let Some(path) = &args.before {
        write_baseline(&Baseline::new(&seen.status, &report.problems(), &report.calendar), path)?;
    }
    if let Some(baseline) = &baseline {
        report.changes = baseline.changes(&seen.status);
        let known = baseline.list_known_problems(&report.calendar);
        report.compare_problems(&known);
        let history = app.wait("comparing", check_history(baseline, &client, &seen.status)).await;
        report.checks.push(("history", history.into_iter().collect()));
    }
    // After the comparison, because a change with new operator shares has not failed.
    let proven_id = app.domain().filter(|_| is_proven);
    report.checks.extend(conclave_analysis::health::check_domain_id(&seen.status, proven_id));
    // After the comparison, because a change of the nodes changes no record.
    report.checks.push((calendar::CHECK, report.calendar.problems_of(calendar::CHECK)));
    if report.is_serving() && !report.calendar.gaps.is_empty() {
        report.not_checked.insert(calendar::CHECK, report.calendar.gaps.join("; "));
    }
    if let Some(cause) = obstacle {
        report.checks.push(("policies", Vec::new()));
        report.not_checked.insert("policies", format!("all policies, because {cause}"));
    } else if report.is_serving() {
        let reader = app.client_without_request_id()?;
        let PolicyCheck { problems, choices, gap } =
            app.wait("reading the policies", check_policies(&reader)).await;
        report.checks.push(("policies", problems));
        report.choices.extend(choices);
        report.not_checked.extend(gap.map(|gap| ("policies", gap)));
    }
    Ok((report, Some(seen)))
}

fn finish(
    report: &Report,
    app: &App,
    args: &DoctorArgs,
    seen: Option<&Observation>,
) -> Result<(), CliError> {
    let problems = report.problems();
    let failures = problems.iter().filter(|it| it.severity == Severity::Failure).count();
    let is_ok = failures == 0 && (problems.is_empty() || !args.strict);
    let counts = format!("failures: {failures}, warnings: {}", problems.len() - failures);
    let readiness = seen.and_then(|seen| seen.status.restart_readiness.as_ref());
    let current = seen.filter(|seen| find_outdated_reporter(&seen.status).is_none());
    let account = seen.map(|seen| CallerAccount::of(&seen.status)).unwrap_or_default();
    let nodes = seen.iter().flat_map(|seen| &seen.status.nodes);
    let first_full = nodes.filter_map(|node| Some((node.disk_days_left?, &node.id))).min();
    let mut json = json!({
        "ok": is_ok,
        "problems": problems,
        "choices": report.choices,
        "calendar": report.calendar.to_json(),
        "changes": report.changes,
        "not_checked": report.not_checked,
        "disk_days_left": first_full.map(|(days, _)| days),
        "restart_readiness": readiness.map(restart_readiness::to_json),
    });
    account.add_to(&mut json);
    app.show(&json, |out| {
        write!(out, "{}", account.heading())?;
        write_checks(report, out)?;
        writeln!(out)?;
        for choice in &report.choices {
            writeln!(out, "choice: {}", printable(&choice.message))?;
        }
        for change in &report.changes {
            writeln!(out, "changed  {}", printable(change))?;
        }
        if let Some(next) = report.calendar.describe_next() {
            writeln!(out, "next end: {}", printable(&next))?;
        }
        if let Some((days, node)) = first_full {
            writeln!(out, "disks: {}", describe_forecast(days, &printable(node)))?;
        }
        if let Some((readiness, seen)) = readiness.zip(current) {
            let summary = restart_readiness::summary(readiness, &seen.status.nodes);
            writeln!(out, "restart readiness: {}", printable(&summary))?;
            if let Some(until) = restart_readiness::describe_restorable(readiness) {
                writeln!(out, "saved until: {until}")?;
            }
        }
        writeln!(out, "{counts}")
    })?;
    if problems.iter().any(|problem| problem.is(Code::NoQuorum)) {
        return Err(CliError::NoQuorum("follow the next steps in the report".to_owned()));
    }
    match is_ok {
        true => Ok(()),
        false => Err(CliError::NotDone(
            "the cluster has problems; follow the next steps in the report".to_owned(),
        )),
    }
}

/// `days` is rounded down.
fn describe_forecast(days: u32, node: &str) -> String {
    match days {
        0 => format!("full within a day, first on {node}"),
        1..3_650 => format!("full within {} days at the recent rate, first on {node}", days + 1),
        _ => "enough for ten years at the recent rate".to_owned(),
    }
}

fn write_checks(report: &Report, out: &mut dyn Write) -> io::Result<()> {
    // Without a serving cluster, a check finds no problem only because it has no data.
    let has_data = report.is_serving();
    for (name, problems) in &report.checks {
        if let Some(gap) = report.not_checked.get(name) {
            writeln!(out, "skip  {name}: not checked: {}", printable(gap))?;
        } else if problems.is_empty() && has_data {
            writeln!(out, "ok    {name}")?;
        }
        for group in problems.chunk_by(|a, b| a.code == b.code && a.next_step == b.next_step) {
            for Problem { severity, message, .. } in group {
                let mark = if *severity == Severity::Failure { "FAIL" } else { "WARN" };
                writeln!(out, "{mark}  {name}: {}", printable(message))?;
            }
            writeln!(out, "      Next: {}", group[0].next_step)?;
            writeln!(out, "      See:  {}", group[0].runbook)?;
        }
    }
    Ok(())
}

fn read_baseline(path: &Path) -> Result<Baseline, CliError> {
    let limit = Limit::new("a baseline", FILE_BYTES_MAX).with_hint(HINT);
    serde_json::from_str(&read_text(path, limit)?)
        .map_err(|error| CliError::Usage(format!("{}: {error}; {HINT}", path.display())))
}

fn write_baseline(baseline: &Baseline, path: &Path) -> Result<(), CliError> {
    let text = format!("{:#}\n", json!(baseline));
    files::write_output(Some(path), text.as_bytes(), files::PUBLIC)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_check_is_called_ok_while_the_cluster_does_not_serve() {
        for (code, is_ok) in
            [(Code::NoQuorum, false), (Code::NotInitialized, false), (Code::NodeDown, true)]
        {
            let problem = Problem::failure(code, "", String::new(), "");
            let checks = vec![("quorum", vec![problem]), ("backup", Vec::new())];
            let mut text = Vec::new();
            write_checks(&Report { checks, ..Report::default() }, &mut text).unwrap();
            assert_eq!(
                String::from_utf8(text).unwrap().contains("ok    backup"),
                is_ok,
                "{code:?}"
            );
        }
    }

    #[test]
    fn problems_with_the_same_next_step_each_keep_the_link_to_their_remedy() {
        let problems = [Code::BackupOld, Code::BackupOld, Code::BackupLacksKey]
            .map(|code| Problem::warning(code, "", "stale".to_owned(), "back up"));
        let checks = vec![("backup", problems.to_vec())];
        let mut text = Vec::new();
        write_checks(&Report { checks, ..Report::default() }, &mut text).unwrap();
        let expected = [
            "WARN  backup: stale",
            "WARN  backup: stale",
            "      Next: back up",
            "      See:  docs/guides/troubleshooting.md#backup-old",
            "WARN  backup: stale",
            "      Next: back up",
            "      See:  docs/guides/troubleshooting.md#backup-lacks-key",
        ];
        assert_eq!(String::from_utf8(text).unwrap().lines().collect::<Vec<_>>(), expected);
    }
}
