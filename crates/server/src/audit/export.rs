//! Exports: the entries from an index on, with signed checkpoints, or one entry with its proof.

use std::time::Duration;

use conclave_api::error::{RequestError, invalid, unavailable};
use conclave_audit::{Checkpoint, Origin};
use conclave_proto::record::PublicKeys;
use conclave_proto::v1::export_audit_response::Item;
use conclave_proto::v1::{ExportAuditRequest, ExportAuditResponse, ExportHeader};
use conclave_store::public;
use tokio::sync::mpsc;

use crate::audit::read::{audit_hash_at, audit_read_failed, export_entry, read_inclusion_proof};
use crate::audit::reader::{AuditRead, PAGE_ENTRIES};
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
    let origin = Origin::new(node.cluster.as_ref(), &hosted.domain_name());
    let origin = origin.map_err(audit_read_failed)?;
    let header = export_header(read, &origin, first).await?;
    if receipt {
        return send_receipt(read, &origin, header, send).await;
    }
    let mut next = header.first;
    let mut checkpoint = current_checkpoint(hosted, &origin);
    send_item(send, Some(Item::Header(header))).await?;
    loop {
        while next < checkpoint.size {
            let end = checkpoint.size.min(next + PAGE_ENTRIES);
            for chain_entry in read.page(next, end).await? {
                send_item(send, Some(Item::Entry(export_entry(hosted, &chain_entry)?))).await?;
            }
            next = end;
        }
        send_item(send, Some(sign_checkpoint(hosted, &checkpoint)?)).await?;
        if !follow {
            return Ok(());
        }
        while next == checkpoint.size {
            tokio::time::sleep(FOLLOW_INTERVAL).await;
            // The records are now at least as new as the checkpoint, so the reader gets no entry
            // that follows the loss of the permission. The reader's next call is denied and audited.
            checkpoint = current_checkpoint(hosted, &origin);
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
    origin: &Origin,
    mut header: ExportHeader,
    send: &mpsc::Sender<Result<ExportAuditResponse, RequestError>>,
) -> Result<(), RequestError> {
    let hosted = &read.hosted;
    let checkpoint = current_checkpoint(hosted, origin);
    let index = header.first;
    if index >= checkpoint.size {
        return Err(invalid(format!("the log has no entry {index} yet")));
    }
    let turn = read.take_disk_turn().await?;
    let proof = read_inclusion_proof(hosted, index, checkpoint.size).await?;
    drop(turn);
    header.proof = proof.iter().map(|node| node.to_vec()).collect();
    send_item(send, Some(Item::Header(header))).await?;
    for chain_entry in read.page(index, index + 1).await? {
        send_item(send, Some(Item::Entry(export_entry(hosted, &chain_entry)?))).await?;
    }
    send_item(send, Some(sign_checkpoint(hosted, &checkpoint)?)).await
}

/// The header of an export from entry `first` on, or from the oldest kept entry if `first` is 0.
async fn export_header(
    read: &AuditRead,
    origin: &Origin,
    first: u64,
) -> Result<ExportHeader, RequestError> {
    let hosted = &read.hosted;
    let (start, size) = (hosted.audit_start()?.head, hosted.replica.view().state().head().size);
    if first > size {
        return Err(invalid(format!("the log has {size} entries; export from one of them")));
    }
    let first = if first == 0 { start.size } else { first };
    let frontier = start.frontier().iter().filter(|_| first == start.size);
    let keys: PublicKeys = hosted.public_record(&public::PUBLIC_KEYS)?.unwrap_or_default();
    let _turn = read.take_disk_turn().await?;
    Ok(ExportHeader {
        origin: origin.as_str().to_owned(),
        domain_id: hosted.domain_id().0.to_vec(),
        audit_verifier_key: keys.audit_verifier,
        first,
        previous_hash: audit_hash_at(hosted, first).await?,
        frontier: frontier.map(|node| node.to_vec()).collect(),
        account: hosted.info().map(|info| info.account.clone()).unwrap_or_default(),
        proof: Vec::new(),
    })
}

fn current_checkpoint(hosted: &HostedDomain, origin: &Origin) -> Checkpoint {
    let view = hosted.replica.view();
    Checkpoint::of(origin.clone(), view.state().head(), view.state().time().0)
}

fn sign_checkpoint(hosted: &HostedDomain, checkpoint: &Checkpoint) -> Result<Item, RequestError> {
    let note = hosted.with_keyring(|keyring| Some(checkpoint.sign(&keyring?.audit_signing_key())));
    note.map(Item::Checkpoint).ok_or_else(|| unavailable("this node was sealed meanwhile"))
}

async fn send_item(
    send: &mpsc::Sender<Result<ExportAuditResponse, RequestError>>,
    item: Option<Item>,
) -> Result<(), RequestError> {
    let sent = send.send(Ok(ExportAuditResponse { item })).await;
    sent.map_err(|_| unavailable("the reader has disconnected"))
}
