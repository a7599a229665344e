//! A node's access to its backups and its audit archive, in a directory or in a bucket.
//!
//! Each test runs in a process of the node's user, because root can write where the node cannot.

use std::collections::BTreeMap;
use std::os::unix::fs::MetadataExt;
use std::path::{Component, Path, PathBuf};
use std::process::Command;

use conclave_backup::{Location, Repository};

use super::messages::S3Access;
use super::programs;
use crate::commands::cluster::env_file;
use crate::commands::cluster::machine::{Machine, MachineArgs, S3_ENV_FILE, THIS_PROGRAM, failed};
use crate::{error::CliError, files};

const S3_CA_FILE: &str = "s3-ca.pem";
const CA_BUNDLE: &str = "AWS_CA_BUNDLE";
const DROP_IN: &str = "/etc/systemd/system/conclave.service.d/locations.conf";
/// The unit hides these directories from the node, or empties them at each start.
const HIDDEN_DIRS: [&str; 6] = ["/home", "/root", "/run", "/tmp", "/var/tmp", "/dev"];
/// The unit lets the node write there.
const WRITABLE_DIR: &str = "/var/backups";

pub(super) fn open_node_machine() -> Result<Machine, CliError> {
    Machine::open(&MachineArgs::new("/etc/conclave", "conclave"))
}

/// A file that proves that the location is writable, and shows whether other machines share it.
pub(super) struct Marker(Command);

impl Marker {
    /// `None` for a bucket.
    pub(super) fn create(location: &str, name: &str) -> Result<Option<Self>, CliError> {
        let Some(dir) = parse_directory(location)? else { return Ok(None) };
        let unwritable = |error| {
            CliError::NotDone(format!(
                "the user conclave cannot write to {location}: {error}. Create the directory for that user, with the same numeric id on all machines"
            ))
        };
        let mut enter = open_node_machine()?.command_as_user("env");
        programs::run(enter.arg("--chdir").arg(nearest_existing(&dir)).arg("true"), "")
            .map_err(unwritable)?;
        programs::run(&mut Self::command(&["touch"], &dir, name)?, "").map_err(unwritable)?;
        Ok(Some(Self(Self::command(&["rm"], &dir, name)?)))
    }

    pub(super) fn is_visible(location: &str, name: &str) -> Result<bool, CliError> {
        let Some(dir) = parse_directory(location)? else { return Ok(true) };
        Ok(programs::run(&mut Self::command(&["test", "-e"], &dir, name)?, "").is_ok())
    }

    /// Root creates a missing directory, so root must be able to write above it.
    fn command(words: &[&str], dir: &Path, name: &str) -> Result<Command, CliError> {
        let mut command = match dir.exists() {
            true => open_node_machine()?.command_as_user(words[0]),
            false => Command::new(words[0]),
        };
        command.args(&words[1..]).arg(nearest_existing(dir).join(name));
        Ok(command)
    }
}

impl Drop for Marker {
    fn drop(&mut self) {
        // An empty file that stays does no harm.
        let _ = programs::run(&mut self.0, "");
    }
}

/// Returns whether the location has backups. Without `s3`, the machine's own variables count. The
/// nodes may not delete in the archive, so a bucket for the archive is only listed.
pub(super) fn check(
    location: &str,
    is_archive: bool,
    s3: Option<&S3Access>,
) -> Result<bool, CliError> {
    let dir = parse_directory(location)?;
    if dir.as_ref().is_some_and(|dir| is_archive || !dir.exists()) {
        return Ok(false);
    }
    let machine = open_node_machine()?;
    let mut variables =
        s3.map_or_else(|| machine.read_s3_variables(), |s3| Ok(s3.variables.clone()))?;
    let bundle = s3.and_then(|s3| s3.ca_bundle.as_deref()).map(|pem| machine.stage(pem));
    let bundle = bundle.transpose()?;
    if let Some(file) = &bundle {
        variables.insert(CA_BUNDLE.to_owned(), file.path().display().to_string());
    }
    let mut command = probe_command(&machine, location, variables);
    command.args((dir.is_none() && !is_archive).then_some("--write"));
    Ok(programs::run(&mut command, "")?.trim() == "true")
}

fn probe_command(
    machine: &Machine,
    location: &str,
    variables: BTreeMap<String, String>,
) -> Command {
    let words = ["cluster", "session", "--probe", location];
    let mut command = programs::conclave(machine.command_as_user(THIS_PROGRAM), &words);
    command.envs(variables);
    command
}

/// The work of `cluster session --probe`.
pub(crate) async fn probe(location: &str, writes: bool) -> Result<bool, CliError> {
    let location: Location = location.parse()?;
    let repository = match writes {
        true => Repository::open_or_create(&location)?,
        false => Repository::open(&location)?,
    };
    let has_backups = !repository.ids().await?.is_empty();
    if writes {
        repository.test_write().await?;
    }
    Ok(has_backups)
}

/// Returns false if the location has no backup yet.
pub(super) fn verify_backups(location: &str, domain_id: &str) -> Result<bool, CliError> {
    let machine = open_node_machine()?;
    let variables = machine.read_s3_variables()?;
    if programs::run(&mut probe_command(&machine, location, variables.clone()), "")?.trim()
        != "true"
    {
        return Ok(false);
    }
    let words = ["backup", "verify", location, "--domain-id", domain_id];
    let mut command = programs::conclave(machine.command_as_user(THIS_PROGRAM), &words);
    programs::run(command.envs(variables), "").map(|_| true)
}

pub(super) fn has_s3_access(machine: &Machine) -> bool {
    machine.path(S3_ENV_FILE).exists()
}

pub(super) fn save_s3_access(machine: &Machine, s3: &S3Access) -> Result<(), CliError> {
    let mut text = String::new();
    for (name, value) in &s3.variables {
        text = env_file::set(&text, name, value);
    }
    if let Some(pem) = &s3.ca_bundle {
        let path = machine.path(S3_CA_FILE);
        machine.commit(machine.stage(pem)?, &path)?;
        text = env_file::set(&text, CA_BUNDLE, &path.display().to_string());
    }
    files::write_output(Some(&machine.path(S3_ENV_FILE)), text.as_bytes(), files::SECRET)
}

/// Creates the directories among `locations`, and lets the service write to them.
pub(super) fn allow_writes(machine: &Machine, locations: &[String]) -> Result<(), CliError> {
    let mut paths = Vec::new();
    for location in locations {
        let Some(dir) = parse_directory(location)? else { continue };
        machine.provide_dir(&dir)?;
        if !dir.starts_with(WRITABLE_DIR) {
            let device = |path: &Path| path.metadata().ok().map(|it| it.dev());
            let path = choose_writable_path(&dir, device).display().to_string();
            paths.push(format!("ReadWritePaths=\"-{}\"\n", path.replace('%', "%%")));
        }
    }
    paths.dedup();
    let path = Path::new(DROP_IN);
    if paths.is_empty() && !path.exists() {
        return Ok(());
    }
    let text = format!("# Written by `conclave cluster up`.\n[Service]\n{}", paths.concat());
    path.parent().map_or(Ok(()), std::fs::create_dir_all).map_err(failed("create", path))?;
    files::write_output(Some(path), text.as_bytes(), files::PUBLIC)?;
    programs::systemctl(&["daemon-reload"])
}

/// The directory above the mount that has `dir`, because systemd would wait for a hanging file server
/// at each start. `dir` itself if that would make the whole system writable.
fn choose_writable_path(dir: &Path, device: impl Fn(&Path) -> Option<u64>) -> &Path {
    let above = dir.ancestors().find(|above| device(above) != device(dir));
    above.filter(|above| above.parent().is_some()).unwrap_or(dir)
}

/// `None` for a bucket.
fn parse_directory(location: &str) -> Result<Option<PathBuf>, CliError> {
    let Location::Folder(dir) = location.parse()? else { return Ok(None) };
    let refused = |problem: &str| Err(CliError::Usage(format!("{location}: {problem}")));
    if !dir.is_absolute() || dir.components().any(|it| it == Component::ParentDir) {
        return refused("write s3://BUCKET/PREFIX, or an absolute path without `..`");
    }
    if location.contains(|it: char| it.is_control() || "\"\\".contains(it)) {
        return refused("systemd cannot name this path; leave out quotes and backslashes");
    }
    match HIDDEN_DIRS.iter().find(|hidden| dir.starts_with(hidden)) {
        Some(hidden) => refused(&format!(
            "the service cannot keep files below {hidden}; choose a directory below /srv or /mnt"
        )),
        None => Ok(Some(dir)),
    }
}

fn nearest_existing(dir: &Path) -> &Path {
    dir.ancestors().find(|above| above.exists()).unwrap_or(dir)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_unit_names_a_directory_above_the_mount_but_never_the_root() {
        let mounts = ["/srv/disk/nfs", "/srv/disk", "/nfs", "/"];
        let device =
            |path: &Path| (0..).zip(mounts).find(|(_, it)| path.starts_with(it)).map(|(id, _)| id);
        for (dir, expected) in [
            ("/srv/disk/nfs/site/backups", "/srv/disk"),
            ("/srv/disk/backups", "/srv"),
            ("/nfs/backups", "/nfs/backups"),
            ("/opt/backups", "/opt/backups"),
        ] {
            assert_eq!(choose_writable_path(Path::new(dir), device), Path::new(expected));
        }
    }

    #[test]
    fn a_directory_that_the_service_cannot_use_is_refused() {
        for bad in ["backups", "/srv/../home/b", "/home/ada/b", "/tmp", "/srv/a\nExecStart=x"] {
            assert!(parse_directory(bad).is_err(), "{bad}");
        }
        assert_eq!(parse_directory("/homes/a b").unwrap(), Some("/homes/a b".into()));
        assert_eq!(parse_directory("s3://bucket/tmp").unwrap(), None);
    }
}
