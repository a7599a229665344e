//! The Helm release: its values, its manifests, and its installation.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use conclave_setup::up::helm::Values;
use serde_json::{Value, json};
use tokio::process::Command;

use super::manifests::Manifests;
use super::tools::{Tools, items, parse_json, run, text};
use crate::commands::cluster::certificates::NewFile;
use crate::commands::cluster::machine::failed;
use crate::commands::cluster_workspace::refuse;
use crate::error::CliError;

/// Relative to the directory above the program's, such as /usr.
const PACKAGED_CHART: &str = "share/conclave/helm/conclave";
/// The file in `setup` that exists while this command runs `helm upgrade`.
const UNFINISHED_FILE: &str = "unfinished-helm";
/// The helm of an interrupted run may still be working.
const PENDING_WAIT_MAX: Duration = Duration::from_secs(30);

/// The chart with a person's values, in the cluster of kubectl's context.
pub(super) struct Release {
    pub(super) tools: Tools,
    pub(super) values: Values,
    pub(super) values_path: PathBuf,
    chart: PathBuf,
}

/// The values that the command adds.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Identity {
    /// As PEM.
    pub(super) ca: String,
    /// Empty before `operator init`.
    pub(super) domain_id: String,
}

impl Identity {
    /// Stands in until the CA exists, so that the chart's checks can run first.
    pub(super) fn placeholder() -> Self {
        Self { ca: "-----BEGIN CERTIFICATE-----".to_owned(), domain_id: String::new() }
    }

    pub(super) fn to_values(&self) -> String {
        format!("{:#}\n", json!({ "domainId": self.domain_id, "tls": { "ca": self.ca } }))
    }
}

impl Release {
    /// Without `chart`, uses the one of the package.
    pub(super) async fn open(values_path: &Path, chart: Option<&Path>) -> Result<Self, CliError> {
        let chart = find_chart(chart)?;
        let values = read_values(&chart, values_path).await?;
        values.check().map_err(|error| refuse(values_path, error))?;
        let tools = Tools::connect(&values.up.namespace).await?;
        Ok(Self { tools, values, values_path: values_path.to_owned(), chart })
    }

    /// What an installation would create. Fails if the chart refuses the values.
    pub(super) async fn render(&self, identity: &Identity) -> Result<Manifests, CliError> {
        let mut command = self.with_values(&["template", "--kube-version", &self.tools.version]);
        Manifests::parse(&run(&mut command, &identity.to_values()).await?).await
    }

    /// The manifests of the last revision, and whether helm has applied all of them.
    pub(super) async fn read_installed(&self) -> Result<(Manifests, bool), CliError> {
        let revision = self.read_revision().await?;
        if revision.is_null() {
            return Ok((Manifests::default(), false));
        }
        let mut command = self.tools.helm(&["get", "manifest", &self.values.up.release]);
        let manifests = Manifests::parse(&run(&mut command, "").await?).await?;
        Ok((manifests, revision["status"] == "deployed"))
    }

    /// Installs or upgrades the release, which restarts no pod.
    pub(super) async fn deploy(&self, identity: &Identity, setup: &Path) -> Result<(), CliError> {
        let note = setup.join(UNFINISHED_FILE);
        self.end_pending_revision(note.exists()).await?;
        NewFile::public(note.clone(), "", String::new()).write()?;
        run(&mut self.with_values(&["upgrade", "--install"]), &identity.to_values()).await?;
        fs::remove_file(&note).map_err(failed("delete", &note))
    }

    /// A killed helm leaves a pending revision, whose record blocks every upgrade.
    async fn end_pending_revision(&self, is_own: bool) -> Result<(), CliError> {
        let name = &self.values.up.release;
        let deadline = Instant::now() + PENDING_WAIT_MAX;
        loop {
            let revision = self.read_revision().await?;
            if !text(&revision["status"]).starts_with("pending") {
                return Ok(());
            }
            if Instant::now() < deadline {
                tokio::time::sleep(Duration::from_secs(1)).await;
            } else if is_own {
                let record = format!("sh.helm.release.v1.{name}.v{}", text(&revision["revision"]));
                return self.tools.kubectl(&["delete", "secret", &record]).await.map(drop);
            } else {
                return Err(CliError::NotDone(format!(
                    "another helm is changing the release {name}; wait for it, or run `helm rollback`"
                )));
            }
        }
    }

    /// `Null` without a release.
    async fn read_revision(&self) -> Result<Value, CliError> {
        let filter = format!("--filter=^{}$", self.values.up.release);
        let words = ["list", "--deployed", "--failed", "--pending", "--output=json", &filter];
        let list = parse_json(&run(&mut self.tools.helm(&words), "").await?)?;
        Ok(items(&list).first().cloned().unwrap_or_default())
    }

    /// The command expects an [`Identity`] as its input.
    fn with_values(&self, words: &[&str]) -> Command {
        let mut command = self.tools.helm(words);
        command.arg(&self.values.up.release).arg(&self.chart);
        command.arg("--values").arg(&self.values_path).arg("--values=-");
        command
    }
}

/// The path is absolute, because helm takes another one for the name of a repository.
fn find_chart(given: Option<&Path>) -> Result<PathBuf, CliError> {
    let program = std::env::current_exe().unwrap_or_default();
    let packaged = program.ancestors().nth(2).unwrap_or(Path::new("/usr")).join(PACKAGED_CHART);
    let chart = given.unwrap_or(&packaged);
    chart.canonicalize().map_err(|error| {
        refuse(chart, format!("{error}; install the package, or name the chart with --chart"))
    })
}

/// Lets helm merge the values with the chart's defaults, through a chart that only prints them.
async fn read_values(chart: &Path, path: &Path) -> Result<Values, CliError> {
    let defaults = run(Command::new("helm").args(["show", "values"]).arg(chart), "").await?;
    let printer = tempfile::tempdir().map_err(failed("write to", &std::env::temp_dir()))?;
    for (name, text) in [
        ("Chart.yaml", "apiVersion: v2\nname: values\nversion: 1.0.0\n"),
        ("values.yaml", defaults.as_str()),
        ("templates/values.yaml", "values: {{ toJson .Values }}\n"),
    ] {
        NewFile::public(printer.path().join(name), "", text.to_owned()).write()?;
    }
    let mut command = Command::new("helm");
    command.arg("template").arg(printer.path()).arg("--values").arg(path);
    let printed = run(&mut command, "").await?;
    let json = printed.lines().find_map(|line| line.strip_prefix("values: "));
    serde_json::from_str(json.unwrap_or_default()).map_err(|error| refuse(path, error))
}
