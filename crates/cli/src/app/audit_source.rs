//! Opens the archive of `--audit-archive` for the commands that read the audit log.

use std::fmt;
use std::sync::Arc;

use conclave_audit::VerifierKey;
use conclave_backup::{ArchiveStore, BackupError, Location};
use conclave_client::Client;
use conclave_inspect::InspectError;
use conclave_inspect::audit::{Archive, ArchiveFiles, AuditSource};
use futures::future::{BoxFuture, FutureExt, TryFutureExt};

use super::App;
use crate::{error::CliError, output::printable};

impl App {
    /// The log of the cluster behind `client`, with its archive if one is given.
    pub(crate) async fn audit_source(&self, client: &Client) -> Result<AuditSource, CliError> {
        let archive = match self.archive_location()? {
            Some(location) => {
                Some(open_archive(&location, self.audit_key()?, Some(client.clone())).await?)
            }
            None => None,
        };
        Ok(AuditSource { client: client.clone(), archive })
    }

    /// The given archive, for a command that calls no node.
    pub(crate) async fn offline_archive(
        &self,
        key: VerifierKey,
    ) -> Result<Option<Arc<Archive>>, CliError> {
        let Some(location) = self.archive_location()? else { return Ok(None) };
        Ok(Some(open_archive(&location, key, None).await?))
    }

    /// Whether the command line itself names an archive, and not a variable or a profile.
    pub(crate) fn has_typed_archive(&self) -> bool {
        self.global.typed.has("audit-archive")
    }

    /// A profile hides the variable, whose archive may be of another domain.
    fn archive_location(&self) -> Result<Option<Location>, CliError> {
        let given = self.global.audit_archive.as_ref();
        let text = match self.has_typed_archive() {
            true => given,
            false => self
                .profile()?
                .map_or(given.filter(|text| !text.is_empty()), |it| it.audit_archive.as_ref()),
        };
        let parsed = text.map(|text| text.parse()).transpose();
        parsed.map_err(|error| CliError::Usage(format!("the audit archive is unusable: {error}")))
    }
}

async fn open_archive(
    location: &Location,
    key: VerifierKey,
    cluster: Option<Client>,
) -> Result<Arc<Archive>, CliError> {
    let store = ArchiveStore::connect(location, false).await?;
    Ok(Archive::new(Box::new(StoredFiles(store)), key, cluster))
}

struct StoredFiles(ArchiveStore);

impl ArchiveFiles for StoredFiles {
    fn read<'a>(&'a self, path: &'a str) -> BoxFuture<'a, Result<Option<Vec<u8>>, InspectError>> {
        self.0.read(path).map_err(|error| failure(&error)).boxed()
    }

    fn list_days<'a>(
        &'a self,
        folder: &'a str,
    ) -> BoxFuture<'a, Result<Vec<String>, InspectError>> {
        self.0.list_days(folder).map_err(|error| failure(&error)).boxed()
    }

    fn list_files<'a>(&'a self, day: &'a str) -> BoxFuture<'a, Result<Vec<String>, InspectError>> {
        self.0.list_files(day).map_err(|error| failure(&error)).boxed()
    }
}

impl fmt::Display for StoredFiles {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.0.location().to_string().trim_end_matches('/'))
    }
}

fn failure(error: &BackupError) -> InspectError {
    InspectError::NotDone(printable(&error.to_string()))
}
