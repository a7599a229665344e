//! The state check: detects a replica whose applied state differs from the other voters' state.
//!
//! A *checkpoint* is a log entry at which every replica notes the digest of its records and the
//! last hash of its audit log. After the disk check, a starting node requests a checkpoint, and
//! asks the other voters for their values. Once a majority matches, the node is *ready* and serves.
//! The node keeps comparing the checkpoints that the leader proposes periodically.
//!
//! A majority decides, never a single node, not even the leader. A node stops if a majority
//! contradicts its state. If states differ without a majority, no node serves. If voters are only
//! missing, a starting node waits, and a serving node continues.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::{Duration, Instant};

use conclave_proto::peer::{
    GetCheckpointRequest, GetCheckpointResponse, ProposeRequest, propose_request, propose_response,
};
use conclave_proto::store::Checkpoint;
use conclave_store::StateCheckpoint;
use futures::future::join_all;

use super::voters::{RETRY_INTERVAL, RPC_TIMEOUT, other_voters};
use crate::core::{Core, stop_replica};
use crate::readiness::Readiness;
use crate::tasks::run_blocking;
use crate::types::{PeerNode, RaftId};

/// Slower voters need time to apply the same checkpoint.
const COMPARE_TIMEOUT: Duration = Duration::from_secs(3);
/// The pause between two polls for a new checkpoint.
const POLL_INTERVAL_STARTING: Duration = Duration::from_millis(20);
const POLL_INTERVAL_READY: Duration = Duration::from_secs(1);
/// How often a node requests a checkpoint until the node is ready.
const PROPOSE_INTERVAL: Duration = Duration::from_millis(500);

/// Hashes the state at each applied checkpoint, also while the node is sealed.
pub(crate) async fn hash_checkpoints(core: Arc<Core>) {
    loop {
        let next = core.applied.checkpoints.take_unhashed().await;
        let Some(checkpoint) = run_blocking(|| next.hash()).await else { return };
        core.applied.checkpoints.publish(checkpoint);
    }
}

/// Compares each new checkpoint with the other voters. Also requests checkpoints until this replica
/// is ready.
pub(super) async fn check_state(core: &Arc<Core>, last_log_index: u64) {
    // Only a checkpoint beyond the log of the start covers everything that came from the disk.
    let mut compared = last_log_index;
    let mut proposed_at = None::<Instant>;
    while !core.is_stopped() {
        core.readiness.wait_until_participating().await;
        let newest = core.applied.checkpoints.list().last().copied();
        let Some(checkpoint) = newest.filter(|checkpoint| checkpoint.index.0 > compared) else {
            let is_ready = core.readiness.is_ready();
            if !is_ready
                && proposed_at.is_none_or(|proposed_at| proposed_at.elapsed() >= PROPOSE_INTERVAL)
            {
                proposed_at = Some(Instant::now());
                propose_checkpoint(core).await;
            }
            tokio::time::sleep(if is_ready { POLL_INTERVAL_READY } else { POLL_INTERVAL_STARTING })
                .await;
            continue;
        };
        compared = checkpoint.index.0;
        match compare_checkpoint(core, &checkpoint).await {
            Comparison::Match if core.readiness.is_ready() => {}
            Comparison::Match => {
                // A majority has just answered, so the first request need not wait for the leader's
                // next report.
                core.quorum.update(Some(Instant::now()), Instant::now());
                core.readiness.set(Readiness::Ready);
            }
            Comparison::Mismatch => {
                stop_replica(
                    core,
                    format!(
                        "a majority of the voters has a different state at log entry {}: this \
                         node's disk or memory was altered. Stop this node, start it with an empty \
                         data directory, and run `conclave node replace`",
                        checkpoint.index.0
                    ),
                );
                return;
            }
            Comparison::Undecided { missing, differing } => {
                let names = |ids: BTreeSet<RaftId>| -> Vec<String> {
                    ids.iter().filter_map(|id| core.node(*id)).map(|node| node.name).collect()
                };
                let (missing, differing) = (names(missing), names(differing));
                let has_diverged = !differing.is_empty();
                let readiness = Readiness::CheckingState { missing, differing };
                if has_diverged && readiness != core.readiness.get() {
                    tracing::error!(
                        %readiness,
                        log_index = checkpoint.index.0,
                        "replicas differ and no majority agrees: this node stops serving; keep all disks, and start the missing voters"
                    );
                }
                if has_diverged || !core.readiness.is_ready() {
                    core.readiness.set(readiness);
                }
            }
        }
    }
}

/// Asks the leader for a checkpoint. Returns whether the checkpoint was committed.
pub(crate) async fn propose_checkpoint(core: &Arc<Core>) -> bool {
    let checkpoint = Checkpoint { raft_id: core.own_id() };
    let op = Some(propose_request::Op::Checkpoint(checkpoint));
    let request = ProposeRequest {
        feature_level: conclave_store::FEATURE_LEVEL,
        op,
        has_joined_calls: false,
    };
    match core.call_leader(request, RPC_TIMEOUT).await {
        Ok(response) => matches!(response.result, Some(propose_response::Result::Applied(_))),
        Err(error) => {
            tracing::debug!(%error, "the leader did not confirm a checkpoint");
            false
        }
    }
}

/// Asks the other voters until a majority decides, all have responded, or the time is up.
async fn compare_checkpoint(core: &Arc<Core>, own: &StateCheckpoint) -> Comparison {
    let deadline = Instant::now() + COMPARE_TIMEOUT;
    let mut matching = BTreeSet::from([core.own_id()]);
    let mut differing = BTreeSet::new();
    loop {
        let membership = core.metrics().membership_config.membership().clone();
        let mut voters = other_voters(core, &membership);
        voters.retain(|id, _| !matching.contains(id) && !differing.contains(id));
        let calls = voters.into_iter().map(|(id, node)| async move {
            Some((id, get_checkpoint(core, id, &node, own.index.0).await?))
        });
        for (id, theirs) in join_all(calls).await.into_iter().flatten() {
            if theirs.state_digest == own.state_digest && theirs.audit_head == own.head {
                matching.insert(id);
            } else {
                differing.insert(id);
            }
        }
        let comparison = tally(membership.get_joint_config(), &matching, &differing);
        let is_incomplete =
            matches!(&comparison, Comparison::Undecided { missing, .. } if !missing.is_empty());
        // Voters keep only their newest checkpoints, so a node that catches up may ask in vain. If
        // no voter has answered, move on to the newer checkpoint.
        let is_outdated = matching.len() + differing.len() == 1
            && core
                .applied
                .checkpoints
                .list()
                .last()
                .is_some_and(|newest| newest.index > own.index);
        if !is_incomplete || is_outdated || Instant::now() >= deadline || core.is_stopped() {
            return comparison;
        }
        tokio::time::sleep(RETRY_INTERVAL).await;
    }
}

/// Returns `None` if the voter does not respond, or does not have the checkpoint.
async fn get_checkpoint(
    core: &Core,
    id: RaftId,
    node: &PeerNode,
    log_index: u64,
) -> Option<GetCheckpointResponse> {
    let mut client = core.peers.client(id, node).ok()?;
    let call = client.get_checkpoint(GetCheckpointRequest { log_index });
    let response = tokio::time::timeout(RPC_TIMEOUT, call).await.ok()?.ok()?.into_inner();
    response.found.then_some(response)
}

#[derive(Debug, PartialEq, Eq)]
enum Comparison {
    Match,
    Mismatch,
    Undecided { missing: BTreeSet<RaftId>, differing: BTreeSet<RaftId> },
}

/// Applies the majority rule. A joint configuration has two sets of voters: a match needs a
/// majority in both sets, and a mismatch needs a majority in one set.
fn tally(
    configs: &[BTreeSet<RaftId>],
    matching: &BTreeSet<RaftId>,
    differing: &BTreeSet<RaftId>,
) -> Comparison {
    let majority = |of: &BTreeSet<RaftId>, voters: &BTreeSet<RaftId>| {
        voters.intersection(of).count() * 2 > voters.len()
    };
    if !configs.is_empty() && configs.iter().all(|voters| majority(matching, voters)) {
        return Comparison::Match;
    }
    if configs.iter().any(|voters| majority(differing, voters)) {
        return Comparison::Mismatch;
    }
    let voters: BTreeSet<RaftId> = configs.iter().flatten().copied().collect();
    let heard: BTreeSet<RaftId> = matching.union(differing).copied().collect();
    Comparison::Undecided {
        missing: voters.difference(&heard).copied().collect(),
        differing: voters.intersection(differing).copied().collect(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn set(ids: &[RaftId]) -> BTreeSet<RaftId> {
        ids.iter().copied().collect()
    }

    #[test]
    fn a_majority_decides_and_a_tie_decides_nothing() {
        let three = [set(&[1, 2, 3])];
        assert_eq!(tally(&three, &set(&[1, 2]), &set(&[])), Comparison::Match);
        assert_eq!(tally(&three, &set(&[1, 2]), &set(&[3])), Comparison::Match);
        assert_eq!(tally(&three, &set(&[1]), &set(&[2, 3])), Comparison::Mismatch);
        let undecided = |missing: &[_], differing: &[_]| Comparison::Undecided {
            missing: set(missing),
            differing: set(differing),
        };
        assert_eq!(tally(&three, &set(&[1]), &set(&[2])), undecided(&[3], &[2]));
        assert_eq!(tally(&[set(&[1, 2])], &set(&[1]), &set(&[2])), undecided(&[], &[2]));
        assert_eq!(tally(&[set(&[1])], &set(&[1]), &set(&[])), Comparison::Match);
        assert_eq!(tally(&[], &set(&[1]), &set(&[])), undecided(&[], &[]));
        // A learner's own state does not count.
        assert_eq!(tally(&three, &set(&[9, 1]), &set(&[])), undecided(&[2, 3], &[]));
        // A joint configuration has two sets of voters.
        let joint = [set(&[1]), set(&[1, 2, 3])];
        assert_eq!(tally(&joint, &set(&[1]), &set(&[])), undecided(&[2, 3], &[]));
        assert_eq!(tally(&joint, &set(&[1, 3]), &set(&[])), Comparison::Match);
        assert_eq!(tally(&joint, &set(&[2, 3]), &set(&[1])), Comparison::Mismatch);
    }
}
