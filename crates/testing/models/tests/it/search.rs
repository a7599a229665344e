//! The search visits every state once, and finds a shortest trace.

use conclave_models::{Model, search};

/// A number up to 20, which starts at 1.
struct Counter {
    forbidden: u8,
}

#[derive(Debug)]
enum Step {
    Increment,
    Double,
}

impl Model for Counter {
    type State = u8;
    type Step = Step;

    fn first_states(&self) -> Vec<u8> {
        vec![1]
    }

    fn steps(&self, state: &u8, emit: &mut dyn FnMut(Step, u8)) {
        emit(Step::Increment, 20.min(state + 1));
        emit(Step::Double, 20.min(state * 2));
    }

    fn check(&self, state: &u8) -> Result<(), String> {
        if *state == self.forbidden { Err(format!("reached {state}")) } else { Ok(()) }
    }
}

#[test]
fn every_state_is_visited_once() {
    let report = search(&Counter { forbidden: 0 });
    assert_eq!((report.states, report.depth), (20, 6));
    assert!(report.counterexample.is_none());
}

#[test]
fn the_trace_is_a_shortest_one() {
    let found = search(&Counter { forbidden: 13 }).counterexample.unwrap();
    assert_eq!(found.violation, "reached 13");
    assert_eq!(found.trace, ["Increment", "Increment", "Double", "Double", "Increment"]);
}

#[test]
fn a_first_state_is_checked_too() {
    assert!(search(&Counter { forbidden: 1 }).counterexample.unwrap().trace.is_empty());
}
