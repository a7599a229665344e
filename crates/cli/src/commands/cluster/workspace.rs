//! The description of a cluster, and the files beside the description.

use std::path::{Path, PathBuf};

use conclave_setup::{DESCRIPTION_BYTES_MAX, Description, Node};

use crate::{error::CliError, files, output::printable, values::ShareScheme};

pub(super) const DESCRIPTION_FILE: &str = "cluster.toml";

/// The folder of an operator, with a parsed description.
pub(crate) struct Workspace {
    pub(crate) description: Description,
    pub(crate) shares: Option<ShareScheme>,
    /// The file of the description.
    path: PathBuf,
}

impl Workspace {
    /// Reads a description. A folder stands for its file `cluster.toml`.
    pub(crate) fn load(path: &Path) -> Result<Self, CliError> {
        let path = if path.is_dir() { path.join(DESCRIPTION_FILE) } else { path.to_owned() };
        let (bytes, _) = files::read_start(Some(&path), DESCRIPTION_BYTES_MAX + 1)?;
        let description = Description::parse(&bytes).map_err(|error| refuse(&path, error))?;
        let shares = description.shares.as_deref().map(str::parse::<ShareScheme>).transpose();
        let shares = shares.map_err(|error| refuse(&path, format!("shares: {error}")))?;
        Ok(Self { description, shares, path })
    }

    /// The path of a file beside the description.
    pub(super) fn beside(&self, name: &str) -> PathBuf {
        self.path.with_file_name(name)
    }

    /// The folder of the generated files.
    pub(crate) fn setup_dir(&self) -> PathBuf {
        self.beside("setup")
    }

    /// The API addresses of all nodes.
    pub(crate) fn endpoints(&self) -> Vec<String> {
        let url = |node: &Node| format!("https://{}", node.address.with_port(node.ports.api));
        self.description.nodes.iter().map(url).collect()
    }

    /// The error for a mistake in the description.
    pub(crate) fn refuse(&self, problem: impl std::fmt::Display) -> CliError {
        refuse(&self.path, problem)
    }
}

/// The error for a mistake in the file at `path`.
pub(super) fn refuse(path: &Path, problem: impl std::fmt::Display) -> CliError {
    CliError::Usage(printable(&format!("{}: {problem}", path.display())))
}
