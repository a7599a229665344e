//! A node that has started, on its way to serving: first its disk against what the others saw of
//! it, then its state against theirs; the latter goes on at every checkpoint.
//!
//! No single node asserts the truth here, the leader included: a majority of voters does. One that a
//! majority contradicts stops. If states differ and no majority decides, no node serves. If voters
//! are only missing, a node that serves goes on, and a node that has yet to serve waits.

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

/// How long one member may take to answer.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(1);
/// A voter whose process is down, or whose node is sealed, refuses connections. It is waited for this many times
/// shorter than a voter that does not answer at all: an operator may be about to unseal the nodes one by one.
const REFUSED_WAIT_DIVISOR: u32 = 5;
/// Between two rounds of asking those who have not answered yet.
const ASK_AGAIN: Duration = Duration::from_millis(100);
/// Between two rounds of asking those who were silent when this node began to take part.
const ASK_SILENT_AGAIN: Duration = Duration::from_secs(1);
/// How long the others may take to apply a checkpoint that this node has applied.
const COMPARE_MAX: Duration = Duration::from_secs(3);
/// Between two looks for new notes.
const LOOK_UNPROVEN: Duration = Duration::from_millis(20);
const LOOK_PROVEN: Duration = Duration::from_secs(1);
/// An unproven node asks for a checkpoint again after this.
const PROPOSE_AGAIN: Duration = Duration::from_millis(500);
/// What the witnesses saw is written down this often.
const SAVE_EVERY: Duration = Duration::from_secs(1);

type Others = BTreeMap<RaftId, PeerNode>;

/// Runs until Raft stops or this replica gives up. `held_at_start` is what its disk held then, and
/// `floor` the last entry of its log.
pub(crate) async fn run(core: Arc<Core>, held_at_start: Held, floor: u64) {
    let silent = loop {
        core.standing.until_taking_part().await;
        // Raft's own state: its metrics say nothing until it has run for a while.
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

/// Asks every other voter what it saw of this node's disk, and waits a while for those who do not
/// answer; gives back who did not. `None`: this replica has given up or is stopping.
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
            tracing::warn!(silent = ?names, "taking part before these voters said what they saw of this node's disk");
            return Some(silent);
        }
        tokio::time::sleep(ASK_AGAIN).await;
    }
}

/// Whoever was silent at the start may come back and know better.
async fn hear_silent(core: &Arc<Core>, held: Held, mut silent: Others) {
    while !silent.is_empty() {
        tokio::time::sleep(ASK_SILENT_AGAIN).await;
        core.standing.until_taking_part().await;
        if ask_witnesses(core, held, &mut silent).await.is_none() {
            return;
        }
    }
}

/// One round; who answers is silent no more. Says whether all others refused the connection. `None`: this replica has
/// given up or is stopping.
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
                    "the disk of this node went back: it holds {held}, and {witness} saw it hold {seen}. \
                 Nothing that it lacks may be voted away, so it must not take part again. Keep the disk until the other \
                 nodes serve. Then start this node with an empty data folder, and bring it back with `conclave node replace`"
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

/// Compares each new checkpoint with the other voters, and asks for checkpoints until one has
/// proven this replica.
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
                        "a majority of the voters has another state at log entry {} than this node: its \
                     disk or memory was altered. Stop it, start it with an empty data folder, and \
                     bring it back with `conclave node replace`",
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
                        "replicas differ, and no majority decides: this node stops serving; keep all disks, and start the missing voters"
                    );
                }
                if has_diverged || !core.standing.is_proven() {
                    core.standing.set(standing);
                }
            }
        }
    }
}

/// Whether a checkpoint was committed.
pub(crate) async fn propose_checkpoint(core: &Arc<Core>) -> bool {
    let checkpoint = Checkpoint { raft_id: core.own_id() };
    let op = Some(propose_request::Op::Checkpoint(checkpoint));
    let request = ProposeRequest { feature_level: conclave_store::FEATURE_LEVEL, op };
    match core.ask_leader(request, ANSWER_TIMEOUT).await {
        Ok(answer) => matches!(answer.result, Some(propose_response::Result::Applied(_))),
        Err(error) => {
            tracing::debug!(%error, "no checkpoint yet");
            false
        }
    }
}

/// Asks the other voters until there is a verdict, or no more are likely to answer.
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

/// Of one set of voters, or of two while the configuration is joint: alike to a majority of each,
/// or against a majority of one.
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

/// The voters but this node.
fn others(core: &Core, membership: &Membership) -> Others {
    let others = membership.voter_ids().filter(|id| *id != core.own_id());
    others.filter_map(|id| Some((id, membership.get_node(&id)?.clone()))).collect()
}

/// Checks the audit history that the start took on trust.
pub(crate) fn scrub(core: &Arc<Core>) {
    let scrub = core.applied.segments().scrub();
    let files = scrub.files();
    match scrub.run(|| !core.is_stopped()) {
        Ok(_) if files == 0 || core.is_stopped() => {}
        Ok(checked) => {
            core.applied.segments().checked(checked);
            tracing::info!(files, "the audit history was checked");
        }
        Err(error) => give_up(core, error.to_string()),
    }
}

/// Stops a replica whose audit history was found damaged while it served.
pub(crate) fn found(core: &Arc<Core>, error: &SegmentsError) {
    if error.is_damage() {
        give_up(core, error.to_string());
    }
}

/// Stops taking part, for good.
pub(crate) fn give_up(core: &Arc<Core>, reason: String) {
    tracing::error!(reason, "this replica stops");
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
            tracing::warn!(%error, "what was seen of the other disks could not be written");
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
        // A learner is no voter: its own note counts for nothing.
        assert_eq!(tally(&three, &set(&[9, 1]), &set(&[])), open(&[2, 3], &[]));
        // Both halves of a joint configuration.
        let joint = [set(&[1]), set(&[1, 2, 3])];
        assert_eq!(tally(&joint, &set(&[1]), &set(&[])), open(&[2, 3], &[]));
        assert_eq!(tally(&joint, &set(&[1, 3]), &set(&[])), Verdict::Alike);
        assert_eq!(tally(&joint, &set(&[2, 3]), &set(&[1])), Verdict::Parted);
    }
}
