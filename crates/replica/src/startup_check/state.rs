//! The state check: compares checkpoints with the other voters.
//!
//! A majority decides, never a single node, not even the leader. A node stops if a majority
//! contradicts its state. If states differ without a majority, no node serves. If voters are only
//! missing, a starting node waits, and a serving node continues.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::{Duration, Instant};

use conclave_proto::peer::{
    NotedRequest, NotedResponse, ProposeRequest, propose_request, propose_response,
};
use conclave_proto::store::Checkpoint;
use conclave_store::CheckpointNote;
use futures::future::join_all;

use super::voters::{ANSWER_TIMEOUT, ASK_AGAIN, others};
use crate::core::{Core, give_up};
use crate::readiness::Standing;
use crate::types::{PeerNode, RaftId};

/// Slower voters need time to apply the same checkpoint.
const COMPARE_MAX: Duration = Duration::from_secs(3);
/// The pause between two polls for a new checkpoint.
const LOOK_UNPROVEN: Duration = Duration::from_millis(20);
const LOOK_PROVEN: Duration = Duration::from_secs(1);
/// How often a node requests a checkpoint until the node is ready.
const PROPOSE_AGAIN: Duration = Duration::from_millis(500);

/// Compares each new checkpoint with the other voters. Also requests checkpoints until this replica
/// is ready.
pub(super) async fn compare_states(core: &Arc<Core>, floor: u64) {
    let mut compared = floor;
    let mut asked = None::<Instant>;
    while !core.is_stopped() {
        core.standing.until_taking_part().await;
        let newest = core.applied.checkpoints().last().copied();
        let Some(note) = newest.filter(|note| note.index.0 > compared) else {
            let proven = core.standing.is_proven();
            if !proven && asked.is_none_or(|asked| asked.elapsed() >= PROPOSE_AGAIN) {
                asked = Some(Instant::now());
                propose_checkpoint(core).await;
            }
            tokio::time::sleep(if proven { LOOK_PROVEN } else { LOOK_UNPROVEN }).await;
            continue;
        };
        compared = note.index.0;
        match compare(core, &note).await {
            Verdict::Alike if core.standing.is_proven() => {}
            Verdict::Alike => {
                // A majority has just answered, so the first request need not wait for the leader's next report.
                core.quorum.update(Some(Instant::now()), Instant::now());
                core.standing.set(Standing::Proven);
            }
            Verdict::Parted => {
                give_up(
                    core,
                    format!(
                        "a majority of the voters has a different state at log entry {}: this \
                         node's disk or memory was altered. Stop this node, start it with an empty \
                         data directory, and run `conclave node replace`",
                        note.index.0
                    ),
                );
                return;
            }
            Verdict::Open { missing, unlike } => {
                let names = |ids: BTreeSet<RaftId>| -> Vec<String> {
                    ids.iter().filter_map(|id| core.node(*id)).map(|node| node.name).collect()
                };
                let (missing, unlike) = (names(missing), names(unlike));
                let has_diverged = !unlike.is_empty();
                let standing = Standing::Unproven { missing, unlike };
                if has_diverged && standing != core.standing.get() {
                    tracing::error!(
                        %standing,
                        log_index = note.index.0,
                        "replicas differ and no majority agrees: this node stops serving; keep all disks, and start the missing voters"
                    );
                }
                if has_diverged || !core.standing.is_proven() {
                    core.standing.set(standing);
                }
            }
        }
    }
}

/// Asks the leader for a checkpoint. Returns whether the checkpoint was committed.
pub(crate) async fn propose_checkpoint(core: &Arc<Core>) -> bool {
    let checkpoint = Checkpoint { raft_id: core.own_id() };
    let op = Some(propose_request::Op::Checkpoint(checkpoint));
    let request = ProposeRequest { feature_level: conclave_store::FEATURE_LEVEL, op };
    match core.ask_leader(request, ANSWER_TIMEOUT).await {
        Ok(answer) => matches!(answer.result, Some(propose_response::Result::Applied(_))),
        Err(error) => {
            tracing::debug!(%error, "the leader did not confirm a checkpoint");
            false
        }
    }
}

/// Asks the other voters until a majority decides, all have responded, or the time is up.
async fn compare(core: &Arc<Core>, own: &CheckpointNote) -> Verdict {
    let deadline = Instant::now() + COMPARE_MAX;
    let mut alike = BTreeSet::from([core.own_id()]);
    let mut unlike = BTreeSet::new();
    loop {
        let membership = core.metrics().membership_config.membership().clone();
        let mut voters = others(core, &membership);
        voters.retain(|id, _| !alike.contains(id) && !unlike.contains(id));
        let calls = voters.into_iter().map(|(id, node)| async move {
            Some((id, get_checkpoint(core, id, &node, own.index.0).await?))
        });
        for (id, theirs) in join_all(calls).await.into_iter().flatten() {
            if theirs.state_digest == own.state_digest && theirs.audit_head == own.head {
                alike.insert(id);
            } else {
                unlike.insert(id);
            }
        }
        let verdict = tally(membership.get_joint_config(), &alike, &unlike);
        let is_open = matches!(&verdict, Verdict::Open { missing, .. } if !missing.is_empty());
        // A node that catches up passes checkpoints that the others have forgotten.
        let is_outdated = alike.len() + unlike.len() == 1
            && core.applied.checkpoints().last().is_some_and(|newest| newest.index > own.index);
        if !is_open || is_outdated || Instant::now() >= deadline || core.is_stopped() {
            return verdict;
        }
        tokio::time::sleep(ASK_AGAIN).await;
    }
}

/// Returns `None` if the voter does not respond, or does not have the checkpoint.
async fn get_checkpoint(
    core: &Core,
    id: RaftId,
    node: &PeerNode,
    log_index: u64,
) -> Option<NotedResponse> {
    let mut client = core.peers.client(id, node).ok()?;
    let call = client.noted(NotedRequest { log_index });
    let response = tokio::time::timeout(ANSWER_TIMEOUT, call).await.ok()?.ok()?.into_inner();
    response.noted.then_some(response)
}

#[derive(Debug, PartialEq, Eq)]
enum Verdict {
    Alike,
    Parted,
    Open { missing: BTreeSet<RaftId>, unlike: BTreeSet<RaftId> },
}

/// Applies the majority rule. A joint configuration has two sets of voters: a match needs a
/// majority in both sets, and a mismatch needs a majority in one set.
fn tally(
    configs: &[BTreeSet<RaftId>],
    alike: &BTreeSet<RaftId>,
    unlike: &BTreeSet<RaftId>,
) -> Verdict {
    let majority = |of: &BTreeSet<RaftId>, voters: &BTreeSet<RaftId>| {
        voters.intersection(of).count() * 2 > voters.len()
    };
    if !configs.is_empty() && configs.iter().all(|voters| majority(alike, voters)) {
        return Verdict::Alike;
    }
    if configs.iter().any(|voters| majority(unlike, voters)) {
        return Verdict::Parted;
    }
    let voters: BTreeSet<RaftId> = configs.iter().flatten().copied().collect();
    let heard: BTreeSet<RaftId> = alike.union(unlike).copied().collect();
    Verdict::Open {
        missing: voters.difference(&heard).copied().collect(),
        unlike: voters.intersection(unlike).copied().collect(),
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
        assert_eq!(tally(&three, &set(&[1, 2]), &set(&[])), Verdict::Alike);
        assert_eq!(tally(&three, &set(&[1, 2]), &set(&[3])), Verdict::Alike);
        assert_eq!(tally(&three, &set(&[1]), &set(&[2, 3])), Verdict::Parted);
        let open = |missing: &[_], unlike: &[_]| Verdict::Open {
            missing: set(missing),
            unlike: set(unlike),
        };
        assert_eq!(tally(&three, &set(&[1]), &set(&[2])), open(&[3], &[2]));
        assert_eq!(tally(&[set(&[1, 2])], &set(&[1]), &set(&[2])), open(&[], &[2]));
        assert_eq!(tally(&[set(&[1])], &set(&[1]), &set(&[])), Verdict::Alike);
        assert_eq!(tally(&[], &set(&[1]), &set(&[])), open(&[], &[]));
        // A learner's own state does not count.
        assert_eq!(tally(&three, &set(&[9, 1]), &set(&[])), open(&[2, 3], &[]));
        // A joint configuration has two sets of voters.
        let joint = [set(&[1]), set(&[1, 2, 3])];
        assert_eq!(tally(&joint, &set(&[1]), &set(&[])), open(&[2, 3], &[]));
        assert_eq!(tally(&joint, &set(&[1, 3]), &set(&[])), Verdict::Alike);
        assert_eq!(tally(&joint, &set(&[2, 3]), &set(&[1])), Verdict::Parted);
    }
}
