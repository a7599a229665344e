//! Produces the snapshot, the signed manifest and the audit segments of a backup.

use std::sync::Arc;
use std::time::{Duration, Instant};

use conclave_api::error::{RequestError, internal, invalid, precondition, unavailable};
use conclave_audit::Head;
use conclave_audit::segment::{Header, append_frame, encode_header};
use conclave_backup::{FORMAT, encode_manifest};
use conclave_history::JournalTerms;
use conclave_proto::store::SnapshotHeader;
use conclave_proto::v1::create_backup_response::Chunk;
use conclave_proto::v1::{BackupManifest, BackupSegment};
use conclave_replica::{CHAIN_ENTRIES_PER_READ_MAX, SnapshotFile};
use conclave_store::AuditStart;
use futures::Stream;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;

use crate::audit::read::{audit_hash_at, read_chain_entries};
use crate::audit::signer::AuditSigner;
use crate::hosted::HostedDomain;

/// The size of a message in a stream.
pub(crate) const CHUNK_BYTES: usize = 256 << 10;
const SNAPSHOT_TIMEOUT: Duration = Duration::from_secs(600);
/// About how many segments of a manifest have their Merkle frontier, which takes up to a kilobyte.
const FRONTIERS_MAX: usize = 256;

type ChunkSender = mpsc::Sender<Result<Chunk, RequestError>>;

/// Streams a snapshot that includes the log entry `log_index`, and then the manifest. A backup that
/// `heals` the key journal displaces no scheduled one.
pub(crate) fn stream_backup(
    hosted: Arc<HostedDomain>,
    log_index: u64,
    heals: bool,
) -> impl Stream<Item = Result<Chunk, RequestError>> {
    let (send, receive) = mpsc::channel(4);
    tokio::spawn(async move {
        tokio::select! {
            () = send.closed() => {}
            sent = send_backup(&hosted, log_index, heals, &send) => if let Err(error) = sent {
                let _ = send.send(Err(error)).await;
            }
        }
    });
    ReceiverStream::new(receive)
}

/// Encodes the segment `number` up to the entry before `end`, from verified chain entries.
pub(crate) async fn segment_file(
    hosted: &Arc<HostedDomain>,
    number: u64,
    end: u64,
) -> Result<Vec<u8>, RequestError> {
    let mut segments = hosted.replica.audit_segments().into_iter();
    let (_, entries) = segments
        .find(|(found, entries)| *found == number && entries.start < end && end <= entries.end)
        .ok_or_else(|| {
            invalid(format!("the audit log has no segment {number} up to entry {end}"))
        })?;
    let header = Header { number, first_index: entries.start, domain: hosted.domain_id().0 };
    let mut file = encode_header(&header).to_vec();
    for first in (entries.start..end).step_by(CHAIN_ENTRIES_PER_READ_MAX as usize) {
        let page = read_chain_entries(hosted, first, end).await?;
        for entry in &page {
            append_frame(entry, &mut file);
        }
    }
    Ok(file)
}

async fn send_backup(
    hosted: &Arc<HostedDomain>,
    log_index: u64,
    heals: bool,
    send: &ChunkSender,
) -> Result<(), RequestError> {
    let replaced =
        || precondition("the operator shares are being replaced; make the backup afterwards");
    hosted
        .replica
        .wait_applied(log_index, Instant::now() + SNAPSHOT_TIMEOUT)
        .await
        .map_err(lags)?;
    // The snapshot must not be older than these records, so read the records first.
    let operator = hosted.operator_key()?.ok_or_else(replaced)?;
    let journal = JournalTerms::read(&hosted.replica.view())?.map(|terms| terms.base);
    let (snapshot, start) = open_snapshot(hosted).await?;
    let (header, mut manifest) = send_snapshot(hosted, snapshot, send).await?;
    let head = Head::from_parts(header.audit_size, &header.audit_hash, &header.audit_frontier)
        .map_err(|error| internal(error.to_string()))?;
    list_segments(hosted, &start, &head, &mut manifest).await?;

    let signer = AuditSigner::current(hosted)?;
    manifest.audit_verifier_key = signer.key.to_string();
    manifest.checkpoint = signer.sign_checkpoint(hosted, &head, header.time_ms)?;
    manifest.operator_generation = operator.generation.0;
    manifest.journal = journal;
    manifest.heals = heals;
    manifest.recovery_ms = Some(hosted.recovery_ms()?);
    let is_current =
        hosted.operator_key()?.is_some_and(|now| now.generation == operator.generation);
    let file = hosted.with_keyring(|keyring| {
        let keyring = keyring.ok_or_else(|| unavailable("this node was sealed meanwhile"))?;
        // A restore checks the signature with the operator shares that open the snapshot.
        if !is_current || *keyring.identity_key().keys() != operator.identity {
            return Err(replaced());
        }
        Ok(encode_manifest(&manifest, |message| keyring.identity_key().sign(message)))
    })?;
    for chunk in file.chunks(CHUNK_BYTES) {
        // A reader that has gone needs no error.
        let _ = send.send(Ok(Chunk::Manifest(chunk.to_vec()))).await;
    }
    Ok(())
}

/// A snapshot of the applied records, and the start of the audit log in it.
async fn open_snapshot(hosted: &HostedDomain) -> Result<(SnapshotFile, AuditStart), RequestError> {
    let deadline = Instant::now() + SNAPSHOT_TIMEOUT;
    loop {
        let start = hosted.audit_start()?;
        let log_index = hosted.replica.view().state().applied().0;
        let snapshot = hosted.replica.snapshot_from(log_index, deadline).await.map_err(lags)?;
        // The start only moves forward.
        if hosted.audit_start()? == start {
            return Ok((snapshot, start));
        }
    }
}

/// Returns the header of the snapshot, and a manifest without the audit log.
async fn send_snapshot(
    hosted: &HostedDomain,
    snapshot: SnapshotFile,
    send: &ChunkSender,
) -> Result<(SnapshotHeader, BackupManifest), RequestError> {
    let send = send.clone();
    let read = move || {
        let mut bytes = 0;
        let header = snapshot.read(|chunk| {
            bytes += chunk.len() as u64;
            send.blocking_send(Ok(Chunk::Snapshot(chunk))).is_ok()
        });
        header.map(|(header, sha256)| (header, bytes, sha256))
    };
    let (header, snapshot_bytes, sha256) = tokio::task::spawn_blocking(read)
        .await
        .map_err(|_| internal("reading the snapshot ended unexpectedly"))?
        .map_err(|error| {
            unavailable(format!("{} cannot read its snapshot: {error}", hosted.name))
        })?;
    let manifest = BackupManifest {
        format: FORMAT,
        domain_id: hosted.domain_id().0.to_vec(),
        node: hosted.name.clone(),
        version: env!("CARGO_PKG_VERSION").to_owned(),
        log_index: header.applied_index,
        last_change_index: header.last_change_index,
        snapshot_bytes,
        snapshot_sha256: sha256.to_vec(),
        ..BackupManifest::default()
    };
    Ok((header, manifest))
}

/// Adds the segments from `start` up to `head`.
async fn list_segments(
    hosted: &Arc<HostedDomain>,
    start: &AuditStart,
    head: &Head,
    manifest: &mut BackupManifest,
) -> Result<(), RequestError> {
    let size = head.size;
    (manifest.audit_first, manifest.audit_first_hash) = (start.head.size, start.head.hash.to_vec());
    let segments = hosted.replica.audit_segments();
    hosted.require_complete_history()?;
    let stride = segments.len().div_ceil(FRONTIERS_MAX) as u64;
    for (number, entries) in segments {
        let end = entries.end.min(size);
        if number >= start.segment && entries.start < end {
            let hash = match hosted.replica.audit_head_before(number + 1) {
                _ if end == size => head.hash.to_vec(),
                Some(boundary) => boundary.hash.to_vec(),
                None => audit_hash_at(hosted, end).await?,
            };
            let before = hosted.replica.audit_head_before(number);
            let before = before.filter(|_| number.is_multiple_of(stride) || end == size);
            let frontier_before =
                before.iter().flat_map(Head::frontier).map(|node| node.to_vec()).collect();
            manifest.segments.push(BackupSegment { number, end, hash, frontier_before });
        }
    }
    Ok(())
}

fn lags(_: conclave_replica::Unavailable) -> RequestError {
    unavailable("this node cannot write a current snapshot; check its disk, or use another node")
}
