//! `conclave cluster configure`: turns a description into the files of all machines.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use clap::Args;
use conclave_pki::{DAYS_MAX, PrincipalName};
use conclave_server::{Config, ConfigError};
use conclave_setup::{
    Description, MONITOR, SetupFile, check_archive, haproxy_config, node_config, prometheus_config,
    review, review_edits,
};
use serde_json::json;

use super::certificates::{CertificateFolder, NewFile};
use super::machine::failed;
use crate::commands::cluster_workspace::{DESCRIPTION_FILE, Workspace};
use crate::{app::App, error::CliError, files, output::printable};

/// The file beside the description in which the operator collects the nodes' start codes.
pub(super) const START_CODES_FILE: &str = "start-codes";
/// The validity period of the certificates of nodes and clients.
pub(super) const DAYS_DEFAULT: u32 = 365;
const STAND_IN_HINT: &str = "If the nodes renew their certificates, the share holders can stand in for the CA. \
    Move the node's old certificate away, and begin with `conclave pki issue node NAME --dir pki --request NAME.csr \
    --host HOST --save-change NAME.json`.";

#[derive(Debug, Args)]
pub(crate) struct ConfigureArgs {
    /// The description, or a directory with cluster.toml. The requests NAME.csr lie beside the description.
    #[arg(long = "in", value_name = "FILE", default_value = DESCRIPTION_FILE)]
    description: PathBuf,
    /// The directory with ca.pem, and with ca.key or the certificates NAME.pem of another CA. By
    /// default, `pki` beside the description.
    #[arg(long, value_name = "DIR")]
    pki: Option<PathBuf>,
    /// Create the CA, as `conclave pki init` does.
    #[arg(long)]
    new_ca: bool,
    /// The validity period of new certificates; 365 by default. In a new cluster with an issuing CA,
    /// clients get at least its client lifetime by default, and Prometheus the lifetime of that CA.
    #[arg(long, value_parser = clap::value_parser!(u32).range(1..=i64::from(DAYS_MAX)))]
    days: Option<u32>,
}

pub(super) fn run(app: &App, args: &ConfigureArgs) -> Result<(), CliError> {
    let workspace = Workspace::load(&args.description)?;
    let description = &workspace.description;
    check_archive(description).map_err(|error| workspace.refuse(error))?;
    let mut warnings = check_configs(&workspace)?;
    warnings.extend(review(description));
    let initial = workspace.load_initial_values()?;
    if initial.is_none() {
        warnings.extend(workspace.read_issuers()?.into_iter().flat_map(|issuer| issuer.warnings));
    }
    if let Some(initial) = &initial {
        warnings.extend(review_edits(initial, description));
    }
    let is_initialized = initial.is_some() && !args.new_ca;

    let pki = args.pki.clone().unwrap_or_else(|| workspace.beside("pki"));
    let days = args.days.unwrap_or(DAYS_DEFAULT);
    let mut folder = match args.new_ca {
        true => CertificateFolder::create(&workspace, &pki, days)?,
        false => CertificateFolder::open(&workspace, &pki, days)?,
    };
    folder.extends_clients = args.days.is_none();
    folder.keeps_expired = true;
    let can_stand_in = is_initialized && !pki.join("ca.key").exists();
    let hint = |error: CliError| match can_stand_in {
        true => CliError::Hinted(Box::new(error), STAND_IN_HINT),
        false => error,
    };
    let mut generated = Vec::new();
    for node in &description.nodes {
        let name = &node.name;
        let setup = SetupFile {
            node: name.clone(),
            config: node_config(description, node),
            certificate: folder.provide_node(node).map_err(hint)?,
            ca: folder.ca_pem.clone(),
        };
        let text = setup.to_text().map_err(|it| CliError::Usage(format!("node {name}: {it}")))?;
        let path = workspace.setup_dir().join(format!("{name}.setup"));
        generated.push(NewFile::public(path, format!("for {}", node.address), text));
    }
    // After `operator init`, clients renew or enrol, so their files here say nothing.
    if !is_initialized {
        provide_clients(&mut folder, description)?;
    }
    folder.check_keys_differ()?;
    warnings.extend(folder.expired.iter().map(|path| {
        format!(
            "{} has expired. That is harmless if its owner has renewed it, but a new disk or a new machine needs a new certificate",
            path.display()
        )
    }));
    generated.extend(tool_files(&workspace, &pki, &description.operator, "")?);

    let mut written = folder.new_files;
    written.extend(generated);
    written.iter().try_for_each(NewFile::write)?;
    report(app, &written, &warnings)
}

fn provide_clients(
    folder: &mut CertificateFolder<'_>,
    description: &Description,
) -> Result<(), CliError> {
    folder.provide_client(&description.operator)?;
    for client in &description.clients {
        folder.provide_client(&client.name)?;
    }
    for name in description.terms.operators() {
        folder.provide_client(&name.parse()?)?;
    }
    // Prometheus runs on another machine, so its key is never made here.
    if folder.request_path(MONITOR).exists() {
        folder.provide_client(&MONITOR.parse()?)?;
    }
    Ok(())
}

/// Passes the configuration of each node through the server's parser. Returns the warnings.
pub(super) fn check_configs(workspace: &Workspace) -> Result<Vec<String>, CliError> {
    let scratch = tempfile::tempdir().map_err(failed("write to", &std::env::temp_dir()))?;
    let path = scratch.path().join("conclave.toml");
    let mut warnings = Vec::new();
    let mut nodes_by_kms_key = BTreeMap::new();
    for node in &workspace.description.nodes {
        let name = &node.name;
        let text = node_config(&workspace.description, node);
        std::fs::write(&path, text).map_err(failed("write", &path))?;
        let config = Config::load(&path).map_err(|error| match error {
            // The user has never seen the generated file, so its line numbers would mislead.
            ConfigError::Parse { reason, .. } => {
                workspace.refuse(format!("the settings of {name}: {reason}"))
            }
            error => workspace.refuse(format!("the settings of {name}: {error}")),
        })?;
        if let Some(kms) = &config.seal.kms
            && let Some(other) = nodes_by_kms_key.insert(kms.key.to_string(), name)
        {
            return Err(workspace.refuse(format!(
                "{other} and {name} have the same KMS key, so one stolen credential would open both shares; give each node its own seal.kms.key_arn"
            )));
        }
        let lines = config.warnings.iter().map(|(key, text)| format!("{name}: {key}: {text}"));
        warnings.extend(lines.map(|line| printable(&line)));
    }
    Ok(warnings)
}

/// The files for the command line, Prometheus and HAProxy. `more_env` has further lines for the first.
pub(super) fn tool_files(
    workspace: &Workspace,
    pki: &Path,
    operator: &PrincipalName,
    more_env: &str,
) -> Result<Vec<NewFile>, CliError> {
    let (description, dir) = (&workspace.description, workspace.setup_dir());
    let mut env = files::export_line("CONCLAVE_ENDPOINTS", &workspace.endpoints().join(","));
    for (variable, path) in [
        ("CONCLAVE_CA_CERT", pki.join("ca.pem")),
        ("CONCLAVE_CLIENT_CERT", pki.join(format!("{operator}.pem"))),
        ("CONCLAVE_CLIENT_KEY", pki.join(format!("{operator}.key"))),
        ("CONCLAVE_START_CODES", workspace.beside(START_CODES_FILE)),
    ] {
        let absolute = std::path::absolute(&path).map_err(failed("find", &path))?;
        env.push_str(&files::export_line(variable, &absolute.to_string_lossy()));
    }
    env.push_str(more_env);
    let mut tools = vec![
        NewFile::public(dir.join("client.env"), format!("the variables of {operator}"), env),
        NewFile::public(
            dir.join("prometheus.yml"),
            "for Prometheus",
            prometheus_config(description),
        ),
    ];
    if let Some(balancer) = &description.balancer {
        let text = haproxy_config(description, balancer);
        tools.push(NewFile::public(
            dir.join("haproxy.cfg"),
            format!("for {}", balancer.name),
            text,
        ));
    }
    Ok(tools)
}

fn report(app: &App, written: &[NewFile], warnings: &[String]) -> Result<(), CliError> {
    let paths: Vec<_> = written.iter().map(|file| file.path.display().to_string()).collect();
    let width = paths.iter().map(String::len).max().unwrap_or_default();
    app.show(&json!({ "files": paths, "warnings": warnings }), |out| {
        for (path, file) in paths.iter().zip(written) {
            writeln!(out, "{path:width$}  {}", file.purpose)?;
        }
        warnings.iter().try_for_each(|line| writeln!(out, "warning: {line}"))?;
        writeln!(out, "Next, on each machine: conclave cluster install --in NAME.setup")
    })
}
