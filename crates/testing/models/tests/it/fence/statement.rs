//! One node, and an attacker who replays a statement of `standby resume` at any later time.
//!
//! The model of the group forgets a statement once it has become invalid. This one shows, with the
//! real periods, that such a statement never becomes valid again.

use std::hash::{Hash, Hasher};
use std::time::Duration;

use conclave_models::Model;
use conclave_replica::fence::{BootTime, Challenge, FENCE_TIMEOUT, Fence};

const TICK: Duration = Duration::from_secs(10);
const LIFETIME_MAX: Duration = Duration::from_secs(60);

pub(super) const REPLAYED: &str = "an outdated statement lifts a fence";

/// Tries every history of this many steps.
pub(super) struct StatementModel(pub(super) usize);

#[derive(Clone)]
pub(super) struct State {
    history: Vec<Step>,
    now: BootTime,
    fence: Fence,
    statement: Option<Statement>,
}

#[derive(Clone, Copy)]
struct Statement {
    challenge: Challenge,
    signed_at: BootTime,
    /// Whether the node has since restarted, been unfenced, or answered a survey.
    is_outdated: bool,
}

#[derive(Clone, Copy, Debug, Hash)]
pub(super) enum Step {
    TimePasses,
    LeasePasses,
    Restarts,
    AnswersSurvey,
    /// Another statement lifts the fence.
    Resumes,
    OperatorSigns,
}

impl Model for StatementModel {
    type State = State;
    type Step = Step;

    fn first_states(&self) -> Vec<State> {
        let now = LIFETIME_MAX;
        vec![State { history: Vec::new(), now, fence: start(0, now), statement: None }]
    }

    fn steps(&self, state: &State, emit: &mut dyn FnMut(Step, State)) {
        use Step::{AnswersSurvey, LeasePasses, OperatorSigns, Restarts, Resumes, TimePasses};
        if state.history.len() == self.0 {
            return;
        }
        for step in [TimePasses, LeasePasses, Restarts, AnswersSurvey, Resumes, OperatorSigns] {
            let mut after = state.clone();
            let State { history, now, fence, statement } = &mut after;
            history.push(step);
            let challenge = fence.challenge(*now);
            match step {
                TimePasses => *now += TICK,
                LeasePasses => *now += FENCE_TIMEOUT,
                Restarts => *fence = start(history.len() as u8, *now),
                AnswersSurvey => fence.answer_survey(),
                Resumes => drop(fence.lift_by_operator(challenge.as_slice(), *now)),
                OperatorSigns => {
                    let sign =
                        |it| Statement { challenge: it, signed_at: *now, is_outdated: false };
                    *statement = challenge.map(sign);
                }
            }
            if let Some(statement) = statement {
                statement.is_outdated |= matches!(step, Restarts | AnswersSurvey | Resumes);
            }
            emit(step, after);
        }
    }

    fn check(&self, State { now, fence, statement, .. }: &State) -> Result<(), String> {
        let Some(Statement { challenge, signed_at, is_outdated }) = *statement else {
            return Ok(());
        };
        let lifts = fence.clone().lift_by_operator(&[challenge], *now).is_some();
        let age = *now - signed_at;
        if lifts && (is_outdated || age >= LIFETIME_MAX) {
            return Err(REPLAYED.to_owned());
        }
        if !lifts && !is_outdated && age <= LIFETIME_MAX / 2 {
            return Err("a fresh statement lifts no fence".to_owned());
        }
        Ok(())
    }
}

/// The history decides everything else.
impl Hash for State {
    fn hash<H: Hasher>(&self, hasher: &mut H) {
        self.history.hash(hasher);
    }
}

/// Each process has a secret of its own.
fn start(process: u8, now: BootTime) -> Fence {
    let mut fence = Fence::new(FENCE_TIMEOUT, [process; 32]);
    fence.raise_at_start(now);
    fence
}
