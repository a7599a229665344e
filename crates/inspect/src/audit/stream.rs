//! Reads an export of the audit log from the cluster.
//!
//! The node sends a header, the entries of the log's hash chain, and a signed summary of the log
//! (the *checkpoint*).

use conclave_audit::{
    Head,
    export::{DecryptedEntry, Header, Line},
};
use conclave_client::{Client, ItemStream};
use conclave_proto::v1::{
    ExportAuditRequest, ExportAuditResponse, ExportHeader, export_audit_response::Item,
};

use crate::error::InspectError;

/// The entries and checkpoints after the header.
pub struct ExportStream(ItemStream<ExportAuditResponse>);

impl ExportStream {
    /// Continues after `start`, or begins with the oldest entry that the nodes keep.
    pub async fn begin(
        client: &Client,
        start: Option<&Head>,
        follow: bool,
    ) -> Result<(Header, Self), InspectError> {
        let first = start.map_or(0, |start| start.size);
        let request = ExportAuditRequest { first, follow, receipt: false };
        let (sent, stream) = Self::request(client, request).await?;
        let header = match start {
            Some(start) if sent.previous_hash != start.hash => {
                return Err(InspectError::Unproven(format!(
                    "the cluster's log does not continue the earlier export of {first} entries. If nobody \
                     has recovered or restored the domain, treat the cluster as compromised"
                )));
            }
            Some(start) => Header::continuing(&sent, start.clone()),
            None => Header::try_from(&sent),
        };
        Ok((
            header.map_err(|_| InspectError::Protocol("the export's header is malformed"))?,
            stream,
        ))
    }

    /// Starts the call, and returns the unchecked header.
    pub async fn request(
        client: &Client,
        request: ExportAuditRequest,
    ) -> Result<(ExportHeader, Self), InspectError> {
        let mut items = client.export_audit(request).await?.value;
        match items.next().await?.and_then(|response| response.item) {
            Some(Item::Header(header)) => Ok((header, Self(items))),
            _ => Err(InspectError::Protocol("the export does not begin with a header")),
        }
    }

    /// Returns the next entry or checkpoint, or `None` at the end. Skips heartbeats.
    pub async fn next(&mut self) -> Result<Option<Line>, InspectError> {
        while let Some(response) = self.0.next().await? {
            return match response.item {
                None => continue,
                Some(Item::Header(_)) => Err(InspectError::Protocol("a second header")),
                Some(Item::Checkpoint(note)) => Ok(Some(Line::Checkpoint(note))),
                Some(Item::Entry(entry)) => match DecryptedEntry::try_from(&entry) {
                    Ok(entry) => Ok(Some(Line::Entry(Box::new(entry)))),
                    Err(_) => {
                        Err(InspectError::Protocol("a chain entry of the export is malformed"))
                    }
                },
            };
        }
        Ok(None)
    }
}
