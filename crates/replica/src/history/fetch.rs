//! Fetches the segments that a partial node lacks, newest first, from any member that has them.

use std::sync::Arc;
use std::time::{Duration, Instant};

use conclave_audit::segment::{FRAME_OVERHEAD, MAX_PAYLOAD, encode_frame};
use conclave_proto::audit::ChainEntry;
use prost::Message;
use tokio::time::sleep;
use tonic::Status;

use super::peers::HistorySource;
use crate::audit_log::{FetchedSegment, Gap};
use crate::config::ReplicaConfig;
use crate::core::{Core, stop_replica};
use crate::snapshot::SnapshotError;
use crate::tasks::run_blocking;
use crate::types::RaftId;

/// The pause while the node has nothing to fetch, and after a round in which every member failed.
const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// The history leaves this much of the disk to the Raft log and to new audit entries.
const FREE_BYTES_MIN: u64 = 128 << 20;

/// Runs until Raft stops.
pub(crate) async fn fetch_history(core: Arc<Core>) {
    let mut spent = Duration::ZERO;
    // The member that has sent the last segment.
    let mut preferred = None;
    while !core.is_stopped() {
        if !is_due(&core) {
            set_failure(&core, None);
            sleep(POLL_INTERVAL).await;
            continue;
        }
        let ReplicaConfig { segment_bytes, fetch_bytes_per_second, .. } = core.config;
        let turn = Duration::from_secs_f64(segment_bytes as f64 / fetch_bytes_per_second as f64);
        sleep(turn.saturating_sub(spent)).await;
        let began = Instant::now();
        match fetch_next(&core, preferred).await {
            Ok(source) => {
                preferred = source;
                set_failure(&core, None);
            }
            Err(reason) => {
                set_failure(&core, Some(reason));
                sleep(POLL_INTERVAL).await;
            }
        }
        spent = began.elapsed();
    }
}

/// A learner fetches nothing, so that the fetch does not delay the node's admission.
fn is_due(core: &Core) -> bool {
    !core.applied.history().missing.is_empty()
        && core.readiness.is_ready()
        && core.metrics().membership_config.voter_ids().any(|id| id == core.own_id())
}

fn set_failure(core: &Core, reason: Option<String>) {
    let mut last = core.fetch_failure.lock();
    if let (None, Some(reason)) = (&*last, &reason) {
        tracing::warn!(reason, "cannot fetch the older audit history, trying again");
    }
    *last = reason;
}

/// Fetches the last segment of the newest gap. Returns the member that has sent the segment.
async fn fetch_next(core: &Arc<Core>, preferred: Option<RaftId>) -> Result<Option<RaftId>, String> {
    let applied = core.applied.clone();
    let newest = run_blocking(move || applied.audit_log().gaps().last().cloned()).await;
    let Some(gap) = newest.flatten() else { return Ok(None) };
    check_free_space(core)?;
    let mut sources = HistorySource::all(core, core.metrics().membership_config.membership());
    // The leader has the most other work.
    let leader = core.leader_id();
    sources.sort_by_key(|source| (Some(source.id) != preferred, source.id == leader));
    let mut failures = Vec::new();
    for source in sources {
        match fetch_segment(core, &source, &gap).await {
            Ok(fetched) => return keep(core, fetched).await.map(|()| Some(source.id)),
            Err(status) => failures.push(format!("{}: {}", source.node.name, status.message())),
        }
    }
    let number = gap.until.segment - 1;
    Err(format!("no member has sent segment {number} ({})", failures.join("; ")))
}

fn check_free_space(core: &Core) -> Result<(), String> {
    // A large reserve frees more than the limit below, but archiving needs all of it.
    if core.reserve.is_released() {
        return Err("its disk is full, and it lives on its reserve".to_owned());
    }
    let disk = rustix::fs::statvfs(core.config.audit_dir()).map_err(|error| error.to_string())?;
    match disk.f_bavail.saturating_mul(disk.f_frsize) < FREE_BYTES_MIN {
        true => Err(format!("its disk has less than {} MiB left", FREE_BYTES_MIN >> 20)),
        false => Ok(()),
    }
}

async fn fetch_segment(
    core: &Core,
    source: &HistorySource,
    gap: &Gap,
) -> Result<FetchedSegment, Status> {
    let start = source.segment_start(core, gap.until.segment - 1).await?;
    // A single entry may exceed a small segment.
    let bytes_max = core.config.segment_bytes.max((FRAME_OVERHEAD + MAX_PAYLOAD) as u64);
    let mut frames = Vec::new();
    let take = |entry: &ChainEntry| {
        if entry.encoded_len() > MAX_PAYLOAD || frames.len() as u64 > bytes_max {
            return Err(Status::internal("the segment is too long"));
        }
        frames.extend(encode_frame(entry));
        Ok(())
    };
    source.read_entries(core, start.head.size..gap.until.head.size, take).await?;
    let (dir, domain, gap) = (core.config.audit_dir(), core.config.domain_id, gap.clone());
    let stored = run_blocking(move || FetchedSegment::store(&dir, domain, &gap, start, &frames));
    let stored = stored.await.ok_or_else(|| Status::unavailable("this node is stopping"))?;
    stored.map_err(|error| Status::internal(error.to_string()))
}

/// Makes the segment a part of the audit log. Stops the replica after a lasting disk error, because
/// a failed fsync must not be repeated.
async fn keep(core: &Arc<Core>, fetched: FetchedSegment) -> Result<(), String> {
    let kept = core.clone();
    let added = run_blocking(move || match kept.is_stopped() {
        true => Ok::<_, SnapshotError>(()),
        false => kept.snapshots.add_segment(&kept.applied, fetched),
    });
    if let Some(Err(error)) = added.await {
        if !error.is_transient() {
            stop_replica(core, format!("cannot store a fetched audit segment: {error}"));
        }
        return Err(error.to_string());
    }
    if core.applied.history().missing.is_empty() {
        tracing::info!("the audit history is complete");
        // The name of an older snapshot would excuse missing segments. The error means a stop.
        let _ = core.raft.trigger().snapshot().await;
    }
    Ok(())
}
