//! `conclave cluster up --helm`: the same rules and rounds as for machines, with pods in their place.
//!
//! The chart's values are the source of the nodes and their settings, and `cluster.toml` follows from
//! them. `release` and `pods` act through the `tools` kubectl and helm, and the cluster is called
//! through a `forward` to each pod.
//!
//! **Invariant:** the command only creates a node's Secrets. It never reads a seal key, and never
//! changes or deletes such a Secret or a volume.

mod checks;
mod forward;
mod manifests;
mod pods;
mod release;
mod steps;
mod survey;
mod tools;

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use conclave_kms::identity::KeySet;
use conclave_pki::domain::DomainId;
use conclave_setup::up::helm::{AppSettings, ISSUER_KEYS_FILE};
use conclave_setup::up::{Facts, InitProgress, Step};

use self::forward::Forward;
use self::release::{Identity, Release};
use self::tools::{items, parse_json, text};
use super::cluster::Cluster;
use super::directory::Directory;
use super::site::Site;
use super::summary::Advice;
use crate::commands::cluster::certificates::NewFile;
use crate::commands::cluster::install::read_if_present;
use crate::commands::cluster_workspace::{DESCRIPTION_FILE, Workspace, refuse};
use crate::{app::App, error::CliError, files, output::printable};

/// The values that the command adds, for tools that only render the chart. Marks a directory of `--helm`.
pub(super) const IDENTITY_FILE: &str = "setup/identity.json";
const APP_FILE: &str = "setup/app.yaml";

/// The pods of a release.
pub(super) struct Kubernetes {
    release: Release,
    /// By node, and so in the order of the description.
    forwards: BTreeMap<String, Forward>,
    /// The present public keys of Kubernetes' tokens, as a JSON Web Key Set.
    issuer_keys: String,
    /// Whether the values give the pods `AWS_*` variables.
    has_own_s3_variables: bool,
    /// The id that the release must have.
    domain_id: Option<DomainId>,
    /// What this run has installed last.
    deployed: Option<Identity>,
}

/// Checks the tools, the values and the rights, and derives the description without saving it.
pub(super) async fn open(
    app: &App,
    values_path: &Path,
    chart: Option<&Path>,
    safe: PathBuf,
) -> Result<(Kubernetes, Directory), CliError> {
    let release = Release::open(values_path, chart).await?;
    let tools = &release.tools;
    app.print_warning(&printable(&format!(
        "Checking the namespace {} of the context {}.",
        tools.namespace, tools.context
    )));
    let wanted = release.render(&Identity::placeholder()).await?;
    let config = checks::check_configs(&release, &wanted)?;
    checks::check_rights(&release).await?;
    let discovery = tools.kubectl(&["get", "--raw=/.well-known/openid-configuration"]).await?;
    let issuer_url = text(&parse_json(&discovery)?["issuer"]).to_owned();
    let issuer_keys = tools.kubectl(&["get", "--raw=/openid/v1/jwks"]).await?;
    KeySet::parse(&issuer_keys)
        .map_err(|error| CliError::NotDone(format!("the keys of Kubernetes' tokens: {error}")))?;

    let path = PathBuf::from(DESCRIPTION_FILE);
    let old = read_if_present(&path)?;
    if old.is_none() && safe.join(DESCRIPTION_FILE).exists() {
        return Err(refuse(
            &safe,
            "belongs to an existing cluster; run the command in that cluster's directory, or restore it (guides/restore.md)",
        ));
    }
    let described = release.values.describe(old.as_deref(), config, &issuer_url);
    let described = described.map_err(|error| refuse(&path, error))?;
    let directory = Directory::open(Workspace::parse(path, &described)?, safe)?;
    let has_identity = !release.values.domain_id.is_empty() || !release.values.tls.ca.is_empty();
    if has_identity && directory.init_progress() == InitProgress::NotBegun {
        return Err(refuse(
            values_path,
            "has domainId or tls.ca, but this directory has no cluster. Run the command in that cluster's directory; for a new cluster, remove both",
        ));
    }

    let mut forwards = BTreeMap::new();
    let mut has_own_s3_variables = false;
    for node in wanted.nodes() {
        forwards.insert(node.to_owned(), Forward::listen(tools, &release.pod_name(node)).await?);
        let mut variables = items(&wanted.pod(node)["containers"][0]["env"]).iter();
        has_own_s3_variables |= variables.any(|it| text(&it["name"]).starts_with("AWS_"));
    }
    let site = Kubernetes {
        release,
        forwards,
        issuer_keys,
        has_own_s3_variables,
        domain_id: None,
        deployed: None,
    };
    Ok((site, directory))
}

impl Site for Kubernetes {
    async fn survey(&mut self, cluster: &Cluster<'_>) -> Result<Facts, CliError> {
        self.collect_facts(cluster).await
    }

    async fn carry_out(&mut self, step: &Step, cluster: &Cluster<'_>) -> Result<(), CliError> {
        self.run_step(step, cluster).await
    }

    async fn finish(&mut self, cluster: &Cluster<'_>) -> Result<Advice, CliError> {
        let directory = cluster.directory;
        self.save_description(directory)?;
        self.save_values(directory)?;
        self.save_start_codes(directory).await?;
        self.save_app(directory).await?;
        save_forwarded_endpoint(directory)?;
        let Release { values, values_path, tools, .. } = &self.release;
        let access = format!(
            "
Your commands need: kubectl port-forward --namespace {} service/{} 7400

Pods of {} may use the key. {APP_FILE} has their
settings for AWS SDKs, and an example that encrypts and decrypts: kubectl apply -f {APP_FILE}
If your provider rotates the keys of Kubernetes' tokens, follow them (guides/kubernetes.md).

A backup of etcd and snapshots of {} volumes reveal every key.
Never let this cluster encrypt the Secrets of the Kubernetes cluster that it runs in.
",
            tools.namespace,
            values.up.release,
            values.app_subject(),
            values.nodes.len() / 2 + 1,
        );
        Ok(Advice { access, flags: printable(&format!(" --helm {}", values_path.display())) })
    }
}

impl Kubernetes {
    /// The forwarded API of each node, in the order of the description.
    pub(super) fn endpoints(&self) -> Vec<String> {
        self.forwards.values().map(|forward| forward.endpoint.clone()).collect()
    }

    /// `purpose` is `tls` or `seal`.
    fn secret_of(&self, node: &str, purpose: &str) -> String {
        format!("{}-{purpose}", self.release.values.object_of(node))
    }

    fn s3_secret(&self) -> String {
        format!("{}-s3", self.release.values.up.release)
    }

    fn identity(&self, directory: &Directory) -> Result<Identity, CliError> {
        let in_values = Some(self.release.values.tls.ca.clone()).filter(|ca| !ca.is_empty());
        let ca = in_values.or(directory.read_certificate("ca")?);
        Ok(Identity {
            ca: ca.unwrap_or_else(|| Identity::placeholder().ca),
            domain_id: self.domain_id.map(|id| id.to_string()).unwrap_or_default(),
        })
    }

    /// `operator init` reads both files. Afterwards, the file of keys shows what it has registered.
    fn save_description(&self, directory: &Directory) -> Result<(), CliError> {
        let workspace = &directory.workspace;
        if directory.init_progress() != InitProgress::Finished {
            save(workspace.beside(ISSUER_KEYS_FILE), &self.issuer_keys)?;
        }
        save(workspace.path.clone(), &workspace.text)
    }

    /// Gives the safe the values with which a restore installs the chart.
    fn save_values(&self, directory: &Directory) -> Result<(), CliError> {
        let identity = self.identity(directory)?.to_values();
        save(directory.workspace.beside(IDENTITY_FILE), &identity)?;
        if directory.safe.exists() && !directory.is_safe_outdated()? {
            let values = read_if_present(&self.release.values_path)?.unwrap_or_default();
            save(directory.safe.join("values.yaml"), &values)?;
            save(directory.safe.join("identity.json"), &identity)?;
        }
        Ok(())
    }

    async fn save_app(&self, directory: &Directory) -> Result<(), CliError> {
        let identity = self.identity(directory)?;
        let wanted = self.release.render(&identity).await?;
        let pod = wanted.pod(wanted.nodes().first().copied().unwrap_or_default());
        let pull_secrets = serde_json::json!(items(&pod["imagePullSecrets"])).to_string();
        let settings = AppSettings {
            ca: &identity.ca,
            domain_id: &identity.domain_id,
            image: text(&pod["containers"][0]["image"]),
            pull_secrets: &pull_secrets,
        };
        let manifests = self.release.values.write_app(&directory.workspace.description, settings);
        save(directory.workspace.beside(APP_FILE), &manifests)
    }
}

/// The names of the nodes resolve only inside Kubernetes, so a person's commands use a forwarded port.
fn save_forwarded_endpoint(directory: &Directory) -> Result<(), CliError> {
    let path = directory.workspace.setup_dir().join("client.env");
    let [inside, forwarded] =
        [directory.workspace.endpoints().join(","), format!("https://{}:7400", Forward::HOST)]
            .map(|endpoints| files::export_line("CONCLAVE_ENDPOINTS", &endpoints));
    let text = read_if_present(&path)?.unwrap_or_default();
    save(path, &text.replace(&inside, &forwarded))
}

fn is_bucket(location: &str) -> bool {
    location.starts_with("s3://")
}

/// Leaves an equal file alone, because the safe may be read-only.
fn save(path: PathBuf, text: &str) -> Result<(), CliError> {
    if read_if_present(&path)?.is_some_and(|old| old == text) {
        return Ok(());
    }
    let path = std::path::absolute(&path).unwrap_or(path);
    NewFile::public(path, "", text.to_owned()).write()
}
