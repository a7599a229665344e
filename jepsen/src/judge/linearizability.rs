//! The second judge searches for a linearization of each object (Wing and Gong, 1993; Lowe, 2017), and ignores revisions.

use std::collections::{BTreeMap, HashSet};
use std::time::Duration;

use porcupine_rs::{CheckResult, Model, Operation};

use crate::history::{AuditEntry, Call, Outcome};
use crate::model::{Op, Output, State};

/// The longest search for one object.
const SEARCH_MAX: Duration = Duration::from_secs(60);

#[derive(Clone)]
struct Object;

impl Model for Object {
    type State = State;
    /// The output is absent if the outcome is unknown.
    type Op = (Op, Option<Output>);
    type Metadata = ();

    fn init() -> State {
        State::default()
    }

    fn step(state: &State, (op, output): &Self::Op) -> (bool, State) {
        let mut next = state.clone();
        let expected = next.apply(*op);
        (output.as_ref().is_none_or(|output| *output == expected), next)
    }
}

/// The first object for which the search finds no linearization, with the reason.
///
/// Each write with an unknown outcome doubles the search. The audit log therefore says whether such a write happened, but
/// not when. A lie in the audit log can only remove linearizations, and never makes a history pass.
pub(super) fn check(history: &[Call], audit: &[AuditEntry]) -> Option<(usize, CheckResult)> {
    let audited: HashSet<u64> = audit.iter().map(|entry| entry.call).collect();
    let mut objects: BTreeMap<usize, Vec<Operation<Object>>> = BTreeMap::new();
    for call in history {
        let (output, return_time) = match &call.outcome {
            Outcome::Ok(_, output) => (Some(output.clone()), call.ended_ns),
            Outcome::Unknown(_) if call.op.is_write() && audited.contains(&call.number) => {
                (None, i64::MAX)
            }
            _ => continue,
        };
        objects.entry(call.object).or_default().push(Operation {
            client_id: None,
            call_time: call.began_ns,
            return_time,
            op: (call.op, output),
            metadata: None,
        });
    }
    objects.iter().find_map(|(object, calls)| {
        let result = porcupine_rs::check_operations_timeout(calls, SEARCH_MAX);
        (result != CheckResult::Ok).then_some((*object, result))
    })
}
