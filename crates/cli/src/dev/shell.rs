//! The directory of `conclave dev`, and the environment that connects a shell to the clusters.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::fs;
use std::path::{Path, PathBuf};

use crate::error::CliError;
use crate::files::{self, export_line};

pub(super) const ENV_FILE: &str = "env";

/// A directory that was new or empty.
pub(super) struct Directory {
    /// Absolute.
    pub(super) path: PathBuf,
    /// Removes a temporary directory on drop.
    _temporary: Option<tempfile::TempDir>,
}

impl Directory {
    /// Without `dir`, creates a temporary directory.
    pub(super) fn create(dir: Option<&Path>) -> Result<Self, CliError> {
        let (dir, temporary) = match dir {
            Some(dir) => (dir.to_owned(), None),
            None => {
                let temporary =
                    tempfile::Builder::new().prefix("conclave-dev-").tempdir().map_err(
                        |error| file_error("create", Path::new("a temporary directory"), error),
                    )?;
                (temporary.path().to_owned(), Some(temporary))
            }
        };
        fs::create_dir_all(&dir).map_err(|error| file_error("create", &dir, error))?;
        let path = fs::canonicalize(&dir).map_err(|error| file_error("open", &dir, error))?;
        let mut entries = fs::read_dir(&path).map_err(|error| file_error("read", &path, error))?;
        if entries.next().is_some() {
            return Err(CliError::Usage(format!(
                "{} is not empty; give --dir a new directory, because `dev` never reuses an earlier cluster",
                path.display()
            )));
        }
        Ok(Self { path, _temporary: temporary })
    }
}

/// The variables of a client.
pub(super) struct Environment {
    pub(super) set: BTreeMap<&'static str, String>,
    pub(super) unset: &'static [&'static str],
}

impl Environment {
    /// Writes the file `env` into `dir`. The file is private if the file has an access key.
    pub(super) fn write(&self, dir: &Path) -> Result<(), CliError> {
        let mut script = String::new();
        for name in self.unset {
            let _ = writeln!(script, "unset {name}");
        }
        for (name, value) in &self.set {
            script += &export_line(name, value);
        }
        let has_secret = self.set.contains_key("AWS_SECRET_ACCESS_KEY");
        let mode = if has_secret { files::SECRET } else { files::PUBLIC };
        files::write_output(Some(&dir.join(ENV_FILE)), script.as_bytes(), mode)
    }

    /// Builds a shell command with these variables, and with this binary on the PATH.
    pub(super) fn shell(&self, command: &str, dev_dir: &Path) -> tokio::process::Command {
        let mut shell = tokio::process::Command::new("sh");
        shell.arg("-c").arg(command).envs(&self.set).env("CONCLAVE_DEV_DIR", dev_dir);
        for name in self.unset {
            shell.env_remove(name);
        }
        if let Some(bin_dir) = std::env::current_exe().ok().as_deref().and_then(Path::parent) {
            let old = std::env::var_os("PATH").unwrap_or_default();
            let paths = std::iter::once(bin_dir.to_owned()).chain(std::env::split_paths(&old));
            if let Ok(joined) = std::env::join_paths(paths) {
                shell.env("PATH", joined);
            }
        }
        shell
    }
}

pub(super) fn file_error(verb: &'static str, path: &Path, source: std::io::Error) -> CliError {
    CliError::File { verb, path: path.to_owned(), source }
}
