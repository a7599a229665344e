//! Receives a snapshot from the leader.
//!
//! The audit log is a hash chain, and a snapshot contains only the end of the chain. So the steps
//! are: receive and verify the file, fetch the missing *chain entries* from the leader or another
//! member, then give both to openraft for the install.
//!
//! openraft learns of the snapshot only after all network transfers. So a leader that fails midway
//! causes a retry, and does not stop this node.
//!
//! A leader that has missed this node's acknowledgements may send a snapshot older than the applied
//! state. This node confirms it without an install, or the leader would send nothing else.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use conclave_planted_bugs::Bug;
use conclave_proto::raft::snapshot_chunk::Part;
use conclave_proto::raft::{SnapshotChunk, SnapshotResponse, SnapshotStart};
use openraft::raft::{AppendEntriesRequest, AppendError, AppendResult};
use tokio::time::timeout;
use tonic::{Status, Streaming};

use super::missing_entries::{failed, fetch_missing_entries};
use super::sender::malformed;
use crate::codec;
use crate::core::Core;
use crate::network::{PeerCaller, check, is_possible};
use crate::snapshot::{ReceivedSnapshot, SNAPSHOT_BYTES_MAX, SnapshotError};
use crate::types::{LogId, Types, Vote};

/// The timeout for each chunk, because a stalled sender blocks all other snapshots.
const CHUNK_TIMEOUT: Duration = Duration::from_secs(30);

pub(crate) async fn receive_snapshot(
    core: &Arc<Core>,
    chunks: Streaming<SnapshotChunk>,
    caller: Option<PeerCaller>,
) -> Result<SnapshotResponse, Status> {
    let mut chunks = Chunks { chunks, caller: caller.as_ref() };
    let transfer = Transfer::begin(core)?;
    let start = match chunks.next().await? {
        Some(SnapshotChunk { part: Some(Part::Start(start)) }) => start,
        _ => {
            return Err(Status::invalid_argument(
                "a snapshot stream must begin with SnapshotStart",
            ));
        }
    };
    let vote = codec::require_vote(start.vote.as_ref(), "SnapshotStart.vote").map_err(malformed)?;
    if let Some(vote) = &start.vote {
        core.check_vote(caller.as_ref(), vote)?;
    }
    let received = receive_file(core, &start, chunks).await?;
    let last = received.meta().last_log_id;
    let (applied, head) =
        core.applied.read(|content| (content.last_applied, content.state.head().clone()));
    let has_passed = applied.map(|id| id.index) > last.map(|id| id.index);
    if has_passed && !Bug::PassedSnapshotRefused.is_active() {
        check(caller.as_ref())?;
        return match append_nothing(core, vote, last).await? {
            Ok(_) => Ok(respond(&vote)),
            Err(AppendError::HigherVote(vote)) => Ok(respond(&vote)),
            Err(AppendError::Conflict { .. }) => Err(failed(SnapshotError::ChainMismatch)),
        };
    }
    let entries = fetch_missing_entries(core, vote.leader_id.node_id, head, &received).await?;
    let snapshot = received.with_entries(entries).map_err(failed)?;
    check(caller.as_ref())?;
    // The install continues if the sender disconnects, so the task must own the transfer.
    let installing = tokio::spawn(async move {
        // If the log has another entry at the snapshot's index, openraft first deletes all entries
        // after the local commit index. After a crash before the install, this node would lack
        // entries that it has acknowledged, and could vote with an old configuration. An empty
        // append deletes only the entries from the snapshot's index on.
        // A conflict is the usual result, and the install reports a higher vote again.
        let _ = append_nothing(&transfer.core, vote, last).await?;
        let installed = transfer.core.raft.install_full_snapshot(vote, snapshot).await;
        transfer.end(installed.is_err());
        installed.map_err(|fatal| Status::unavailable(fatal.to_string()))
    });
    let response = installing.await.map_err(|error| Status::internal(error.to_string()))??;
    Ok(respond(&response.vote))
}

/// Lets openraft check the leader's vote, and whether the log has the entry `prev_log_id`.
async fn append_nothing(
    core: &Core,
    vote: Vote,
    prev_log_id: Option<LogId>,
) -> Result<AppendResult<Types>, Status> {
    let empty =
        AppendEntriesRequest { vote, prev_log_id, entries: Vec::new(), leader_commit: None };
    core.raft.append_entries(empty).await.map_err(|error| Status::unavailable(error.to_string()))
}

fn respond(vote: &Vote) -> SnapshotResponse {
    SnapshotResponse { vote: Some(codec::vote_to_proto(vote)) }
}

/// The exclusive use of the files for an incoming snapshot, which end with it.
struct Transfer {
    core: Arc<Core>,
    keeps_files: bool,
}

impl Transfer {
    fn begin(core: &Arc<Core>) -> Result<Self, Status> {
        if core.is_receiving_snapshot.swap(true, Ordering::Acquire) {
            return Err(Status::unavailable("this node is receiving a snapshot already"));
        }
        Ok(Self { core: core.clone(), keeps_files: false })
    }

    /// A node that stops may still be installing the files. Its next start removes them.
    fn end(mut self, is_stopping: bool) {
        self.keeps_files = is_stopping;
    }
}

impl Drop for Transfer {
    fn drop(&mut self) {
        if !self.keeps_files {
            self.core.snapshots.discard_incoming();
        }
        self.core.is_receiving_snapshot.store(false, Ordering::Release);
    }
}

/// The incoming stream. Checks the sender's membership at each chunk.
struct Chunks<'a> {
    chunks: Streaming<SnapshotChunk>,
    caller: Option<&'a PeerCaller>,
}

impl Chunks<'_> {
    async fn next(&mut self) -> Result<Option<SnapshotChunk>, Status> {
        let late = |_| Status::deadline_exceeded("timeout while waiting for a snapshot chunk");
        let chunk = timeout(CHUNK_TIMEOUT, self.chunks.message()).await;
        let chunk = chunk.map_err(late)??;
        check(self.caller)?;
        Ok(chunk)
    }
}

async fn receive_file(
    core: &Core,
    start: &SnapshotStart,
    mut chunks: Chunks<'_>,
) -> Result<ReceivedSnapshot, Status> {
    if start.bytes > SNAPSHOT_BYTES_MAX {
        return Err(Status::resource_exhausted(format!(
            "a snapshot of {} bytes is larger than {SNAPSHOT_BYTES_MAX}",
            start.bytes
        )));
    }
    let mut incoming = core.snapshots.receive().map_err(failed)?;
    while let Some(chunk) = chunks.next().await? {
        let Some(Part::Data(data)) = chunk.part else {
            return Err(Status::invalid_argument("only data chunks may follow SnapshotStart"));
        };
        if incoming.bytes() + data.len() as u64 > start.bytes {
            return Err(Status::invalid_argument("the snapshot is longer than announced"));
        }
        incoming.write(&data).map_err(failed)?;
    }
    if incoming.bytes() != start.bytes {
        return Err(Status::aborted("the snapshot is shorter than announced"));
    }
    let store = core.snapshots.clone();
    let received = tokio::task::spawn_blocking(move || store.finish_receive(incoming)).await;
    let received =
        received.map_err(|error| Status::internal(error.to_string()))?.map_err(failed)?;
    let meta = start
        .meta
        .as_ref()
        .ok_or_else(|| Status::invalid_argument("SnapshotStart.meta is missing"))?;
    let meta = codec::snapshot_meta_from_proto(meta).map_err(malformed)?;
    let index = meta.last_log_id.map_or(0, |last| last.index);
    if !is_possible(index, core.clock.own_ms()) {
        return Err(Status::invalid_argument(format!("log index {index} is impossible")));
    }
    if received.sha256().as_slice() != start.sha256.as_ref() || *received.meta() != meta {
        return Err(Status::invalid_argument(
            "the snapshot's digest or metadata differs from SnapshotStart",
        ));
    }
    Ok(received)
}
