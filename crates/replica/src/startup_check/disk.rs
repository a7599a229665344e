//! The disk check: asks the other voters whether this node's disk was rolled back.
//!
//! A node that was restored from an old disk image has forgotten votes and acknowledged entries,
//! and must not vote again. Each voter remembers the highest *disk position* (durable vote and log
//! end) that this node has reported. If a voter has seen more than the disk had at the start, the
//! node stops, and so does every later run on this disk.
//!
//! `check_disk` runs before the node's first vote. The wait for silent voters is limited, so that a
//! voter that is down cannot block the start. `check_disk_late` keeps asking the silent voters
//! while the node takes part in Raft.

use std::sync::Arc;
use std::time::{Duration, Instant};

use conclave_proto::peer::GetPeerPositionRequest;
use futures::future::join_all;
use tonic::{Code, Status};

use super::voters::{RETRY_INTERVAL, RPC_TIMEOUT, Voters};
use crate::core::{Core, stop_replica};
use crate::network::is_connection_refused;
use crate::rollback::DiskPosition;
use crate::tasks::run_blocking;
use crate::types::{PeerNode, RaftId};

/// Shortens the wait if all silent voters refuse connections. Such voters are down or sealed
/// (without the root key), and an operator may be unsealing the nodes one by one.
const REFUSED_WAIT_DIVISOR: u32 = 5;
/// The retry interval after this node has begun to vote.
const LATE_RETRY_INTERVAL: Duration = Duration::from_secs(1);
const ROLLBACK_ADVICE: &str = "The node must not vote again, or acknowledged writes could be \
    lost. Keep the disk until the other nodes serve. Then start this node with an empty data \
    directory, and run `conclave node replace`";

/// The check has failed, or the node is shutting down.
pub(super) struct Stopped;

/// Compares `position`, the disk position at the start, with what the other voters have seen.
/// `silent` initially has all other voters. Returns the voters that did not respond in time.
pub(super) async fn check_disk(
    core: &Arc<Core>,
    position: DiskPosition,
    mut silent: Voters,
) -> Result<Voters, Stopped> {
    if let Some(seen) = core.rollback.own_rollback(core.own_id()) {
        let reason = format!(
            "this node's disk was rolled back from {seen}, as an earlier start has found. \
             {ROLLBACK_ADVICE}"
        );
        stop_replica(core, reason);
        return Err(Stopped);
    }
    let began = Instant::now();
    loop {
        let all_refuse = check_disk_once(core, position, &mut silent).await?;
        if silent.is_empty() {
            return Ok(silent);
        }
        let wait =
            core.config.disk_check_timeout / if all_refuse { REFUSED_WAIT_DIVISOR } else { 1 };
        if began.elapsed() >= wait {
            let names: Vec<_> = silent.values().map(|node| node.name.as_str()).collect();
            tracing::warn!(nodes = ?names, "rollback check is incomplete: these nodes did not answer and will be asked again");
            return Ok(silent);
        }
        tokio::time::sleep(RETRY_INTERVAL).await;
    }
}

/// Continues the disk check with the voters that were unreachable at the start.
pub(super) async fn check_disk_late(core: &Arc<Core>, position: DiskPosition, mut silent: Voters) {
    while !silent.is_empty() {
        tokio::time::sleep(LATE_RETRY_INTERVAL).await;
        core.readiness.wait_until_participating().await;
        if check_disk_once(core, position, &mut silent).await.is_err() {
            return;
        }
    }
}

/// Asks all `silent` voters in parallel, and removes the voters that respond. Returns whether all
/// remaining voters refused the connection.
async fn check_disk_once(
    core: &Arc<Core>,
    position: DiskPosition,
    silent: &mut Voters,
) -> Result<bool, Stopped> {
    if core.is_stopped() {
        return Err(Stopped);
    }
    let calls =
        silent.iter().map(|(id, node)| async { (*id, get_peer_position(core, *id, node).await) });
    let responses = join_all(calls).await;
    let mut all_refuse = true;
    for (id, response) in responses {
        let seen = match response {
            Ok(seen) => seen,
            Err(status) => {
                all_refuse &= is_connection_refused(&status);
                continue;
            }
        };
        let node = silent.remove(&id);
        if seen > position {
            let voter = node.map(|node| node.name).unwrap_or_default();
            let reason = format!(
                "this node's disk was rolled back to {position}, but {voter} has seen {seen}. \
                 {ROLLBACK_ADVICE}"
            );
            save_own_rollback(core, seen).await;
            stop_replica(core, reason);
            return Err(Stopped);
        }
    }
    Ok(all_refuse)
}

/// Makes the finding durable, because a service manager starts a stopped node again.
async fn save_own_rollback(core: &Core, seen: DiskPosition) {
    core.rollback.record_own_rollback(core.own_id(), seen);
    let rollback = core.rollback.clone();
    if let Some(Err(error)) = run_blocking(move || rollback.save()).await {
        tracing::error!(%error, "cannot note the rollback on this node's disk: do not start this node again");
    }
}

/// The highest position of this node's disk that a voter has seen.
async fn get_peer_position(
    core: &Core,
    id: RaftId,
    node: &PeerNode,
) -> Result<DiskPosition, Status> {
    let request =
        GetPeerPositionRequest { raft_id: core.own_id(), boot_id: core.rollback.boot_id() };
    let mut client = core.peers.client(id, node)?;
    match tokio::time::timeout(RPC_TIMEOUT, client.get_peer_position(request)).await {
        Ok(Ok(response)) => {
            let seen = response.into_inner().position;
            Ok(seen.as_ref().map(DiskPosition::from_proto).unwrap_or_default())
        }
        Ok(Err(status)) => match status.code() {
            // The voter was replaced, or has removed this node, so there is nothing to compare.
            Code::FailedPrecondition | Code::PermissionDenied => Ok(DiskPosition::default()),
            _ => Err(status),
        },
        Err(elapsed) => Err(Status::deadline_exceeded(elapsed.to_string())),
    }
}
