//! The note that `operator init` has written shares, and has not finished.
//!
//! Only with this note does the command accept a directory that has shares. So it never touches
//! those of another cluster, and never brings back what was removed from a finished one.

use std::fs;
use std::path::{Path, PathBuf};

use conclave_input::{Limit, read_text};
use conclave_pki::domain::DomainId;

use crate::commands::cluster_workspace::{UNFINISHED_INIT_FILE, Workspace};
use crate::commands::operator::shares::DOMAIN_ID_FILE;
use crate::{error::CliError, files};

/// The certificate of the issuing CA, in the directory `setup`.
pub(super) const ISSUING_CA_FILE: &str = "issuing-ca.pem";

/// Also deletes the certificate of an earlier cluster's issuing CA, which the new one cannot use.
pub(super) fn begin(workspace: &Workspace, domain_id: &str) -> Result<(), CliError> {
    files::create_private_dir(&workspace.setup_dir())?;
    let path = workspace.setup_dir().join(ISSUING_CA_FILE);
    if path.exists() {
        fs::remove_file(&path).map_err(|source| CliError::File { verb: "delete", path, source })?;
    }
    files::write_output(Some(&note_path(workspace)), domain_id.as_bytes(), files::PUBLIC)
}

pub(super) fn end(workspace: &Workspace) -> Result<(), CliError> {
    let path = note_path(workspace);
    fs::remove_file(&path).map_err(|source| CliError::File { verb: "delete", path, source })
}

/// The domain id of the unfinished run that has written the shares in `dir`.
pub(super) fn find(workspace: &Workspace, dir: &Path) -> Result<Option<DomainId>, CliError> {
    let Some(id) = read_id(&note_path(workspace))? else { return Ok(None) };
    Ok(read_id(&dir.join(DOMAIN_ID_FILE))?.filter(|saved| *saved == id))
}

/// Moves the shares of a run whose cluster never came to be into a new directory, and returns that.
pub(super) fn set_aside(dir: &Path, id: DomainId) -> Result<PathBuf, CliError> {
    let unused = dir.join(format!("unused-{id}"));
    files::create_private_dir(&unused)?;
    let failed =
        |source| CliError::File { verb: "move the shares in", path: dir.to_owned(), source };
    for entry in fs::read_dir(dir).map_err(failed)? {
        let name = entry.map_err(failed)?.file_name();
        if name.as_encoded_bytes().starts_with(b"operator-share-") {
            fs::rename(dir.join(&name), unused.join(&name)).map_err(failed)?;
        }
    }
    Ok(unused)
}

fn note_path(workspace: &Workspace) -> PathBuf {
    workspace.setup_dir().join(UNFINISHED_INIT_FILE)
}

fn read_id(path: &Path) -> Result<Option<DomainId>, CliError> {
    if !path.exists() {
        return Ok(None);
    }
    let id = read_text(path, Limit::new("a domain id", 1024))?.trim().parse::<DomainId>();
    id.map(Some).map_err(|error| CliError::Usage(format!("{}: {error}", path.display())))
}
