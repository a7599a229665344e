//! The disk check: asks the other voters whether this node's disk was rolled back.

use std::sync::Arc;
use std::time::{Duration, Instant};

use conclave_proto::peer::WitnessRequest;
use futures::future::join_all;
use tonic::{Code, Status};

use super::voters::{ANSWER_TIMEOUT, ASK_AGAIN, Others};
use crate::core::{Core, give_up};
use crate::network::is_refused;
use crate::rollback::Held;
use crate::types::{PeerNode, RaftId};

/// Shortens the wait if all silent voters refuse connections. Such voters are down or sealed, and
/// an operator may be unsealing the nodes one by one.
const REFUSED_WAIT_DIVISOR: u32 = 5;
/// The retry interval after this node has begun to vote.
const ASK_SILENT_AGAIN: Duration = Duration::from_secs(1);

/// The check has failed, or the node is shutting down.
pub(super) struct Stopped;

/// Compares `position` with the records of the other voters. Returns the voters that did not
/// respond in time.
pub(super) async fn compare_disk(
    core: &Arc<Core>,
    held: Held,
    mut silent: Others,
) -> Result<Others, Stopped> {
    let began = Instant::now();
    loop {
        let all_refuse = ask_witnesses(core, held, &mut silent).await?;
        if silent.is_empty() {
            return Ok(silent);
        }
        let wait = core.config.witness_wait / if all_refuse { REFUSED_WAIT_DIVISOR } else { 1 };
        if began.elapsed() >= wait {
            let names: Vec<_> = silent.values().map(|node| node.name.as_str()).collect();
            tracing::warn!(nodes = ?names, "rollback check is incomplete: these nodes did not answer and will be asked again");
            return Ok(silent);
        }
        tokio::time::sleep(ASK_AGAIN).await;
    }
}

/// Continues the disk check with the voters that were unreachable at the start.
pub(super) async fn hear_silent(core: &Arc<Core>, held: Held, mut silent: Others) {
    while !silent.is_empty() {
        tokio::time::sleep(ASK_SILENT_AGAIN).await;
        core.standing.until_taking_part().await;
        if ask_witnesses(core, held, &mut silent).await.is_err() {
            return;
        }
    }
}

/// Asks all `silent` voters in parallel, and removes the voters that respond. Returns whether all
/// remaining voters refused the connection.
async fn ask_witnesses(core: &Arc<Core>, held: Held, silent: &mut Others) -> Result<bool, Stopped> {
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
                all_refuse &= is_refused(&status);
                continue;
            }
        };
        let node = silent.remove(&id);
        if seen > held {
            let voter = node.map(|node| node.name).unwrap_or_default();
            let reason = format!(
                "this node's disk was rolled back to {held}, but {voter} has seen {seen}. \
                 The node must not vote again, or acknowledged writes could be lost. Keep the disk \
                 until the other nodes serve. Then start this node with an empty data directory, \
                 and run `conclave node replace`"
            );
            give_up(core, reason);
            return Err(Stopped);
        }
    }
    Ok(all_refuse)
}

/// The highest position of this node's disk that a voter has seen.
async fn get_peer_position(core: &Core, id: RaftId, node: &PeerNode) -> Result<Held, Status> {
    let request = WitnessRequest { raft_id: core.own_id(), start: core.witness.start() };
    let mut client = core.peers.client(id, node)?;
    match tokio::time::timeout(ANSWER_TIMEOUT, client.witness(request)).await {
        Ok(Ok(response)) => {
            let seen = response.into_inner().held;
            Ok(seen.as_ref().map(Held::from_proto).unwrap_or_default())
        }
        Ok(Err(status)) => match status.code() {
            // The voter was replaced, or has removed this node, so there is nothing to compare.
            Code::FailedPrecondition | Code::PermissionDenied => Ok(Held::default()),
            _ => Err(status),
        },
        Err(elapsed) => Err(Status::deadline_exceeded(elapsed.to_string())),
    }
}
