//! The machine of a node: the directory of the configuration, and the user of the service.

use std::collections::BTreeMap;
use std::fs::{self, Permissions};
use std::io::{self, Write};
use std::os::unix::fs::{MetadataExt, PermissionsExt, fchown, lchown};
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use clap::Args;
use conclave_server::Config;
use rustix::process::geteuid;
use serde_json::Value;
use tempfile::NamedTempFile;

use super::env_file;
use crate::{error::CliError, files, output::printable};

/// The service must reach its files under any umask of the caller.
const FOLDER_MODE: u32 = 0o755;
const FILE_MODE: u32 = 0o644;
/// The packaged unit takes the variables for a bucket from this file.
pub(super) const S3_ENV_FILE: &str = "s3.env";
/// Works also for a user who cannot enter the program's directory.
pub(super) const THIS_PROGRAM: &str = "/proc/self/exe";

#[derive(Debug, Args)]
pub(super) struct MachineArgs {
    /// The directory of the node's configuration, key and certificates.
    #[arg(long, default_value = "/etc/conclave")]
    dir: PathBuf,
    /// The user who runs the node.
    #[arg(long, value_name = "NAME", default_value = "conclave")]
    user: String,
}

impl MachineArgs {
    pub(super) fn new(dir: &str, user: &str) -> Self {
        Self { dir: dir.into(), user: user.to_owned() }
    }
}

/// A machine on which the caller may act for the node's user.
pub(super) struct Machine {
    dir: PathBuf,
    uid: u32,
    gid: u32,
}

impl Machine {
    /// Finds the user, and creates the directory of the configuration if necessary.
    pub(super) fn open(MachineArgs { dir, user }: &MachineArgs) -> Result<Self, CliError> {
        let (uid, gid) = (look_up("-u", user)?, look_up("-g", user)?);
        if !geteuid().is_root() && geteuid().as_raw() != uid {
            return Err(CliError::Usage(format!(
                "only root can create files for the user {user}; run the command with sudo"
            )));
        }
        create_public_dir(dir).map_err(failed("create", dir))?;
        Ok(Self { dir: dir.clone(), uid, gid })
    }

    /// A command that runs as the node's user.
    pub(super) fn command_as_user(&self, program: &str) -> Command {
        let mut command = Command::new(program);
        if geteuid().as_raw() != self.uid {
            command.uid(self.uid).gid(self.gid);
        }
        command
    }

    pub(super) fn read_s3_variables(&self) -> Result<BTreeMap<String, String>, CliError> {
        let path = self.path(S3_ENV_FILE);
        let text = path.exists().then(|| Config::read_text(&path)).transpose()?;
        Ok(env_file::parse(&text.unwrap_or_default()))
    }

    pub(super) fn path(&self, name: &str) -> PathBuf {
        self.dir.join(name)
    }

    /// Makes the node's user the owner of `path`.
    pub(super) fn hand_over(&self, path: &Path) -> Result<(), CliError> {
        if !geteuid().is_root() {
            return Ok(());
        }
        lchown(path, Some(self.uid), Some(self.gid)).map_err(failed("change the owner of", path))
    }

    /// Creates a directory that only the node's user can open. An existing directory stays as it is.
    pub(super) fn provide_dir(&self, path: &Path) -> Result<(), CliError> {
        if path.symlink_metadata().is_ok() {
            return Ok(());
        }
        path.parent().map_or(Ok(()), create_public_dir).map_err(failed("create", path))?;
        files::create_private_dir(path)?;
        self.hand_over(path)
    }

    /// Writes a temporary file into the directory, readable for every user.
    pub(super) fn stage(&self, text: &str) -> Result<NamedTempFile, CliError> {
        let write = || -> io::Result<NamedTempFile> {
            let mut file = tempfile::Builder::new().prefix(".new-").tempfile_in(&self.dir)?;
            file.write_all(text.as_bytes())?;
            file.as_file().set_permissions(Permissions::from_mode(FILE_MODE))?;
            file.as_file().sync_all()?;
            Ok(file)
        };
        write().map_err(failed("write to", &self.dir))
    }

    /// Like [`Self::stage`], with the owner and the mode of the file `model`.
    pub(super) fn stage_like(&self, text: &str, model: &Path) -> Result<NamedTempFile, CliError> {
        let model = model.metadata().map_err(failed("read", model))?;
        let staged = self.stage("")?;
        let write = |mut file: &fs::File| {
            fchown(file, Some(model.uid()), Some(model.gid()))?;
            file.set_permissions(model.permissions())?;
            file.write_all(text.as_bytes())?;
            file.sync_all()
        };
        write(staged.as_file()).map_err(failed("write to", &self.dir))?;
        Ok(staged)
    }

    /// Moves a file from [`Self::stage`] to `path`.
    pub(super) fn commit(&self, staged: NamedTempFile, path: &Path) -> Result<(), CliError> {
        staged.persist(path).map_err(|error| failed("write", path)(error.error))?;
        fs::File::open(&self.dir).and_then(|dir| dir.sync_all()).map_err(failed("write", path))
    }

    /// Runs `conclave server --check` as the node's user, because root can read files that the node
    /// cannot read. Returns the warnings.
    pub(super) fn check_config(&self, config: &Path) -> Result<Vec<String>, CliError> {
        let mut command = self.command_as_user(THIS_PROGRAM);
        // Only root can read the file.
        if geteuid().is_root() {
            command.envs(self.read_s3_variables()?);
        }
        command.args(["--output", "json", "server", "--check", "--config"]).arg(config);
        let output = command.stdin(Stdio::null()).output().map_err(failed("check", config))?;
        let text = |value: &Value| printable(value.as_str().unwrap_or_default());
        if !output.status.success() {
            let reason = match serde_json::from_slice::<Value>(&output.stderr) {
                Ok(report) => text(&report["error"]["message"]),
                Err(_) => format!("the check has ended with {}", output.status),
            };
            return Err(CliError::Server(format!(
                "the node would not start, so no file was changed: {reason}"
            )));
        }
        let report: Value = serde_json::from_slice(&output.stdout).map_err(|error| {
            CliError::Server(format!("cannot read the check's result: {error}"))
        })?;
        let warnings = report["warnings"].as_array().into_iter().flatten();
        Ok(warnings
            .map(|it| format!("{}: {}", text(&it["setting"]), text(&it["message"])))
            .collect())
    }
}

pub(super) fn failed(verb: &'static str, path: &Path) -> impl FnOnce(io::Error) -> CliError {
    let path = path.to_owned();
    move |source| CliError::File { verb, path, source }
}

/// Asks `id`, which also knows the users of a directory service.
fn look_up(flag: &str, user: &str) -> Result<u32, CliError> {
    let output = Command::new("id").args([flag, "--", user]).stdin(Stdio::null()).output();
    let output = output.map_err(failed("run", Path::new("id")))?;
    String::from_utf8_lossy(&output.stdout).trim().parse().map_err(|_| {
        CliError::Usage(printable(&format!(
            "this machine has no user {user}; install the package, or name the node's user with --user"
        )))
    })
}

fn create_public_dir(path: &Path) -> io::Result<()> {
    if path.as_os_str().is_empty() || path.is_dir() {
        return Ok(());
    }
    path.parent().map_or(Ok(()), create_public_dir)?;
    fs::create_dir(path)?;
    fs::set_permissions(path, Permissions::from_mode(FOLDER_MODE))
}
