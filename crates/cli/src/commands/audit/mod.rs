//! `conclave audit`: lists, exports and verifies the audit log.

mod export;
mod heads;
mod list;
mod verify;

use clap::Subcommand;
use conclave_audit::export::Header;
use conclave_client::{Client, ItemStream};
use conclave_proto::v1::{ExportAuditRequest, ExportAuditResponse, export_audit_response::Item};

use crate::{app::App, error::CliError};

#[derive(Debug, Subcommand)]
pub(crate) enum AuditCommand {
    /// List the newest matching entries, in commit order.
    ///
    /// With a key, lists only the entries about that key. With --request-id, lists only the entries
    /// of that request.
    List(list::ListArgs),
    /// Export the whole log to a file for offline verification.
    Export(export::ExportArgs),
    /// Verify that no entry was changed, dropped or reordered, in an export or in the cluster.
    Verify(verify::VerifyArgs),
}

pub(crate) async fn run(app: &App, command: AuditCommand) -> Result<(), CliError> {
    match command {
        AuditCommand::List(args) => list::run(app, args).await,
        AuditCommand::Export(args) => export::run(app, &args).await,
        AuditCommand::Verify(args) => verify::run(app, &args).await,
    }
}

/// An export stream whose header has been read.
struct Export {
    header: Header,
    items: ItemStream<ExportAuditResponse>,
}

impl Export {
    async fn begin(client: &Client) -> Result<Self, CliError> {
        let mut items = client.export_audit(ExportAuditRequest { first: 0 }).await?.value;
        let header = match items.next().await?.and_then(|response| response.item) {
            Some(Item::Header(header)) => header,
            _ => return Err(CliError::Protocol("the export does not begin with a header")),
        };
        let domain = header.domain_id.as_slice().try_into();
        let domain = domain.map_err(|_| CliError::Protocol("the domain id is not 16 bytes"))?;
        let audit_key = header.audit_verifier_key.parse();
        let audit_key =
            audit_key.map_err(|_| CliError::Protocol("the header holds no audit key"))?;
        Ok(Self { header: Header { audit_key, domain }, items })
    }

    /// Returns the next chain entry or the checkpoint, or `None` at the end.
    async fn next(&mut self) -> Result<Option<Item>, CliError> {
        match self.items.next().await? {
            None => Ok(None),
            Some(response) => match response.item {
                Some(item) => Ok(Some(item)),
                None => Err(CliError::Protocol("an item of the export is empty")),
            },
        }
    }
}
