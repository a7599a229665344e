//! `conclave cluster install` and `set-domain-id`: change the files of a node on its machine.
//!
//! Both commands check the new files under temporary names, so a refusal changes no file.

use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::time::SystemTime;

use clap::Args;
use conclave_backup::Location;
use conclave_input::{Input, Limit};
use conclave_pki::domain::DomainId;
use conclave_pki::{
    CertificateSummary, IdentityKind, MaterialError, TlsMaterial, inspect, read_private,
};
use conclave_server::Config;
use conclave_setup::{
    SETUP_BYTES_MAX, SetupFile, differing_settings, read_domain_id, with_domain_id,
};
use serde_json::json;
use tempfile::NamedTempFile;

use super::machine::{Machine, MachineArgs, failed};
use crate::commands::cluster_workspace::refuse;
use crate::{app::App, error::CliError, files, output::printable, time::now_secs};

pub(super) const CONFIG_FILE: &str = "conclave.toml";

#[derive(Debug, Args)]
pub(crate) struct InstallArgs {
    /// The node's setup file; standard input by default.
    #[arg(long = "in", value_name = "FILE")]
    file: Option<PathBuf>,
    /// Replace differing files even if the node belongs to a domain. Old files stay as FILE.previous.
    #[arg(long)]
    replace: bool,
    #[command(flatten)]
    machine: MachineArgs,
}

#[derive(Debug, Args)]
pub(crate) struct SetDomainIdArgs {
    /// The domain id from `conclave operator init`.
    id: DomainId,
    #[command(flatten)]
    machine: MachineArgs,
}

/// A file of the node, before and after the command.
struct FileUpdate {
    path: PathBuf,
    old: Option<String>,
    new: String,
}

impl FileUpdate {
    fn new(path: PathBuf, new: String) -> Result<Self, CliError> {
        Ok(Self { old: read_if_present(&path)?, path, new })
    }

    fn differs(&self) -> bool {
        self.old.as_ref() != Some(&self.new)
    }

    fn apply(&self, machine: &Machine) -> Result<(), CliError> {
        if let Some(old) = &self.old {
            let mut previous = self.path.clone().into_os_string();
            previous.push(".previous");
            files::write_output(Some(Path::new(&previous)), old.as_bytes(), files::SECRET)?;
        }
        machine.commit(machine.stage(&self.new)?, &self.path)
    }
}

pub(super) fn run(app: &App, args: &InstallArgs) -> Result<(), CliError> {
    let source = args.file.as_deref().unwrap_or(Path::new("standard input"));
    let limit = Limit::new("a setup file", SETUP_BYTES_MAX);
    let text = Input::open_or_stdin(args.file.as_deref())?.text(limit)?;
    let setup = SetupFile::parse(text.as_bytes()).map_err(|error| refuse(source, error))?;
    let machine = Machine::open(&args.machine)?;
    let key_check = check_key(&machine, &setup, &setup.certificate);
    let installed = read_if_present(&machine.path(&format!("{}.pem", setup.node)))?;
    let kept = installed.filter(|it| *it != setup.certificate && is_better(&machine, &setup, it));
    let keeps_certificate = kept.is_some();

    let SetupFile { node, config, certificate, ca } = setup;
    let ca = FileUpdate::new(machine.path("ca.pem"), ca)?;
    let certificate = kept.unwrap_or(certificate);
    let expired = summarize(&certificate).filter(has_expired);
    let certificate = FileUpdate::new(machine.path(&format!("{node}.pem")), certificate)?;
    let mut config = FileUpdate::new(machine.path(CONFIG_FILE), config)?;
    // A node that renews its certificate outlives the installed one, which the last check allows for.
    match key_check {
        Err(CliError::Material(MaterialError::Expired { .. })) if expired.is_some() => {}
        checked if certificate.differs() || (ca.differs() && !keeps_certificate) => checked?,
        _ => {}
    }
    keep_domain_id(&mut config)?;

    let staged = [machine.stage(&ca.new)?, machine.stage(&certificate.new)?];
    let candidate = with_tls_files(&config.new, &staged).map_err(|error| refuse(source, error))?;
    let candidate = machine.stage(&candidate)?;
    let parsed = Config::load(candidate.path()).map_err(|error| refuse(source, error))?;
    let old_data_dir = Config::load(&config.path).ok().map(|old| old.data_dir);
    let mut is_member = false;
    for data_dir in old_data_dir.iter().chain([&parsed.data_dir]) {
        is_member |= has_domain(data_dir)?;
    }

    if let Some(expired) = expired.filter(|_| !is_member) {
        return Err(refuse_expired(node.as_ref(), &expired));
    }

    let updates: Vec<_> =
        [&ca, &certificate, &config].into_iter().filter(|it| it.differs()).collect();
    if is_member && !args.replace && !updates.is_empty() {
        return Err(refuse_to_replace(&updates, &config));
    }
    provide_dirs(&machine, &parsed)?;
    let warnings = super::seal_key::check_and_provide(&machine, &parsed, candidate.path())?;
    updates.iter().try_for_each(|update| update.apply(&machine))?;

    let paths: Vec<_> = updates.iter().map(|update| &update.path).collect();
    let json = json!({ "node": node.as_ref(), "files": paths, "keeps_certificate": keeps_certificate, "warnings": warnings });
    app.show(&json, |out| {
        warnings.iter().try_for_each(|line| writeln!(out, "warning: {line}"))?;
        if keeps_certificate {
            writeln!(
                out,
                "{node}: keeps its certificate, because the one in the setup file is outdated"
            )?;
        }
        let path = config.path.display();
        match (updates.is_empty(), is_member) {
            (true, _) => writeln!(out, "{node}: {path} and the certificates are up to date"),
            (false, true) if !config.differs() => {
                writeln!(out, "{node}: installed the certificates, which a running node loads")
            }
            (false, true) => writeln!(out, "{node}: installed {path}. Next: restart the node"),
            (false, false) => writeln!(out, "{node}: installed {path}. Next: start the node"),
        }
    })
}

/// The check refuses an id that contradicts the shares in the node's data directory.
pub(super) fn set_domain_id(app: &App, args: &SetDomainIdArgs) -> Result<(), CliError> {
    let machine = Machine::open(&args.machine)?;
    let (path, id) = (machine.path(CONFIG_FILE), args.id);
    let edited = with_domain_id(&Config::read_text(&path)?, id).map_err(|it| refuse(&path, it))?;
    let staged = machine.stage_like(&edited, &path)?;
    let warnings = machine.check_config(staged.path())?;
    let config = Config::load(staged.path()).map_err(|error| refuse(&path, error))?;
    let next = match config.seal.kms {
        Some(_) => "Restart the node if it is sealed.",
        None => "No restart is needed.",
    };
    machine.commit(staged, &path)?;
    app.show(&json!({ "config": path, "domain_id": id.to_string(), "warnings": warnings }), |out| {
        warnings.iter().try_for_each(|line| writeln!(out, "warning: {line}"))?;
        writeln!(out, "{} has the domain id {id}. {next}", path.display())
    })
}

/// Whether the certificate on the machine beats that in the setup file. The operator's directory may
/// lack a certificate that was issued elsewhere.
fn is_better(machine: &Machine, setup: &SetupFile, installed_pem: &str) -> bool {
    let (Some(installed), Some(offered)) =
        (summarize(installed_pem), summarize(&setup.certificate))
    else {
        return false;
    };
    let region = |it: &CertificateSummary| it.identity.as_ref()?.region().cloned();
    let is_newer = installed.not_before > offered.not_before
        && region(&installed) == region(&offered)
        && offered.hosts.iter().all(|host| installed.hosts.contains(host));
    has_expired(&offered) || (is_newer && check_key(machine, setup, installed_pem).is_ok())
}

/// The first certificate of a chain. `None` if it is damaged, which [`check_key`] explains.
fn summarize(chain_pem: &str) -> Option<CertificateSummary> {
    inspect(chain_pem).ok()?.into_iter().next()
}

fn has_expired(certificate: &CertificateSummary) -> bool {
    certificate.not_after < now_secs()
}

/// The error for a node that has neither a valid certificate nor a renewed one.
fn refuse_expired(node: &str, expired: &CertificateSummary) -> CliError {
    let mut flags: Vec<_> = expired.hosts.iter().map(|host| format!("--host {host}")).collect();
    let region = expired.identity.as_ref().and_then(|it| it.region());
    flags.extend(region.map(|region| format!("--region {region}")));
    let flags = printable(&flags.join(" "));
    CliError::NotDone(format!(
        "the certificate of {node} has expired, and this machine has no other. Nothing was changed.\n\
         Save the output of `conclave cluster request {node}` as {node}.csr beside the description, move pki/{node}.pem away, and run there:\n  \
         conclave pki issue node {node} --dir pki --request {node}.csr {flags} --save-change {node}.json\n\
         The share holders then approve the certificate. With ca.key in pki, leave --save-change out. For a restore, pass --from BACKUPS \
         and --share-file in its place.\n\
         Then repeat `conclave cluster configure` and this command"
    ))
}

/// Checks that `certificate` is valid under the CA of `setup`, and belongs to the key on this machine.
fn check_key(machine: &Machine, setup: &SetupFile, certificate: &str) -> Result<(), CliError> {
    let SetupFile { node, ca, .. } = setup;
    let path = machine.path(&format!("{node}.key"));
    let shown = path.display();
    if !path.exists() {
        return Err(CliError::Usage(format!(
            "the setup file is for {node}, but this machine has no {shown}; give the setup file of this machine"
        )));
    }
    let (key, kinds) = (read_private(&path)?, [IdentityKind::Node]);
    let now = SystemTime::now();
    match TlsMaterial::from_pem(ca.as_bytes(), certificate.as_bytes(), &key, &kinds, now) {
        Ok(_) => Ok(()),
        Err(MaterialError::KeyMismatch) => Err(CliError::Usage(format!(
            "the certificate in the setup file does not fit {shown}; repeat `conclave cluster request {node}`, which keeps the key, and `conclave cluster configure`"
        ))),
        Err(error) => Err(error.into()),
    }
}

/// The description does not know the domain id, and the node must not lose the protection.
fn keep_domain_id(config: &mut FileUpdate) -> Result<(), CliError> {
    let refused =
        |error| refuse(&config.path, format!("{error}; correct the file, or move it away"));
    let Some(old) = &config.old else { return Ok(()) };
    if let Some(id) = read_domain_id(old).map_err(refused)? {
        config.new = with_domain_id(&config.new, id).map_err(refused)?;
    }
    Ok(())
}

/// The configuration with the staged CA file and the staged certificate.
fn with_tls_files(config: &str, staged: &[NamedTempFile; 2]) -> Result<String, &'static str> {
    let mut settings: toml::Table = config.parse().map_err(|_| "the configuration is not TOML")?;
    let tls = settings.get_mut("tls").and_then(toml::Value::as_table_mut);
    let tls = tls.ok_or("the configuration lacks [tls]")?;
    for (key, file) in ["ca", "cert"].into_iter().zip(staged) {
        tls.insert(key.to_owned(), file.path().display().to_string().into());
    }
    Ok(settings.to_string())
}

/// Whether the data directory holds a domain, even a damaged or unfinished domain.
pub(super) fn has_domain(data_dir: &Path) -> Result<bool, CliError> {
    match data_dir.join("domains").read_dir() {
        Ok(mut entries) => Ok(entries.next().is_some()),
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(false),
        Err(error) => Err(failed("read", data_dir)(error)),
    }
}

fn refuse_to_replace(updates: &[&FileUpdate], config: &FileUpdate) -> CliError {
    let paths: Vec<_> = updates.iter().map(|update| update.path.display().to_string()).collect();
    let old = config.old.as_deref().unwrap_or_default();
    let settings = match differing_settings(old, &config.new) {
        Ok(names) if !names.is_empty() => format!(" (settings: {})", names.join(", ")),
        _ => String::new(),
    };
    CliError::NotDone(printable(&format!(
        "this node belongs to a domain, and the setup file would change {}{settings}. Nothing was changed. If you want these changes, give --replace",
        paths.join(", ")
    )))
}

/// Creates the directories that the node's user cannot create.
fn provide_dirs(machine: &Machine, config: &Config) -> Result<(), CliError> {
    let mut dirs = vec![config.data_dir.as_path(), config.cache_dir.as_path()];
    dirs.extend(config.start_code_file.parent());
    if let Some(Location::Folder(dir)) = config.backup.as_ref().map(|backup| &backup.to) {
        dirs.push(dir);
    }
    dirs.into_iter().try_for_each(|dir| machine.provide_dir(dir))
}

pub(super) fn read_if_present(path: &Path) -> Result<Option<String>, CliError> {
    Ok(path.exists().then(|| Config::read_text(path)).transpose()?)
}
