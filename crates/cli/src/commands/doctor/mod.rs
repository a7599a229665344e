//! `conclave doctor`: checks the cluster as an operator would before and after a change.
//!
//! Except for `policies`, the checks need only the status, so any client certificate is enough, and
//! sealed nodes without a quorum answer too.
//! `checks` finds the problems, and `baseline` compares two runs.

mod baseline;
mod checks;
mod findings;
mod kms_seals;
mod placement;
mod policies;
mod problem;

use std::collections::BTreeMap;
use std::io::{self, Write};
use std::path::PathBuf;

use clap::Args;
use serde_json::json;

use self::baseline::Baseline;
use self::checks::{
    BACKUP_LACKS_KEY, MIXED_VERSIONS, NO_QUORUM, NOT_INITIALIZED, Observation, run_checks,
};
use self::problem::{Problem, Severity};
use crate::{
    app::App,
    commands::{restart_readiness, status},
    error::CliError,
    output::printable,
    time::now_ms,
};

#[derive(Debug, Args)]
pub(crate) struct DoctorArgs {
    /// Before a change: save the state of the cluster in this file.
    #[arg(long, value_name = "FILE", conflicts_with = "after")]
    before: Option<PathBuf>,
    /// After a change: compare with this file. New warnings and lost history are failures.
    #[arg(long, value_name = "FILE")]
    after: Option<PathBuf>,
    /// Exit with 1 after warnings too.
    #[arg(long)]
    strict: bool,
}

/// The result of a run.
#[derive(Default)]
struct Report {
    /// The problems of the completed checks.
    checks: Vec<(&'static str, Vec<Problem>)>,
    /// The differences from the baseline.
    changes: Vec<String>,
    /// The checks that were not made in full, each with the missing part.
    not_checked: BTreeMap<&'static str, String>,
}

/// Prints the report.
///
/// # Errors
/// After the report: [`CliError::NoQuorum`], or [`CliError::NotDone`] for any other failure.
pub(crate) async fn run(app: &App, args: &DoctorArgs) -> Result<(), CliError> {
    let baseline = args.after.as_deref().map(Baseline::read).transpose()?;
    let (client, tls) = (app.client()?, app.tls()?);
    let client_expiry = tls.expiry().and(tls.issuer_expiry());
    let began_ms = now_ms();
    let (status, is_proven) = match status::fetch(app, &client, false).await {
        Ok(fetched) => fetched,
        // A refused certificate says nothing about the quorum.
        Err(error) if error.to_string().contains(status::CERTIFICATE_REFUSED) => return Err(error),
        Err(error) => {
            let message = format!("no node answers: {error}");
            let next = "start the nodes, and check the endpoints, the network and your certificate";
            let problem = Problem::failure(NO_QUORUM, "", message, next);
            let report = Report { checks: vec![("quorum", vec![problem])], ..Report::default() };
            return report.finish(app, args, None);
        }
    };
    let is_unproven = app.domain().is_some() && !is_proven;
    let seen = Observation { status, is_unproven, time_ms: began_ms..=now_ms(), client_expiry };

    let mut report = Report { checks: run_checks(&seen), ..Report::default() };
    if let Some(path) = &args.before {
        Baseline::new(&seen.status, &report.problems()).write(path)?;
    }
    if let Some(baseline) = &baseline {
        report.changes = baseline.changes(&seen.status);
        report.compare_problems(&baseline.problems);
        let history = app.wait("comparing", baseline.check_history(&client, &seen.status)).await;
        report.checks.push(("history", history.into_iter().collect()));
    }
    // After the comparison, because a change of the nodes changes no policy.
    if report.is_serving() {
        let reader = app.client_without_request_id()?;
        let (problems, gap) = app.wait("reading the policies", policies::check(&reader)).await;
        report.checks.push(("policies", problems));
        report.not_checked.extend(gap.map(|gap| ("policies", gap)));
    }
    report.finish(app, args, Some(&seen))
}

impl Report {
    fn problems(&self) -> Vec<Problem> {
        self.checks.iter().flat_map(|(_, problems)| problems).cloned().collect()
    }

    fn is_serving(&self) -> bool {
        !self.problems().iter().any(|it| [NO_QUORUM, NOT_INITIALIZED].contains(&it.code.as_ref()))
    }

    /// Lists new and solved problems as changes. A new warning is a failure of the change, except
    /// for the mixed versions of a rolling upgrade, and for keys that clients have created meanwhile.
    fn compare_problems(&mut self, before: &[Problem]) {
        let now = self.problems();
        let solved = before.iter().filter(|old| !now.iter().any(|new| new.is_same(old)));
        self.changes.extend(solved.map(|old| format!("solved: {}", old.message)));
        for problem in self.checks.iter_mut().flat_map(|(_, problems)| problems) {
            let is_expected = [MIXED_VERSIONS, BACKUP_LACKS_KEY].contains(&problem.code.as_str());
            if !is_expected && !before.iter().any(|old| old.is_same(problem)) {
                problem.severity = Severity::Failure;
                self.changes.push(format!("new: {}", problem.message));
            }
        }
    }

    fn finish(
        &self,
        app: &App,
        args: &DoctorArgs,
        seen: Option<&Observation>,
    ) -> Result<(), CliError> {
        let problems = self.problems();
        let failures = problems.iter().filter(|it| it.severity == Severity::Failure).count();
        let is_ok = failures == 0 && (problems.is_empty() || !args.strict);
        let counts = format!("failures: {failures}, warnings: {}", problems.len() - failures);
        let readiness = seen.and_then(|seen| seen.status.restart_readiness.as_ref());
        let json = json!({
            "ok": is_ok,
            "problems": problems,
            "changes": self.changes,
            "not_checked": self.not_checked,
            "restart_readiness": readiness.map(restart_readiness::to_json),
        });
        app.show(&json, |out| {
            self.write_checks(out)?;
            writeln!(out)?;
            for change in &self.changes {
                writeln!(out, "changed  {}", printable(change))?;
            }
            if let Some((readiness, seen)) = readiness.zip(seen) {
                let summary = restart_readiness::summary(readiness, &seen.status.nodes);
                writeln!(out, "restart readiness: {}", printable(&summary))?;
            }
            writeln!(out, "{counts}")
        })?;
        if problems.iter().any(|problem| problem.code == NO_QUORUM) {
            return Err(CliError::NoQuorum("follow the next steps in the report".to_owned()));
        }
        match is_ok {
            true => Ok(()),
            false => Err(CliError::NotDone(
                "the cluster has problems; follow the next steps in the report".to_owned(),
            )),
        }
    }

    fn write_checks(&self, out: &mut dyn Write) -> io::Result<()> {
        // Without a serving cluster, a check finds no problem only because it has no data.
        let has_data = self.is_serving();
        for (name, problems) in &self.checks {
            if let Some(gap) = self.not_checked.get(name) {
                writeln!(out, "skip  {name}: not checked: {}", printable(gap))?;
            } else if problems.is_empty() && has_data {
                writeln!(out, "ok    {name}")?;
            }
            for group in problems.chunk_by(|a, b| a.next_step == b.next_step) {
                for Problem { severity, message, .. } in group {
                    let mark = if *severity == Severity::Failure { "FAIL" } else { "WARN" };
                    writeln!(out, "{mark}  {name}: {}", printable(message))?;
                }
                writeln!(out, "      Next: {}", group[0].next_step)?;
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_check_is_called_ok_while_the_cluster_does_not_serve() {
        for (code, is_ok) in [(NO_QUORUM, false), (NOT_INITIALIZED, false), ("node-down", true)] {
            let problem = Problem::failure(code, "", String::new(), "");
            let checks = vec![("quorum", vec![problem]), ("backup", Vec::new())];
            let mut text = Vec::new();
            Report { checks, ..Report::default() }.write_checks(&mut text).unwrap();
            assert_eq!(String::from_utf8(text).unwrap().contains("ok    backup"), is_ok, "{code}");
        }
    }
}
