//! Exports: the entries from an index on, with signed checkpoints, or one entry with its proof.

use std::time::Duration;

use conclave_api::error::{RequestError, invalid, unavailable};
use conclave_proto::v1::export_audit_response::Item;
use conclave_proto::v1::{ExportAuditRequest, ExportAuditResponse, ExportHeader};
use tokio::sync::mpsc;

use crate::audit::read::{audit_hash_at, export_entry, read_inclusion_proof};
use crate::audit::reader::{AuditRead, PAGE_ENTRIES};
use crate::audit::signer::AuditSigner;
use crate::execute::decide::would_succeed;
use crate::hosted::HostedDomain;
use crate::node::Node;

/// The time between two checkpoints or heartbeats of an export that follows the log.
const FOLLOW_INTERVAL: Duration = Duration::from_millis(500);

/// Sends the entries from `first` on, and a checkpoint. With `follow`, sends later entries and
/// checkpoints until the reader goes away or loses the permission. With `receipt`, sends only one
/// entry.
pub(crate) async fn stream_export(
    read: &AuditRead,
    node: &Node,
    ExportAuditRequest { first, follow, receipt }: ExportAuditRequest,
    send: &mpsc::Sender<Result<ExportAuditResponse, RequestError>>,
) -> Result<(), RequestError> {
    let hosted = &read.hosted;
    let position = hosted.replica.begin_audit_read(first);
    let signer = AuditSigner::current(hosted)?;
    let header = export_header(read, &signer, first).await?;
    if receipt {
        return send_receipt(read, &signer, header, send).await;
    }
    let mut next = header.first;
    let (mut size, mut checkpoint) = sign_head(hosted, &signer)?;
    send_item(send, Some(Item::Header(header))).await?;
    loop {
        while next < size {
            let end = size.min(next + PAGE_ENTRIES);
            for chain_entry in read.page(next, end).await? {
                send_item(send, Some(Item::Entry(export_entry(hosted, &chain_entry)?))).await?;
            }
            next = end;
            position.advance_to(next);
        }
        send_item(send, Some(checkpoint.clone())).await?;
        if !follow {
            return Ok(());
        }
        while next == size {
            tokio::time::sleep(FOLLOW_INTERVAL).await;
            // The records are now at least as new as the checkpoint, so the reader gets no entry
            // that follows the loss of the permission. The reader's next call is denied and audited.
            (size, checkpoint) = sign_head(hosted, &signer)?;
            if node.not_ready_reason().is_some()
                || !would_succeed(hosted, &read.caller, &read.request)?
            {
                return Err(unavailable("this export cannot continue; call again"));
            }
            send_item(send, None).await?;
        }
    }
}

/// Sends the header with an inclusion proof, the entry `header.first`, and the proof's checkpoint.
async fn send_receipt(
    read: &AuditRead,
    signer: &AuditSigner,
    mut header: ExportHeader,
    send: &mpsc::Sender<Result<ExportAuditResponse, RequestError>>,
) -> Result<(), RequestError> {
    let hosted = &read.hosted;
    let (size, checkpoint) = sign_head(hosted, signer)?;
    let index = header.first;
    if index >= size {
        return Err(invalid(format!("the log has no entry {index} yet")));
    }
    let turn = read.take_disk_turn().await?;
    let proof = read_inclusion_proof(hosted, index, size).await?;
    drop(turn);
    header.proof = proof.iter().map(|node| node.to_vec()).collect();
    send_item(send, Some(Item::Header(header))).await?;
    for chain_entry in read.page(index, index + 1).await? {
        send_item(send, Some(Item::Entry(export_entry(hosted, &chain_entry)?))).await?;
    }
    send_item(send, Some(checkpoint)).await
}

/// The header of an export from entry `first` on, or from the oldest kept entry if `first` is 0.
async fn export_header(
    read: &AuditRead,
    signer: &AuditSigner,
    first: u64,
) -> Result<ExportHeader, RequestError> {
    let hosted = &read.hosted;
    let (start, size) = (hosted.audit_start()?.head, hosted.replica.view().state().head().size);
    if first > size {
        return Err(invalid(format!("the log has {size} entries; export from one of them")));
    }
    let first = if first == 0 { start.size } else { first };
    let frontier = start.frontier().iter().filter(|_| first == start.size);
    let _turn = read.take_disk_turn().await?;
    Ok(ExportHeader {
        origin: signer.key.name().to_owned(),
        domain_id: hosted.domain_id().0.to_vec(),
        audit_verifier_key: signer.key.to_string(),
        first,
        previous_hash: audit_hash_at(hosted, first).await?,
        frontier: frontier.map(|node| node.to_vec()).collect(),
        account: hosted.info().map(|info| info.account.clone()).unwrap_or_default(),
        proof: Vec::new(),
    })
}

/// The size of the log, and its signed checkpoint.
fn sign_head(hosted: &HostedDomain, signer: &AuditSigner) -> Result<(u64, Item), RequestError> {
    let view = hosted.replica.view();
    let head = view.state().head().clone();
    let time_ms = view.state().time().0;
    drop(view);
    Ok((head.size, Item::Checkpoint(signer.sign_checkpoint(hosted, &head, time_ms)?)))
}

async fn send_item(
    send: &mpsc::Sender<Result<ExportAuditResponse, RequestError>>,
    item: Option<Item>,
) -> Result<(), RequestError> {
    let sent = send.send(Ok(ExportAuditResponse { item })).await;
    sent.map_err(|_| unavailable("the reader has disconnected"))
}
