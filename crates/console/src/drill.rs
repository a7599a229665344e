//! Runs `conclave drill` as a child process. The child measures without the console's load, and
//! finishes the drill and its report even if the page or the console closes.

use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::sync::Arc;

use parking_lot::{Mutex, MutexGuard};
use serde::{Deserialize, Serialize};
use serde_json::Value;
use tokio::process::Command;

use crate::{command, error::CallError};

/// Runs one drill at a time in one domain.
pub struct DrillRunner {
    program: PathBuf,
    flags: Vec<OsString>,
    report_dir: PathBuf,
    last: Mutex<Option<DrillProgress>>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct DrillPlan {
    kind: DrillKind,
    target: String,
    seconds: u8,
}

#[derive(Deserialize)]
#[serde(rename_all = "lowercase")]
enum DrillKind {
    Leader,
    Node,
    Zone,
    Region,
}

#[derive(Clone, Default, Serialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
pub(crate) struct DrillProgress {
    is_running: bool,
    error: Option<String>,
    #[cfg_attr(test, ts(as = "Option<DrillReport>"))]
    report: Option<Value>,
}

/// A report as `conclave drill` prints or saves it. The console passes that JSON on unchanged.
#[cfg(test)]
#[derive(ts_rs::TS)]
#[expect(dead_code, reason = "the struct only gives the page its type")]
pub(crate) struct DrillReport {
    #[ts(flatten)]
    report: conclave_analysis::drill::Report,
    /// Only for a drill that this console has just run.
    #[ts(optional)]
    html_file: Option<String>,
}

/// The checks as `conclave drill --check` prints them.
#[derive(Serialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
pub(crate) struct Preflight(
    #[cfg_attr(test, ts(as = "Vec<conclave_analysis::drill::Check>"))] Value,
);

impl DrillPlan {
    /// The name of the part that the drill takes away.
    pub(crate) fn subject(&self) -> &str {
        if self.target.is_empty() { self.subcommand() } else { &self.target }
    }

    pub(crate) fn command(&self) -> command::Command {
        let command = command::Command::new("drill").argument(self.subcommand());
        let command = command.option("duration", &format!("{}s", self.seconds));
        if self.target.is_empty() { command } else { command.argument(&self.target) }
    }

    fn subcommand(&self) -> &'static str {
        match self.kind {
            DrillKind::Leader => "leader",
            DrillKind::Node => "node",
            DrillKind::Zone => "zone",
            DrillKind::Region => "region",
        }
    }
}

impl DrillRunner {
    /// `program` is the binary `conclave`. The child gets no variables, so `flags` must name the
    /// domain and the certificate.
    pub fn new(program: PathBuf, flags: Vec<OsString>, report_dir: PathBuf) -> Self {
        Self { program, flags, report_dir, last: Mutex::default() }
    }

    pub(crate) fn report_dir(&self) -> &Path {
        &self.report_dir
    }

    /// Returns the checks of the preflight.
    pub(crate) async fn check(&self, plan: &DrillPlan) -> Result<Preflight, CallError> {
        Ok(Preflight(self.run(plan, &["--check"]).await?["checks"].clone()))
    }

    pub(crate) fn start(self: &Arc<Self>, plan: DrillPlan) -> Result<(), CallError> {
        let mut last = self.lock();
        if last.as_ref().is_some_and(|drill| drill.is_running) {
            return Err(CallError::not_done("A drill is running; wait for its end, or abort it."));
        }
        *last = Some(DrillProgress { is_running: true, ..DrillProgress::default() });
        let runner = Arc::clone(self);
        tokio::spawn(async move {
            let outcome = runner.run(&plan, &[]).await;
            let error = match &outcome {
                Err(error) => Some(error.to_string()),
                Ok(report) if report.get("request_id").is_none() => {
                    Some("The audit log may lack the digest of this report.".to_owned())
                }
                Ok(_) => None,
            };
            *runner.lock() = Some(DrillProgress { is_running: false, error, report: outcome.ok() });
        });
        Ok(())
    }

    pub(crate) fn progress(&self) -> Option<DrillProgress> {
        self.lock().clone()
    }

    fn lock(&self) -> MutexGuard<'_, Option<DrillProgress>> {
        self.last.lock()
    }

    /// Returns the printed result, which a failed drill has too.
    async fn run(&self, plan: &DrillPlan, more_flags: &[&str]) -> Result<Value, CallError> {
        #[derive(Deserialize)]
        struct PrintedError {
            error: CallError,
        }
        let mut command = Command::new(&self.program);
        command.env_clear().stdin(Stdio::null());
        let essential = conclave_platform::process::ESSENTIAL_VARIABLES.iter();
        command.envs(essential.filter_map(|name| Some((name, std::env::var_os(name)?))));
        command.args(["drill", plan.subcommand(), "--output=json"]);
        let mut report_flag = OsString::from("--report-dir=");
        report_flag.push(&self.report_dir);
        command.arg(report_flag);
        command.args(&self.flags).args(more_flags).arg(format!("--duration={}s", plan.seconds));
        if !plan.target.is_empty() {
            // After `--`, a target cannot become a flag.
            command.args(["--", &plan.target]);
        }
        let output = command.output().await.map_err(|error| {
            CallError::not_done(format!("Cannot run {}: {error}", self.program.display()))
        })?;
        serde_json::from_slice(&output.stdout).map_err(|_| {
            let text = String::from_utf8_lossy(&output.stderr);
            match serde_json::from_str(&text) {
                Ok(PrintedError { error }) => error,
                Err(_) => {
                    CallError::not_done(format!("`conclave drill`: {}: {text}", output.status))
                }
            }
        })
    }
}
