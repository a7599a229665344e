//! Gets a receipt from a node, or builds it while an export passes.

use std::collections::BTreeSet;

use conclave_audit::export::{DecryptedEntry, Line};
use conclave_audit::{Checkpoint, Hash, Head, VerifierKey, receipt::Receipt, tree::ProofBuilder};
use conclave_client::Client;
use conclave_proto::Exception;
use conclave_proto::v1::{AuditHeadRequest, ExportAuditRequest, ListAuditRequest};

use super::search::collect;
use super::source::AuditSource;
use super::stream::ExportStream;
use crate::calls::{ACCESS_DENIED, except};
use crate::error::InspectError;

/// Asks a node for the receipt of the entry `index`. The caller must verify the receipt.
///
/// `None` if only a whole export can answer: the node does not know the entry, or is too old to
/// send a proof.
pub async fn fetch_receipt(client: &Client, index: u64) -> Result<Option<Receipt>, InspectError> {
    let head = client.head(AuditHeadRequest::default()).await?.value;
    if !(head.first..head.size).contains(&index) {
        return Ok(None);
    }
    let request = ExportAuditRequest { first: index, follow: false, receipt: true };
    let (header, mut stream) = ExportStream::request(client, request).await?;
    // No proof is empty, because the log also has the entry of this call.
    if header.proof.is_empty() || header.first != index {
        return Ok(None);
    }
    let malformed = || InspectError::Protocol("the receipt is malformed");
    let parse_hash = |bytes: &[u8]| Hash::try_from(bytes).map_err(|_| malformed());
    let previous_hash = parse_hash(&header.previous_hash)?;
    let proof = header.proof.iter().map(|node| parse_hash(node)).collect::<Result<_, _>>()?;
    let entry = match stream.next().await? {
        Some(Line::Entry(entry)) if entry.index == index => *entry,
        _ => return Err(malformed()),
    };
    let Some(Line::Checkpoint(checkpoint)) = stream.next().await? else { return Err(malformed()) };
    Ok(Some(Receipt { entry, previous_hash, proof, checkpoint }))
}

/// The indexes of the oldest entries with this request id, at most `limit`. Empty also if the node
/// refuses the search, because a caller may be allowed only to export.
pub async fn find_request(
    source: &AuditSource,
    request_id: &str,
    limit: u64,
) -> Result<BTreeSet<u64>, InspectError> {
    let request_id = request_id.to_owned();
    let found = collect(source, ListAuditRequest { request_id, limit, ..Default::default() }).await;
    let found = except(ACCESS_DENIED, except(Exception::Validation.name(), found))?.flatten();
    Ok(found.unwrap_or_default().into_keys().collect())
}

/// Builds the receipt of the first matching entry, with the next checkpoint of the wanted key.
#[derive(Default)]
pub struct ReceiptBuilder {
    index: Option<u64>,
    request_id: String,
    /// `None` accepts every key.
    key: Option<VerifierKey>,
    /// The index after the last entry in the proof, because exports may overlap.
    next: u64,
    /// The indexes of all matching entries.
    pub matches: BTreeSet<u64>,
    /// A receipt without proof and checkpoint.
    open: Option<(Receipt, ProofBuilder)>,
    /// The receipt, after the checkpoint.
    pub complete: Option<Receipt>,
}

impl ReceiptBuilder {
    /// An absent `index` and an empty `request_id` match every entry.
    pub fn new(index: Option<u64>, request_id: String) -> Self {
        Self { index, request_id, ..Self::default() }
    }

    /// Passes over the checkpoints of the keys that `key` has replaced.
    #[must_use]
    pub fn signed_by(self, key: VerifierKey) -> Self {
        Self { key: Some(key), ..self }
    }

    /// Takes the next line of an export, with the chain before the line.
    pub fn visit(&mut self, line: &Line, before: Option<&Head>) {
        match (line, before) {
            (Line::Entry(entry), Some(before)) => self.visit_entry(entry, before),
            (Line::Checkpoint(note), _) => {
                let is_wanted = |key| Checkpoint::verify(note, key).is_ok();
                if let Some((receipt, proof)) =
                    self.open.take_if(|_| self.key.as_ref().is_none_or(is_wanted))
                {
                    let (proof, checkpoint) = (proof.finish(), note.clone());
                    self.complete = Some(Receipt { proof, checkpoint, ..receipt });
                }
            }
            _ => {}
        }
    }

    fn visit_entry(&mut self, entry: &DecryptedEntry, before: &Head) {
        if let Some((_, proof)) = &mut self.open
            && entry.index == self.next
        {
            proof.push(&entry.hash);
            self.next += 1;
        }
        let is_match = self.index.is_none_or(|index| index == entry.index)
            && (self.request_id.is_empty() || self.request_id == entry.entry.request_id);
        if is_match && self.matches.insert(entry.index) && self.matches.len() == 1 {
            self.next = entry.index + 1;
            let (entry, previous_hash) = (entry.clone(), before.hash);
            let receipt =
                Receipt { entry, previous_hash, proof: vec![], checkpoint: String::new() };
            self.open = Some((receipt, ProofBuilder::new(before.size, before.frontier())));
        }
    }
}
