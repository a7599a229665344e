//! The kinds of steps in a history, and how a seed chooses among them.

/// The recorded seeds below this one keep their histories.
pub(super) const FIRST_FOCUSED_SEED: u64 = 100_000;

/// A *focused* history is short, has only a few kinds of steps, and repeats more messages. It meets
/// a rare combination far more often, and fewer later steps hide the damage.
pub(super) fn is_focused(seed: u64) -> bool {
    seed >= FIRST_FOCUSED_SEED && !seed.is_multiple_of(8)
}

#[derive(Clone, Copy)]
pub(super) enum Step {
    StartTasks,
    DeliverOne,
    Drain,
    Greet,
    Encrypt,
    Rotate,
    Replicate,
    HandOver,
    Promote,
    GiveUp,
    SuspendLink,
    LinkAgain,
    Cut,
    BackUp,
    Restore,
    Delete,
    CancelDeletion,
    EnableRotation,
    PassQuarter,
    Pin,
    AddRule,
}

/// A change here gives the recorded seeds other histories.
const WEIGHTS: [(Step, usize); 21] = [
    (Step::StartTasks, 16),
    (Step::DeliverOne, 22),
    (Step::Drain, 4),
    (Step::Greet, 6),
    (Step::Encrypt, 6),
    (Step::Rotate, 8),
    (Step::Replicate, 5),
    (Step::HandOver, 3),
    (Step::Promote, 2),
    (Step::GiveUp, 4),
    (Step::SuspendLink, 2),
    (Step::LinkAgain, 5),
    (Step::Cut, 2),
    (Step::BackUp, 2),
    (Step::Restore, 3),
    (Step::Delete, 3),
    (Step::CancelDeletion, 1),
    (Step::EnableRotation, 2),
    (Step::PassQuarter, 2),
    (Step::Pin, 1),
    (Step::AddRule, 1),
];

impl Step {
    /// `pick` returns a random number below its argument.
    pub(super) fn weighted(pick: impl FnOnce(usize) -> usize) -> Self {
        let mut steps =
            WEIGHTS.iter().flat_map(|&(step, weight)| std::iter::repeat_n(step, weight));
        let roll = pick(steps.clone().count());
        steps.nth(roll).unwrap()
    }

    pub(super) fn uniform(pick: impl FnOnce(usize) -> usize) -> Self {
        WEIGHTS[pick(WEIGHTS.len())].0
    }
}
