//! What must hold in every state, and after the endings without faults that begin there.

use std::hash::Hasher;

use conclave_seal::proof::ROOTS_MAX;
use conclave_seal::rules::{self, Custody, RestartNeeds};
use siphasher::sip128::{Hasher128, SipHasher13};

use super::Rekeying;
use super::background::{TASKS, Task, ids};
use super::state::{ALL, Node, Set, State, epoch};

impl Rekeying {
    pub(super) fn check_invariants(&self, state: &State) -> Result<(), String> {
        for node in &state.nodes {
            check_node(state, node).map_err(|violation| format!("node {} {violation}", node.id))?;
        }
        // A backup of this moment opens with the same set.
        if !state.kept_sets.has(state.committed().operators.set) {
            return Err("the operators have destroyed the valid shares".to_owned());
        }
        if self.bounds.has_old_dealers {
            return Ok(());
        }
        check_all_voters(state.clone())?;
        let mut stopped = State { crashes: 0, has_changed_seal: false, ..state.clone() };
        stopped.crash(ALL);
        stopped.log.drain(..stopped.log.len() - 1);
        stopped.nodes.iter_mut().for_each(|node| node.is_slow = false);
        let mut hasher = SipHasher13::new();
        stopped.hash_without_names(&mut hasher as &mut dyn Hasher);
        if !self.restarted.borrow_mut().insert(hasher.finish128().as_u128()) {
            return Ok(());
        }
        self.check_restarts(&stopped).map_err(|violation| format!("after a restart, {violation}"))
    }

    fn check_restarts(&self, stopped: &State) -> Result<(), String> {
        check_all_voters(stopped.clone())?;
        if self.bounds.has_wraps {
            check_common_roots(stopped.clone())?;
        }
        let committed = stopped.committed();
        let needs = rules::restart_needs(&committed.epochs, ids(committed.voters));
        let majority = committed.voters.len() / 2 + 1;
        let (count, among) = match &needs {
            None => (majority, committed.voters),
            Some(RestartNeeds { count, among }) => {
                (*count as u8, among.iter().fold(Set(0), |set, id| set.with(id.0 as u8)))
            }
        };
        for nodes in (0..=ALL.0).map(Set).filter(|nodes| nodes.and(committed.voters) == *nodes) {
            if nodes.len() == count && nodes.and(among) == nodes {
                if restart(stopped.clone(), nodes, Set(0)).serving() != nodes {
                    return Err(format!(
                        "{nodes:?} do not open, although they are a promised majority"
                    ));
                }
                if needs.is_none() {
                    check_lost_hsm_key(stopped, nodes)?;
                }
            }
            if self.bounds.has_wraps && nodes.len() == majority {
                check_escrow(stopped, nodes)?;
            }
            if needs.is_some()
                && nodes.len() == majority
                && nodes.and(stopped.with_share()) == nodes
            {
                check_recovery(stopped, nodes)?;
            }
        }
        Ok(())
    }
}

fn check_node(state: &State, node: &Node) -> Result<(), &'static str> {
    let is_recipient_since = |root: u8| {
        let mut later = state.plans.iter().filter(|plan| plan.rekey.number >= root);
        later.any(|plan| plan.rekey.holders.has(node.id))
    };
    if node.has_deleted_last_share {
        Err("has deleted its last share")
    } else if node.serves_with.is_some_and(|root| !node.is_active(epoch(root))) {
        Err("serves with an ended root key")
    } else if node.serves_with.is_some() && node.roots().any(|root| node.has_ended(root)) {
        Err("accepts an ended root key, which may be a stolen one")
    } else if !node.roots.iter().all(is_recipient_since) {
        Err("holds a root key that is not meant for it")
    } else if usize::from(node.roots.len()) > ROOTS_MAX {
        Err("holds more root keys than its proof has room for")
    } else {
        Ok(())
    }
}

impl State {
    fn serving(&self) -> Set {
        self.those(|node| node.serves_with.is_some()).and(self.committed().voters)
    }

    /// The voters that the operators have not given up, by an exclusion or after a theft.
    fn with_share(&self) -> Set {
        self.committed().voters.filter(|node| !self.given_up.has(node))
    }
}

/// Starts `nodes`, and gives them all the operator shares that are left. The first node's HSM has
/// no key for the shares in `lost`.
fn restart(mut state: State, nodes: Set, mut lost: Set) -> State {
    for node in nodes.iter() {
        state.node_mut(node).is_up = true;
        state.node_mut(node).unwrap_with_hsm(std::mem::take(&mut lost));
    }
    loop {
        state.settle(nodes, &TASKS);
        let mut has_changed = state.end_reservation().is_some();
        for node in nodes.iter() {
            for set in state.kept_sets.iter() {
                has_changed |= state.unseal(node, set).is_some();
            }
        }
        if !has_changed {
            return state;
        }
    }
}

/// All voters together open, finish the rekey, and keep no other share.
fn check_all_voters(state: State) -> Result<(), String> {
    let (voters, expected) = (state.committed().voters, state.with_share());
    let state = restart(state, voters, Set(0));
    let newest = *state.committed().epochs.newest();
    for node in expected.iter().map(|node| state.node(node)) {
        let violation = if node.serves_with.is_none() {
            "does not open"
        } else if !newest.acknowledged.has(node.id) || node.serves_with != Some(newest.number) {
            "does not finish the rekey"
        } else if node.files.iter().any(|number| !node.is_active(epoch(number))) {
            "keeps the share of a failed rekey"
        } else if node.must_rewrap(newest.number) {
            "does not change its seal"
        } else {
            continue;
        };
        return Err(format!("with all voters up, node {} {violation}", node.id));
    }
    Ok(())
}

/// Whoever leads reaches every open member, although no missing member can store its share, and
/// each node gets only one set of operator shares.
fn check_common_roots(mut state: State) -> Result<(), String> {
    let nodes = state.with_share();
    for node in nodes.iter() {
        state.node_mut(node).is_up = true;
        state.node_mut(node).unwrap_with_hsm(Set(0));
        let newest = state.committed().epochs.newest().number;
        let has_newest = state.node(node).files.has(newest);
        let rekey = if has_newest { newest } else { state.committed().epochs.complete.number };
        state.unseal(node, state.plan(rekey).operators.set);
    }
    let tasks: Vec<_> =
        TASKS.into_iter().filter(|task| *task != Task::ReceiveMissedShare).collect();
    state.settle(nodes, &tasks);
    for (one, other) in nodes.iter().flat_map(|one| nodes.iter().map(move |other| (one, other))) {
        if !state.node(one).is_connected(state.node(other)) {
            return Err(format!("the nodes {one} and {other} have no root key in common"));
        }
    }
    Ok(())
}

/// A majority gets the pending root key, if it can open the complete one and knows of the commit.
fn check_escrow(stopped: &State, nodes: Set) -> Result<(), String> {
    let epochs = stopped.committed().epochs;
    let Some(pending) = epochs.pending else { return Ok(()) };
    let knows = |node: u8| stopped.node(node).records.epochs.newest().number == pending.number;
    let is_promised = nodes.and(stopped.with_share()) == nodes
        && nodes.len() >= pending.threshold
        && nodes.and(epochs.complete.holders).len() >= epochs.complete.threshold
        && nodes.and(pending.acknowledged).iter().all(knows);
    if !is_promised {
        return Ok(());
    }
    let state = restart(stopped.clone(), nodes, Set(0));
    match nodes.iter().find(|node| state.node(*node).serves_with != Some(pending.number)) {
        Some(node) => {
            Err(format!("node {node} of the majority {nodes:?} lacks the pending root key"))
        }
        None => Ok(()),
    }
}

/// A node whose HSM has lost the key of its pending share helps to open the complete root key.
fn check_lost_hsm_key(stopped: &State, nodes: Set) -> Result<(), String> {
    let epochs = stopped.committed().epochs;
    let Some(pending) = epochs.pending else { return Ok(()) };
    // Otherwise the rekey completes, and the node must be replaced.
    let stays_pending =
        pending.holders.iter().any(|node| !nodes.has(node) && !pending.acknowledged.has(node));
    let has_complete =
        nodes.and(epochs.complete.holders) == nodes && nodes.len() >= epochs.complete.threshold;
    if !stays_pending || !has_complete {
        return Ok(());
    }
    match restart(stopped.clone(), nodes, Set(0).with(pending.number)).serving() == nodes {
        true => Ok(()),
        false => Err(format!("{nodes:?} do not open if the first has lost the pending key")),
    }
}

/// Any majority opens once the operators have run `operator recover` at each sealed node, as `doctor`
/// advises. The command yields the root keys of the node's records and of its newest plan.
fn check_recovery(stopped: &State, nodes: Set) -> Result<(), String> {
    let mut state = restart(stopped.clone(), nodes, Set(0));
    for id in nodes.iter() {
        let node = *state.node(id);
        let active = node.records.epochs.active().map(|rekey| rekey.number);
        let planned = rules::newer_plan(&node).map(|number| number.0 as u8);
        let roots = active.chain(planned).fold(Set(0), Set::with);
        let roots = roots.filter(|root| state.kept_sets.has(state.plan(root).operators.set));
        // The newest root key with a share file authenticates the disk, and older ones follow it.
        let checked = roots.and(node.files).iter().next_back();
        if node.serves_with.is_none() && checked.is_some() {
            state.node_mut(id).add_roots(roots.filter(|root| Some(root) <= checked));
            state = restart(state, nodes, Set(0));
        }
    }
    match state.serving() == nodes {
        true => Ok(()),
        false => Err(format!("{nodes:?} do not open with `operator recover`")),
    }
}
