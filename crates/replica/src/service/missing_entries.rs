//! Fetches the chain entries that the install of a snapshot needs.
//!
//! Staged entries are on the disk twice, and beside old segments that only the install lets go. So
//! a new node, and a node that has missed more than a segment, install with a *gap*, which
//! [`crate::history`] closes afterwards. A returning node then needs no more disk than a running one.

use conclave_audit::Head;
use conclave_proto::Feature;
use conclave_proto::audit::ChainEntry;
use tonic::Status;

use crate::core::Core;
use crate::history::HistorySource;
use crate::snapshot::{ReceivedSnapshot, SnapshotError, StagedEntries};
use crate::types::RaftId;

/// A node whose log ends at most this many segments before the newest one stays complete.
const FEW_SEGMENTS: u64 = 1;

/// The entries that a node lacks for one snapshot.
struct MissingEntries<'a> {
    core: &'a Core,
    snapshot: &'a ReceivedSnapshot,
    /// The sender of the snapshot comes first.
    sources: Vec<HistorySource>,
    from: Head,
    /// The number of segments from that of `from` to the newest one.
    segments_behind: u64,
}

/// Returns the entries in one part, or in two parts around a gap.
pub(super) async fn fetch_missing_entries(
    core: &Core,
    sender: RaftId,
    applied: Head,
    snapshot: &ReceivedSnapshot,
) -> Result<Vec<StagedEntries>, Status> {
    let is_new = applied.size == 0;
    let start = &snapshot.audit_start;
    let (from, segment) = match applied.size < start.head.size {
        true => (start.head.clone(), start.segment),
        false => (applied, core.applied.read(|content| content.state.segment().number)),
    };
    if from.size > snapshot.chain_end.size {
        return Err(failed(SnapshotError::ChainMismatch));
    }
    // Use the snapshot's membership, because a new learner knows no other nodes.
    let mut sources = HistorySource::all(core, snapshot.meta().last_membership.membership());
    sources.sort_by_key(|source| source.id != sender);
    let segments_behind = snapshot.newest_segment.number.saturating_sub(segment);
    let missing = MissingEntries { core, snapshot, sources, from, segments_behind };
    if !Feature::PartialHistory.is_in(snapshot.feature_level)
        || missing.from.size >= snapshot.newest_segment.first
    {
        return missing.stage_all().await;
    }
    // Each way has the other to fall back on. A partial leader, for example, cannot send everything.
    match is_new || segments_behind > FEW_SEGMENTS {
        true => match missing.stage_around_gap().await {
            Err(_) => missing.stage_all().await,
            staged => staged,
        },
        false => match missing.stage_all().await {
            Err(_) => missing.stage_around_gap().await,
            staged => staged,
        },
    }
}

impl MissingEntries<'_> {
    async fn stage_all(&self) -> Result<Vec<StagedEntries>, Status> {
        if self.segments_behind > FEW_SEGMENTS {
            self.check_free_space()?;
        }
        Ok(vec![self.stage_to_end(&self.sources, self.from.clone()).await?])
    }

    /// A full disk in the middle of an install would stop the node, at every start.
    fn check_free_space(&self) -> Result<(), Status> {
        let config = &self.core.config;
        let disk = rustix::fs::statvfs(config.audit_dir());
        let disk = disk.map_err(|error| Status::internal(error.to_string()))?;
        let needed = 2 * (self.segments_behind + 1) * config.segment_bytes;
        if disk.f_bavail.saturating_mul(disk.f_frsize) < needed {
            let reason =
                format!("the missed audit entries need {} MiB of free space", needed >> 20);
            tracing::error!(reason, "cannot receive a snapshot; enlarge this node's disk");
            return Err(Status::resource_exhausted(reason));
        }
        Ok(())
    }

    async fn stage_around_gap(&self) -> Result<Vec<StagedEntries>, Status> {
        let newest = self.stage_newest_segment().await?;
        Ok(vec![self.stage_acknowledged().await?, newest])
    }

    /// The entries of the Raft log entries that this node has stored, but not applied. The install
    /// deletes those, and the node may be one of the majority that has made them durable.
    async fn stage_acknowledged(&self) -> Result<StagedEntries, Status> {
        let Self { core, snapshot, .. } = self;
        let stored_index = core.metrics().last_log_index.unwrap_or(0);
        let stager = core.snapshots.stage_before_gap(self.from.clone(), snapshot.chain_end.clone());
        let mut stager = stager.map_err(failed)?;
        let mut is_done = stored_index == 0;
        for source in &self.sources {
            let wanted = stager.missing().0..snapshot.newest_segment.first;
            if is_done || wanted.is_empty() {
                break;
            }
            let push = |entry: &ChainEntry| {
                is_done = entry.log_index > stored_index;
                match is_done {
                    true => Err(Status::cancelled("the gap begins here")),
                    false => stager.push(entry).map_err(failed),
                }
            };
            // If no member can send these entries now, the node fetches them with the gap. Waiting for
            // a member that is down could cost the quorum.
            if let Err(status) = source.read_entries(core, wanted, push).await
                && !is_done
            {
                tracing::warn!(node = source.node.name, %status, "cannot fetch the audit entries that this node has acknowledged");
            }
        }
        stager.finish_before_gap().map_err(failed)
    }

    async fn stage_newest_segment(&self) -> Result<StagedEntries, Status> {
        let newest = self.snapshot.newest_segment;
        let mut last = no_source();
        for source in &self.sources {
            let staged = async {
                let start = source.segment_start(self.core, newest.number).await?;
                if start.head.size != newest.first {
                    return Err(Status::internal("the segment begins at another entry"));
                }
                let sources = std::slice::from_ref(source);
                Ok(self.stage_to_end(sources, start.head.clone()).await?.after_gap(start))
            };
            match staged.await {
                Ok(staged) => return Ok(staged),
                Err(status) => last = status,
            }
        }
        tracing::warn!(status = %last, "cannot fetch the newest audit segment for a snapshot");
        Err(last)
    }

    /// Collects the entries between `from` and the snapshot's chain end.
    async fn stage_to_end(
        &self,
        sources: &[HistorySource],
        from: Head,
    ) -> Result<StagedEntries, Status> {
        let stager = self.core.snapshots.stage_entries(from, self.snapshot.chain_end.clone());
        let mut stager = stager.map_err(failed)?;
        let mut last = no_source();
        for source in sources {
            let (first, end) = stager.missing();
            if first == end {
                break;
            }
            let push = |entry: &ChainEntry| stager.push(entry).map_err(failed);
            if let Err(status) = source.read_entries(self.core, first..end, push).await {
                tracing::warn!(node = source.node.name, %status, "cannot fetch the audit entries for a snapshot");
                last = status;
            }
        }
        if stager.missing().0 < stager.missing().1 {
            return Err(last);
        }
        stager.finish().map_err(failed)
    }
}

fn no_source() -> Status {
    Status::unavailable("no member has the audit entries that this snapshot needs")
}

pub(super) fn failed(error: SnapshotError) -> Status {
    tracing::error!(%error, "cannot receive a snapshot; the leader will try again");
    Status::internal(error.to_string())
}
