//! The checks between the start of a node and its first request.
//!
//! 1. [`disk`]: the voters report the highest position seen on this node's disk. If the disk ends
//!    below a reported position, the disk was rolled back and the node stops.
//! 2. [`state`]: a majority of the voters must have the same state at a new checkpoint. Then the
//!    node serves. Later checkpoints are compared too.
//!
//! Meanwhile, [`audit`] verifies the older files of the audit log in the background.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use conclave_proto::peer::{
    NotedRequest, NotedResponse, ProposeRequest, WitnessRequest, propose_request, propose_response,
};
use conclave_proto::store::Checkpoint;
use conclave_store::CheckpointNote;
use futures::future::join_all;
use tonic::Code;

use crate::campaign::is_refused;
use crate::core::Core;
use crate::held::Held;
use crate::segments::SegmentsError;
use crate::standing::Standing;
use crate::types::{Membership, PeerNode, RaftId, Types};

const ANSWER_TIMEOUT: Duration = Duration::from_secs(1);
/// Shortens the wait if all silent voters refuse connections. Such voters are down or sealed, and
/// an operator may be unsealing the nodes one by one.
const REFUSED_WAIT_DIVISOR: u32 = 5;
const ASK_AGAIN: Duration = Duration::from_millis(100);
/// The retry interval after this node has begun to vote.
const ASK_SILENT_AGAIN: Duration = Duration::from_secs(1);
/// Slower voters need time to apply the same checkpoint.
const COMPARE_MAX: Duration = Duration::from_secs(3);
/// The pause between two polls for a new checkpoint.
const LOOK_UNPROVEN: Duration = Duration::from_millis(20);
const LOOK_PROVEN: Duration = Duration::from_secs(1);
/// How often a node requests a checkpoint until the node is ready.
const PROPOSE_AGAIN: Duration = Duration::from_millis(500);
const SAVE_EVERY: Duration = Duration::from_secs(1);

type Others = BTreeMap<RaftId, PeerNode>;

/// Runs until Raft stops. `position` and `last_log_index` describe the disk at the start of the
/// node.
pub(crate) async fn run(core: Arc<Core>, held_at_start: Held, floor: u64) {
    let silent = loop {
        core.standing.until_taking_part().await;
        // Read from Raft's state, since Raft's metrics are empty during the first moments.
        let membership = |state: &openraft::RaftState<Types>| {
            state.membership_state.effective().membership().clone()
        };
        let Ok(membership) = core.raft.with_raft_state(membership).await else { return };
        let silent = others(&core, &membership);
        let Some(silent) = compare_disk(&core, held_at_start, silent).await else { return };
        if core.standing.disk_is_compared() {
            break silent;
        }
    };
    tokio::join!(
        hear_silent(&core, held_at_start, silent),
        compare_states(&core, floor),
        save_sightings(&core)
    );
}

/// Compares `position` with the records of the other voters. Returns the voters that did not
/// respond in time.
async fn compare_disk(core: &Arc<Core>, held: Held, mut silent: Others) -> Option<Others> {
    let began = Instant::now();
    loop {
        let all_refuse = ask_witnesses(core, held, &mut silent).await?;
        if silent.is_empty() {
            return Some(silent);
        }
        let wait = core.config.witness_wait / if all_refuse { REFUSED_WAIT_DIVISOR } else { 1 };
        if began.elapsed() >= wait {
            let names: Vec<_> = silent.values().map(|node| node.name.as_str()).collect();
            tracing::warn!(nodes = ?names, "rollback check is incomplete: these nodes did not answer and will be asked again");
            return Some(silent);
        }
        tokio::time::sleep(ASK_AGAIN).await;
    }
}

/// Continues the disk check with the voters that were unreachable at the start.
async fn hear_silent(core: &Arc<Core>, held: Held, mut silent: Others) {
    while !silent.is_empty() {
        tokio::time::sleep(ASK_SILENT_AGAIN).await;
        core.standing.until_taking_part().await;
        if ask_witnesses(core, held, &mut silent).await.is_none() {
            return;
        }
    }
}

/// Asks all `silent` voters in parallel, and removes the voters that respond. Returns whether all
/// remaining voters refused the connection.
async fn ask_witnesses(core: &Arc<Core>, held: Held, silent: &mut Others) -> Option<bool> {
    if core.is_stopped() {
        return None;
    }
    let refused = AtomicUsize::new(0);
    let asking = silent.iter().map(|(id, node)| async {
        let request = WitnessRequest { raft_id: core.own_id(), start: core.witness.start() };
        let mut client = core.peers.client(*id, node).ok()?;
        match tokio::time::timeout(ANSWER_TIMEOUT, client.witness(request)).await {
            Ok(Ok(answer)) => Some((*id, answer.into_inner().held)),
            // Not the member this node knew, or one that knows this node no more.
            Ok(Err(status)) if is_final(status.code()) => Some((*id, None)),
            Ok(Err(status)) => {
                refused.fetch_add(usize::from(is_refused(&status)), Ordering::Relaxed);
                None
            }
            Err(_) => None,
        }
    });
    let answers = join_all(asking).await;
    for (id, seen) in answers.into_iter().flatten() {
        let node = silent.remove(&id);
        let seen = seen.as_ref().map(Held::from_proto).unwrap_or_default();
        if seen > held {
            let witness = node.map(|node| node.name).unwrap_or_default();
            give_up(
                core,
                format!(
                    "this node's disk was rolled back to {held}, but {witness} has seen {seen}. \
                 The node must not vote again, or acknowledged writes could be lost. Keep the disk \
                 until the other nodes serve. Then start this node with an empty data directory, \
                 and run `conclave node replace`"
                ),
            );
            return None;
        }
    }
    Some(refused.into_inner() == silent.len())
}

fn is_final(code: Code) -> bool {
    matches!(code, Code::FailedPrecondition | Code::PermissionDenied)
}

/// Compares each new checkpoint with the other voters. Also requests checkpoints until this replica
/// is ready.
async fn compare_states(core: &Arc<Core>, floor: u64) {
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
        let mut asking = others(core, &membership);
        asking.retain(|id, _| !alike.contains(id) && !unlike.contains(id));
        let asking = asking.into_iter().map(|(id, node)| async move {
            let mut client = core.peers.client(id, &node).ok()?;
            let request = NotedRequest { log_index: own.index.0 };
            let answer = tokio::time::timeout(ANSWER_TIMEOUT, client.noted(request)).await.ok()?;
            Some((id, answer.ok()?.into_inner())).filter(|(_, answer)| answer.noted)
        });
        for (id, NotedResponse { state_digest, audit_head, .. }) in
            join_all(asking).await.into_iter().flatten()
        {
            let same = state_digest == own.state_digest && audit_head == own.head;
            if same {
                alike.insert(id)
            } else {
                unlike.insert(id)
            };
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

/// The voters of `membership`, except this node.
fn others(core: &Core, membership: &Membership) -> Others {
    let others = membership.voter_ids().filter(|id| *id != core.own_id());
    others.filter_map(|id| Some((id, membership.get_node(&id)?.clone()))).collect()
}

/// Verifies the older files of the audit log. The start reads only the newest file, to be quick.
pub(crate) fn scrub(core: &Arc<Core>) {
    let scrub = core.applied.segments().scrub();
    let files = scrub.files();
    match scrub.run(|| !core.is_stopped()) {
        Ok(_) if files == 0 || core.is_stopped() => {}
        Ok(checked) => {
            core.applied.segments().checked(checked);
            tracing::info!(files, "audit log verified");
        }
        Err(error) => give_up(core, error.to_string()),
    }
}

/// Stops the replica if `error` means that the audit log is damaged.
pub(crate) fn found(core: &Arc<Core>, error: &SegmentsError) {
    if error.is_damage() {
        give_up(core, error.to_string());
    }
}

/// Stops Raft on this node until the process is restarted.
pub(crate) fn give_up(core: &Arc<Core>, reason: String) {
    tracing::error!(reason, "this node has stopped replicating and serving");
    core.standing.give_up(reason);
    let core = core.clone();
    tokio::spawn(async move {
        if let Err(error) = core.raft.shutdown().await {
            tracing::error!(%error, "Raft did not stop cleanly");
        }
    });
}

async fn save_sightings(core: &Arc<Core>) {
    while !core.is_stopped() {
        tokio::time::sleep(SAVE_EVERY).await;
        let witness = core.witness.clone();
        let saved = tokio::task::spawn_blocking(move || witness.save()).await;
        if let Ok(Err(error)) = saved {
            tracing::warn!(%error, "cannot save the rollback detector's file: check this node's disk");
        }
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
