//! The erasure of one key, with the rules of `conclave_kms::erasure`.
//!
//! The invariants:
//!
//! 1. Whenever the rules allow EraseKey, no file of a member or its repository has the key.
//! 2. The entry would list every other copy in `Outside`.
//! 3. Once the faults end, the key is erased, if the operators remove just the obstacles that are named.
//!
//! The assumptions:
//!
//! - Raft is one log that always has a quorum, so a few members stand for a larger cluster. Each change
//!   of the sweeps is atomic, as its guards ensure.
//! - Time moves in days, and all clocks agree. The members take their turns in any order.
//! - A proposal for which nobody waits any more is in the log, or lost, within `ROUND_GAP_MS`.
//! - A removed node makes no further proposal, and writes no further backup.
//! - A repository is not swapped during a backup, and never comes back. Only the files with the key
//!   count, and a signature dates each of them.
//! - A small stand-in plays the server's sweep and survey.

mod invariants;
mod state;
mod steps;

use std::cell::RefCell;
use std::collections::HashSet;

use conclave_models::{Model, Report, has_full_bounds};
use conclave_planted_bugs::{Bug, with_bug};

use self::Fault::*;
use self::state::State;
use self::steps::Step;

/// The bounds of one search. Days, rounds and sweeps have none.
#[derive(Clone, Copy, Debug)]
struct Bounds {
    /// The voters at the start, at most three. One more node can be admitted.
    voters: usize,
    /// The number of faults in one history, at most four.
    faults: u8,
    kinds: &'static [Fault],
    /// Whether all nodes begin with the same repository.
    shares_repository: bool,
    /// Whether the key journal is on, with a backup and an unsaved change of the key.
    has_journal: bool,
    flaw: Option<Flaw>,
}

/// The steps that count against [`Bounds::faults`], although most are ordinary events.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Fault {
    StaleCancel,
    Crash,
    Election,
    Removal,
    Admission,
    Backup,
    ManualBackup,
    Swap,
    Recovery,
    Revival,
}

/// A bug in the stand-in for the server.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Flaw {
    ProposalsNotAwaited,
    SegmentKept,
    CacheKept,
    /// The removal of the second member completes the rounds that have waited only for it.
    RemovalCompletesRounds,
    RepositoryNotNoted,
}

const ALL_FAULTS: &[Fault] = &[
    StaleCancel,
    Crash,
    Election,
    Removal,
    Admission,
    Backup,
    ManualBackup,
    Swap,
    Recovery,
    Revival,
];

const STALE: Bounds = Bounds {
    voters: 2,
    faults: 1,
    kinds: &[StaleCancel],
    shares_repository: false,
    has_journal: false,
    flaw: None,
};
const NEWCOMER: Bounds = Bounds { voters: 1, faults: 2, kinds: &[StaleCancel, Admission], ..STALE };

struct Erasure {
    bounds: Bounds,
    /// The hashes of the states from which an ending without faults has erased the key.
    finished: RefCell<HashSet<u128>>,
}

impl Model for Erasure {
    type State = State;
    type Step = Step;

    fn first_states(&self) -> Vec<State> {
        let mut state = State::new(&self.bounds);
        if self.bounds.has_journal {
            state.take(Step::BeginBackup(0), &self.bounds);
            state.take(Step::EndBackup(0), &self.bounds);
        }
        vec![state]
    }

    fn steps(&self, state: &State, emit: &mut dyn FnMut(Step, State)) {
        let bounds = &self.bounds;
        for step in Step::all(bounds.voters + 1) {
            let fault = step.fault();
            let is_in_bounds =
                fault.is_none_or(|kind| state.faults_left > 0 && bounds.kinds.contains(&kind));
            if is_in_bounds && state.allows(step, bounds) {
                let mut next = state.clone();
                next.faults_left -= u8::from(fault.is_some());
                next.take(step, bounds);
                emit(step, next);
            }
        }
    }

    fn check(&self, state: &State) -> Result<(), String> {
        match state.is_erased() {
            true => invariants::check_proof(state),
            false => invariants::check_ending(state, &self.bounds, &mut self.finished.borrow_mut()),
        }
    }
}

fn search(bounds: Bounds) -> Report {
    conclave_models::search(&Erasure { bounds, finished: RefCell::default() })
}

fn assert_holds(small: Bounds, full: Bounds) {
    let bounds = if has_full_bounds() { full } else { small };
    search(bounds).assert_holds(bounds);
}

#[test]
fn no_stale_cancellation_outlasts_an_erasure() {
    let small = Bounds { faults: 2, kinds: &[StaleCancel, Crash, Removal], ..STALE };
    assert_holds(small, Bounds { faults: 3, ..small });
}

#[test]
fn an_erasure_waits_for_each_of_three_members() {
    let full = Bounds { voters: 3, kinds: &[StaleCancel, Removal], ..STALE };
    assert_holds(Bounds { faults: 0, ..full }, full);
}

#[test]
fn an_erasure_covers_nodes_that_join_and_leave() {
    let small = Bounds { kinds: &[StaleCancel, Admission, Removal, Election], ..NEWCOMER };
    assert_holds(small, Bounds { faults: 3, ..small });
}

#[test]
fn a_backup_with_the_key_blocks_the_erasure_or_is_listed() {
    let small = Bounds { voters: 1, faults: 3, kinds: &[Backup, Swap, ManualBackup], ..STALE };
    assert_holds(small, Bounds { faults: 4, ..small });
}

#[test]
fn a_repository_of_several_members_blocks_the_erasure_or_is_listed() {
    for shares_repository in [true, false] {
        let full =
            Bounds { faults: 2, kinds: &[Backup, Swap, Removal], shares_repository, ..STALE };
        assert_holds(Bounds { faults: 1, kinds: &[Backup], ..full }, full);
    }
}

#[test]
fn an_unsaved_change_of_the_key_blocks_the_erasure() {
    let journal = Bounds { has_journal: true, shares_repository: true, ..STALE };
    let small = Bounds { voters: 1, faults: 2, kinds: &[Backup, Swap, Revival], ..journal };
    assert_holds(small, Bounds { kinds: &[Election, Removal], ..journal });
}

#[test]
fn a_recovery_or_a_second_destruction_needs_new_rounds() {
    let small = Bounds { kinds: &[Recovery, Revival], ..STALE };
    assert_holds(small, Bounds { faults: 2, kinds: &[Recovery, Revival, StaleCancel], ..small });
}

#[test]
fn a_sole_voter_proves_no_more_than_is_true_after_any_faults() {
    let small = Bounds { voters: 1, kinds: ALL_FAULTS, ..STALE };
    assert_holds(small, Bounds { faults: 2, ..small });
}

#[test]
fn the_search_finds_each_planted_bug() {
    with_bug(Bug::SecondRoundSkipped, || search(STALE)).assert_finds("in its Raft log");
    let removal = Bounds { faults: 2, kinds: &[StaleCancel, Removal], ..STALE };
    let swap = Bounds { voters: 1, faults: 2, kinds: &[Backup, Swap], ..STALE };
    for (flaw, bounds, violation) in [
        (Flaw::ProposalsNotAwaited, STALE, "in its Raft log"),
        (Flaw::SegmentKept, STALE, "in an old segment"),
        (Flaw::CacheKept, STALE, "in its cache"),
        (Flaw::RemovalCompletesRounds, removal, "in its Raft log"),
        (Flaw::RepositoryNotNoted, swap, "does not list former-repository"),
    ] {
        print!("{flaw:?}: ");
        search(Bounds { flaw: Some(flaw), ..bounds }).assert_finds(violation);
    }
}
