//! Reads an export of the audit log from the cluster.
//!
//! The node sends a header, the entries of the log's hash chain, and a signed summary of the log
//! (the *checkpoint*). `audit export` and `audit verify` read the stream.

use conclave_audit::export::Header;
use conclave_client::{Client, ItemStream};
use conclave_proto::v1::{ExportAuditRequest, ExportAuditResponse, export_audit_response::Item};

use crate::error::CliError;

/// An export stream whose header has been read.
pub(super) struct ExportStream {
    pub(super) header: Header,
    items: ItemStream<ExportAuditResponse>,
}

impl ExportStream {
    pub(super) async fn begin(client: &Client) -> Result<Self, CliError> {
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
    pub(super) async fn next(&mut self) -> Result<Option<Item>, CliError> {
        match self.items.next().await? {
            None => Ok(None),
            Some(response) => match response.item {
                Some(item) => Ok(Some(item)),
                None => Err(CliError::Protocol("an item of the export is empty")),
            },
        }
    }
}
