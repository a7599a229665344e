//! The node on a machine with the package.

use std::path::{Path, PathBuf};
use std::process::Command;

use conclave_pki::{NodeName, TlsFiles};
use conclave_server::has_usable_certificate;
use conclave_setup::{SetupFile, differs_only_in_domain_id, read_setting};

use super::location::{allow_writes, has_s3_access, open_node_machine, save_s3_access};
use super::messages::{NodeState, S3Access};
use super::programs::{self, conclave};
use crate::commands::cluster::install::{CONFIG_FILE, has_domain, read_if_present};
use crate::commands::cluster::machine::THIS_PROGRAM;
use crate::commands::cluster::request;
use crate::{error::CliError, start_codes};

pub(super) const UNIT: &str = "conclave";
/// The unit copies the configuration there at each start.
const STARTED_CONFIG_FILE: &str = "/run/conclave/started.toml";

pub(super) fn read(name: &NodeName, data_dir: &Path) -> Result<NodeState, CliError> {
    let machine = open_node_machine()?;
    let config_path = machine.path(CONFIG_FILE);
    let config = read_if_present(&config_path)?;
    let path_in = |name| Some(machine.path(&read_setting(config.as_deref()?, name)?));
    let mut has_data = has_domain(data_dir)?;
    if let Some(configured) = path_in("data_dir") {
        has_data |= has_domain(&configured)?;
    }
    // Each process writes this file as it starts.
    let code_path = path_in("start_code_file").unwrap_or(PathBuf::from(start_codes::NODE_FILE));
    let modified = |path: &Path| path.metadata().and_then(|it| it.modified()).ok();
    let is_running = programs::is_running(UNIT)?;
    let times = modified(&config_path).zip(modified(&code_path));
    let is_edited = is_running && times.is_some_and(|(config, start)| config > start);
    // The old id keeps working for a member, but an empty node joins only under the id of its start.
    let started = read_if_present(Path::new(STARTED_CONFIG_FILE))?;
    let texts = started.as_deref().zip(config.as_deref());
    let can_wait = has_data && texts.is_some_and(|(old, new)| differs_only_in_domain_id(old, new));
    let tls = TlsFiles {
        ca: machine.path("ca.pem"),
        cert: machine.path(&format!("{name}.pem")),
        key: machine.path(&format!("{name}.key")),
    };
    Ok(NodeState {
        certificate: read_if_present(&tls.cert)?,
        ca: read_if_present(&tls.ca)?,
        start_code: read_if_present(&code_path)?.filter(|_| is_running),
        has_data,
        can_load_certificate: has_usable_certificate(&tls, data_dir),
        has_s3_access: has_s3_access(&machine),
        is_enabled: programs::is_enabled(UNIT)?,
        is_running,
        is_stale: is_edited && !can_wait,
        config,
    })
}

pub(super) fn provide_key(name: &NodeName) -> Result<String, CliError> {
    let machine = open_node_machine()?;
    let key = machine.path(&format!("{name}.key"));
    let request = request::provide_key(&key)?;
    machine.hand_over(&key)?;
    Ok(request)
}

/// The configuration comes last, so that a repeated run can tell from it that all is done.
pub(super) fn install(setup: &str, replace: bool, s3: Option<&S3Access>) -> Result<(), CliError> {
    let machine = open_node_machine()?;
    let parsed = SetupFile::parse(setup.as_bytes());
    let config = parsed.map_err(|error| CliError::Usage(error.to_string()))?.config;
    let locations = ["backup.to", "audit.archive_to"].map(|name| read_setting(&config, name));
    allow_writes(&machine, &Vec::from_iter(locations.into_iter().flatten()))?;
    s3.map_or(Ok(()), |s3| save_s3_access(&machine, s3))?;
    let mut command = conclave(Command::new(THIS_PROGRAM), &["cluster", "install"]);
    programs::run(command.args(replace.then_some("--replace")), setup).map(drop)
}

pub(super) fn set_domain_id(id: &str) -> Result<(), CliError> {
    let mut command = conclave(Command::new(THIS_PROGRAM), &["cluster", "set-domain-id", id]);
    programs::run(&mut command, "").map(drop)
}

pub(super) fn check() -> Result<(), CliError> {
    let machine = open_node_machine()?;
    let mut command =
        conclave(machine.command_as_user(THIS_PROGRAM), &["server", "--check", "--config"]);
    command.arg(machine.path(CONFIG_FILE)).envs(machine.read_s3_variables()?);
    programs::run(&mut command, "").map(drop).map_err(|error| {
        CliError::NotDone(format!("the node would not open again, so keep it running: {error}"))
    })
}
