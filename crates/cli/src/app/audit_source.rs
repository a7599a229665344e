//! Opens the archive of `--audit-archive` for the commands that read the audit log.

use std::sync::Arc;

use conclave_archive::read::{Anchor, Archive};
use conclave_audit::VerifierKey;
use conclave_backup::{ArchiveStore, Location};
use conclave_client::Client;
use conclave_inspect::audit::{AuditSource, ClusterCursor};
use conclave_proto::v1::StatusRequest;

use super::App;
use crate::{error::CliError, time::now_ms};

/// What a further account gives instead of a location.
const THROUGH_NODES: &str = "nodes";

impl App {
    /// The log of the cluster behind `client`, with its archive if one is given.
    pub(crate) async fn audit_source(&self, client: &Client) -> Result<AuditSource, CliError> {
        let Some(location) = self.archive_location()? else { return Ok(client.into()) };
        let status = client.only_open().status(StatusRequest { local_only: true }).await?.value;
        if status.caller_account.is_empty() {
            let anchor = Anchor::Cluster(Box::new(ClusterCursor(client.clone())));
            let archive = open_archive(&location, self.audit_key()?, anchor).await?;
            return Ok(AuditSource::with_archive(client, archive));
        }
        if location.to_string() != THROUGH_NODES {
            self.print_warning(&format!(
                "The nodes read their own archive for your account, so the given location is not opened; --audit-archive {THROUGH_NODES} is enough."
            ));
        }
        Ok(AuditSource::through_nodes(client))
    }

    /// The given archive, for a command that calls no node.
    pub(crate) async fn offline_archive(
        &self,
        key: VerifierKey,
    ) -> Result<Option<Arc<Archive>>, CliError> {
        let Some(location) = self.archive_location()? else { return Ok(None) };
        Ok(Some(open_archive(&location, key, Anchor::Listing).await?))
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

/// Opens an archive whose newest summary `key` has signed.
pub(crate) async fn open_archive(
    location: &Location,
    key: VerifierKey,
    anchor: Anchor,
) -> Result<Arc<Archive>, CliError> {
    let store = ArchiveStore::connect(location, false).await?;
    Ok(Archive::new(Box::new(store), key, anchor, now_ms()))
}
