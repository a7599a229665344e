//! What operators, dealers, crashes and slow nodes can do.

use std::hash::Hasher;

use conclave_models::Model;
use conclave_seal::{OperatorGeneration, ShareEpochs, rules};

use super::Rekeying;
use super::background::{TASKS, Task, ids};
use super::state::{ALL, Node, Operators, Plan, Records, Rekey, Set, State, id};

const VOTERS_MAX: u8 = 5;

#[derive(Debug)]
#[expect(dead_code, reason = "a trace prints the fields")]
pub(super) enum Step {
    /// The nodes that are up and not slow store their shares at once.
    Reserve {
        number: u8,
        dealer: u8,
        command: Command,
    },
    /// A delivery of a dealer reaches a slow node, however late.
    Store {
        node: u8,
        number: u8,
    },
    /// Also after the dealer's death, or after its command has reported an error.
    Commit {
        number: u8,
        stored_by: Set,
    },
    CommitAndLosePower {
        number: u8,
        stored_by: Set,
    },
    EndReservation,
    Exclude {
        node: u8,
    },
    ChangeSeal {
        node: u8,
    },
    Crash {
        nodes: Set,
        forgets_last_commit: bool,
    },
    Start {
        node: u8,
    },
    Unseal {
        node: u8,
        with_set_of_rekey: u8,
    },
    Background {
        node: u8,
        task: Task,
    },
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Command {
    RotateRoot,
    NewOperatorShares,
    Add(u8),
    Remove(u8),
    /// The first half of a replacement, which keeps the threshold. `Add` is the second half.
    RemoveToReplace(u8),
    RemoveStolen(u8),
}

type Emit<'a> = &'a mut dyn FnMut(Step, State);

impl Model for Rekeying {
    type State = State;
    type Step = Step;

    /// All voters serve. There is a state for each choice of the slow nodes.
    fn first_states(&self) -> Vec<State> {
        let (count, first) = (self.bounds.voters, Set(0).with(1));
        let voters = ALL.filter(|node| node < count);
        let rekey =
            Rekey { number: 1, threshold: count / 2 + 1, holders: voters, acknowledged: voters };
        let operators = Operators { set: 1, previous: None };
        let records = Records {
            epochs: ShareEpochs { complete: rekey, pending: None, domain_key_due: false },
            last_dealt: 1,
            voters,
            operators,
            has_wraps: false,
            escrowed: Set(0),
        };
        let mut plans = [Plan::default(); 4];
        plans[0] = Plan { rekey, operators, generation: 1, ..Plan::default() };
        let state = |slow: Set| {
            let node = |id: u8| {
                let (is_up, has_hsm) = (voters.has(id), self.bounds.has_hsms);
                let files = if is_up { first } else { Set(0) };
                Node {
                    id,
                    is_slow: slow.has(id),
                    is_up,
                    has_hsm,
                    has_key_file: self.bounds.has_key_files,
                    records,
                    files,
                    files_in_hsm: if has_hsm { files } else { Set(0) },
                    files_under_key_file: if self.bounds.has_key_files { files } else { Set(0) },
                    files_after_theft: Set(0),
                    unwrapped: files,
                    roots: files,
                    serves_with: is_up.then_some(1),
                    has_deleted_last_share: false,
                }
            };
            State {
                nodes: std::array::from_fn(|id| node(id as u8)),
                log: vec![records],
                plans,
                spare: ALL.filter(|node| !voters.has(node)),
                learner: Set(0),
                given_up: Set(0),
                kept_sets: first,
                crashes: 0,
                has_changed_seal: false,
            }
        };
        (0..=ALL.0)
            .map(Set)
            .filter(|slow| slow.len() == self.bounds.slow_nodes)
            .map(state)
            .collect()
    }

    fn steps(&self, state: &State, emit: Emit<'_>) {
        let emit = &mut |step, after| emit(step, self.finish_step(after));
        let in_quorum = state.in_quorum();
        for node in state.committed().voters.and(in_quorum).iter() {
            self.administer(state, node, emit);
        }
        if !in_quorum.is_empty() {
            self.commit_rekey(state, emit);
        }
        try_step(state, Step::EndReservation, State::end_reservation, emit);
        self.crash(state, emit);
        for node in Set(state.committed().voters.0 | state.learner.0).iter() {
            start(state, node, emit);
            if state.node(node).is_slow && state.node(node).is_up {
                for task in [Task::ApplyOneEntry].into_iter().chain(TASKS) {
                    try_step(state, Step::Background { node, task }, |it| it.run(node, task), emit);
                }
                for Plan { rekey: Rekey { number, .. }, dealer_roots, .. } in state.plans {
                    let store = |it: &mut State| it.store(node, number, dealer_roots);
                    try_step(state, Step::Store { node, number }, store, emit);
                }
            }
        }
    }

    fn check(&self, state: &State) -> Result<(), String> {
        self.check_invariants(state)
    }

    fn identify(&self, state: &State, hasher: &mut dyn Hasher) {
        state.hash_without_names(hasher);
    }
}

impl Rekeying {
    /// The commands that an operator can run at the node `at`, whatever else is under way.
    fn administer(&self, state: &State, at: u8, emit: Emit<'_>) {
        let committed = state.committed();
        let mut state = state.clone();
        state.node_mut(at).follow(committed);
        if !state.node(at).administers() {
            return;
        }
        if self.bounds.changes_seal && !state.has_changed_seal {
            let mut after = State { has_changed_seal: true, ..state.clone() };
            let node = after.node_mut(at);
            node.has_key_file = node.has_hsm && !node.has_key_file;
            node.has_hsm = true;
            emit(Step::ChangeSeal { node: at }, after);
        }
        if let Some(pending) = committed.epochs.pending {
            for node in pending.holders.filter(|node| !pending.acknowledged.has(node)).iter() {
                let (mut after, mut next) = (state.clone(), committed);
                next.epochs.pending =
                    Some(Rekey { holders: pending.holders.without(node), ..pending });
                after.commit(at, next);
                after.given_up = after.given_up.with(node);
                emit(Step::Exclude { node }, after);
            }
        }
        let joiners = if state.learner.is_empty() { state.spare } else { state.learner };
        let joiners = joiners.iter().filter(|_| committed.voters.len() < VOTERS_MAX);
        let leavers = committed.voters.iter().filter(|_| committed.voters.len() > 1);
        let removals = leavers.flat_map(|node| {
            [Command::Remove(node), Command::RemoveToReplace(node), Command::RemoveStolen(node)]
        });
        let commands = [Command::RotateRoot, Command::NewOperatorShares].into_iter();
        let number = committed.last_dealt / 2 * 2 + 2;
        for command in commands.chain(joiners.map(Command::Add)).chain(removals) {
            let reserve = |it: &mut State| self.reserve(it, at, number, command);
            try_step(&state, Step::Reserve { number, dealer: at, command }, reserve, emit);
        }
    }

    fn reserve(&self, state: &mut State, dealer: u8, number: u8, command: Command) -> Option<()> {
        let committed = state.committed();
        let (voters, present) = (committed.voters, committed.operators);
        let keyring_root = state.node(dealer).serves_with?;
        // With the root key of earlier operators, the keyring lacks the present identity key.
        let has_identity = state.plan(keyring_root).operators.set == present.set;
        (number / 2 <= self.bounds.rekeys && has_identity).then_some(())?;
        let holders = match command {
            Command::RotateRoot | Command::NewOperatorShares => voters,
            Command::Add(node) => voters.with(node),
            Command::Remove(node)
            | Command::RemoveToReplace(node)
            | Command::RemoveStolen(node) => voters.without(node),
        };
        rules::may_deal(id(dealer), ids(holders)).then_some(())?;
        let threshold = match command {
            Command::RemoveToReplace(_) => committed.epochs.newest().threshold,
            _ => 1,
        };
        let threshold = threshold.max(holders.len() / 2 + 1);
        let after_theft = matches!(command, Command::RemoveStolen(_));
        let has_new_set = after_theft || command == Command::NewOperatorShares;
        let generation = state.plan(present.set).generation + u8::from(has_new_set);
        let waits_for_operators = has_new_set && !after_theft && present.previous.is_some();
        (threshold <= holders.len() && generation <= self.bounds.generations).then_some(())?;
        (!waits_for_operators).then_some(())?;
        let mut operators = present;
        if has_new_set {
            operators = Operators { set: number, previous: Some(present.set) };
            state.kept_sets = state.kept_sets.with(number);
        }
        if let Command::Add(node) = command {
            admit(state, node, keyring_root, self.bounds.has_hsms)?;
        }
        state.commit(dealer, Records { last_dealt: number, ..committed });
        state.run(dealer, Task::UnwrapCompleteRoot);
        let dealer_roots = state.node(dealer).roots;
        let has_wraps = self.bounds.has_wraps && dealer_roots.has(committed.epochs.complete.number);
        let rekey = Rekey { number, threshold, holders, acknowledged: Set(0) };
        state.plans[usize::from(number / 2)] =
            Plan { rekey, operators, generation, after_theft, has_wraps, dealer_roots };
        if !holders.has(dealer) {
            state.node_mut(dealer).roots = dealer_roots.with(number);
        }
        for node in holders.and(state.those(|node| node.is_up && !node.is_slow)).iter() {
            state.run(node, Task::CatchUp);
            state.store(node, number, dealer_roots);
        }
        Some(())
    }

    fn commit_rekey(&self, state: &State, emit: Emit<'_>) {
        let committed = state.committed();
        let (number, plan) = (committed.last_dealt, *state.plan(committed.last_dealt));
        // The guards fail if the share epochs have changed since the reservation.
        let reserved = state.log.iter().find(|entry| entry.last_dealt == number).unwrap();
        let is_reserved = number % 2 == 0 && number > committed.epochs.newest().number;
        if !is_reserved || reserved.epochs != committed.epochs {
            return;
        }
        let stored_by = state.those(|node| node.files.has(number));
        let mut rekey = Rekey { acknowledged: stored_by, ..plan.rekey };
        let is_joiner_missing = !rekey.holders.and(state.learner).and(Set(!stored_by.0)).is_empty();
        let strands = rules::stranded_members(&committed.epochs, &rekey).next().is_some();
        let is_refused = strands && !plan.after_theft && !self.bounds.has_old_dealers;
        if stored_by.len() < rekey.threshold || is_joiner_missing || is_refused {
            return;
        }
        let is_escrowed = |node| rules::is_escrowed(&committed.epochs, &rekey, id(node));
        let escrowed = rekey.holders.filter(|node| plan.has_wraps && is_escrowed(node));
        let Plan { operators, has_wraps, .. } = plan;
        let next = Records { voters: rekey.holders, operators, has_wraps, escrowed, ..committed };
        let mut after = state.clone();
        if plan.after_theft {
            after.given_up = rekey.holders.filter(|node| !stored_by.has(node));
            rekey.holders = stored_by;
        }
        after.log.push(next.with_newest(rekey));
        after.learner = after.learner.and(Set(!next.voters.0));
        emit(Step::Commit { number, stored_by }, after.clone());
        if after.crashes < self.bounds.crashes {
            after.crashes += 1;
            after.crash(ALL);
            emit(Step::CommitAndLosePower { number, stored_by }, after);
        }
    }

    /// A node writes its commit index lazily, so it may come back without the last entry applied.
    fn crash(&self, state: &State, emit: Emit<'_>) {
        let up = state.those(|node| node.is_up);
        if state.crashes == self.bounds.crashes || up.is_empty() {
            return;
        }
        for nodes in up.iter().map(|node| Set(0).with(node)).chain([up]) {
            let mut after = State { crashes: state.crashes + 1, ..state.clone() };
            after.crash(nodes);
            emit(Step::Crash { nodes, forgets_last_commit: false }, after.clone());
            if let [.., before, last] = state.log[..] {
                for node in nodes.and(state.those(|node| node.records == last)).iter() {
                    after.node_mut(node).records = before;
                }
                emit(Step::Crash { nodes, forgets_last_commit: true }, after);
            }
        }
    }

    /// Lets the other nodes and the operators react, and forgets what has no more effect.
    fn finish_step(&self, mut state: State) -> State {
        let members = Set(state.committed().voters.0 | state.learner.0);
        state.crash(ALL.filter(|node| !members.has(node) && !state.spare.has(node)));
        state.settle(state.those(|node| !node.is_slow), &TASKS);
        destroy_obsolete_sets(&mut state);

        let committed = state.committed();
        let acknowledged = committed.epochs.newest().acknowledged;
        state.given_up = state.given_up.and(committed.voters).filter(|it| !acknowledged.has(it));
        for node in ALL.filter(|node| !members.has(node)).iter() {
            let node = state.node_mut(node);
            (node.files, node.files_in_hsm, node.files_after_theft) = Default::default();
            (node.records, node.has_hsm) = (committed, self.bounds.has_hsms);
            node.files_under_key_file = Set(0);
            node.has_key_file = self.bounds.has_key_files;
        }
        let slow = members.and(state.those(|node| node.is_slow));
        let is_reserved = committed.last_dealt > committed.epochs.newest().number;
        let is_needed = |entry: &Records| {
            slow.iter().any(|node| state.node(node).records == *entry)
                || is_reserved && entry.last_dealt == committed.last_dealt
        };
        let last_two = state.log.len().saturating_sub(2);
        let oldest =
            if state.crashes < self.bounds.crashes { last_two } else { state.log.len() - 1 };
        let needed = state.log.iter().position(is_needed).unwrap_or(oldest);
        state.log.drain(..needed.min(oldest));
        if slow.is_empty() {
            state.plans.iter_mut().for_each(|plan| plan.dealer_roots = Set(0));
        }
        state
    }
}

/// Operators follow the guide: they destroy a set as soon as `operator prove` allows it.
fn destroy_obsolete_sets(state: &mut State) {
    let committed = state.committed();
    let proves = |node: &Node| node.records == committed && node.administers();
    if state.kept_sets.len() == 1 || state.those(proves).and(state.in_quorum()).is_empty() {
        return;
    }
    let Operators { set: proved, previous } = committed.operators;
    let generation = |set| OperatorGeneration(state.plan(set).generation.into());
    let obsolete = rules::obsolete_generation_max(generation(proved), previous.is_some());
    state.kept_sets =
        state.kept_sets.filter(|set| set == proved || Some(generation(set)) > obsolete);
}

/// Starts a spare machine as a learner with the dealer's root key, or resumes an admission.
fn admit(state: &mut State, node: u8, root: u8, has_hsm: bool) -> Option<()> {
    if state.spare.has(node) {
        (state.spare, state.learner) = (state.spare.without(node), Set(0).with(node));
        let joiner = state.node_mut(node);
        (joiner.is_up, joiner.has_hsm) = (true, has_hsm);
    }
    state.node(node).is_up.then_some(())?;
    let committed = state.committed();
    state.node_mut(node).add_roots(Set(0).with(root));
    state.node_mut(node).follow(committed);
    state.in_quorum().has(node).then_some(())
}

/// Operators may try any set that ever existed, and at any node.
fn start(state: &State, node: u8, emit: Emit<'_>) {
    let mut started = state.clone();
    if !state.node(node).is_up {
        started.node_mut(node).is_up = true;
        started.node_mut(node).unwrap_with_hsm(Set(0));
        // A node without an unwrapped share does nothing, so it starts with `Unseal`.
        if !started.node(node).unwrapped.is_empty() {
            emit(Step::Start { node }, started.clone());
        }
    }
    if state.node(node).files != state.node(node).files_in_hsm {
        for set in [1, 2, 4, 6] {
            let step = Step::Unseal { node, with_set_of_rekey: set };
            try_step(&started, step, |it| it.unseal(node, set), emit);
        }
    }
}

fn try_step(
    state: &State,
    step: Step,
    change: impl FnOnce(&mut State) -> Option<()>,
    emit: Emit<'_>,
) {
    let mut after = state.clone();
    if change(&mut after).is_some() {
        emit(step, after);
    }
}
