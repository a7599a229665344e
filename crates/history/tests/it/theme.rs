//! The steps of a history, and how a history chooses them.

use crate::world::World;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Step {
    Create,
    Rotate,
    ImportMaterial,
    DeleteMaterial,
    StoreKey,
    ScheduleDeletion,
    Destroy,
    CancelDeletion,
    AddRule,
    Replicate,
    SetPrimary,
    Cut,
    RemoveLink,
    LinkAgain,
    NewShares,
    BackUp,
    Prune,
    Trim,
    Damage,
    SyncStandby,
    Restore,
    RestoreUntil,
    Promote,
    TryRestore,
    ImportKeys,
    Revive,
    StartRound,
    Report,
    Erase,
    /// The last three steps in their order.
    Sweep,
    ConnectStore,
    DisconnectStore,
    ChangeSecret,
}

/// All but those of erasure and of key stores, which only some histories have.
const ALL_STEPS: &[Step] = {
    use Step::*;
    &[
        Create,
        Rotate,
        ImportMaterial,
        DeleteMaterial,
        StoreKey,
        ScheduleDeletion,
        Destroy,
        CancelDeletion,
        AddRule,
        Replicate,
        SetPrimary,
        Cut,
        RemoveLink,
        LinkAgain,
        NewShares,
        BackUp,
        Prune,
        Trim,
        Damage,
        SyncStandby,
        Restore,
        RestoreUntil,
        Promote,
        TryRestore,
        ImportKeys,
        Revive,
    ]
};

/// What stays the same in one history. Each history has only some kinds of steps, because most
/// faults need the same few several times.
pub(crate) struct Theme {
    pub(crate) steps: Vec<Step>,
    pub(crate) favourite_key: usize,
    /// Of four steps, how many the leader saves.
    pub(crate) saved_quarters: usize,
    /// Whether most new keys are in a key store.
    pub(crate) has_store: bool,
    /// The times to which a restore may go back.
    pub(crate) moments_ms: Vec<u64>,
}

impl World {
    pub(crate) fn draw_theme(&mut self) -> Theme {
        use Step::*;
        let mut steps = vec![Rotate, [Restore, RestoreUntil][self.pick(2)]];
        let favourite_key = self.pick(4);
        // The kinds of keys are those of `pick_key`.
        let plots: &[&[Step]] = match favourite_key {
            0 => &[
                &[LinkAgain, ImportMaterial],
                &[LinkAgain, ImportMaterial, ImportMaterial, Cut, RemoveLink, Rotate],
                &[ImportMaterial, DeleteMaterial, ImportKeys],
            ],
            1 => &[&[LinkAgain, Replicate], &[LinkAgain, Replicate, Destroy, Revive]],
            _ => &[
                &[Create, ImportKeys],
                &[Create, StoreKey, Destroy, Revive],
                &[ImportMaterial, ImportMaterial, DeleteMaterial, ImportKeys],
            ],
        };
        steps.extend(plots[self.pick(plots.len())]);
        for _ in 0..3 + self.pick(6) {
            steps.push(ALL_STEPS[self.pick(ALL_STEPS.len())]);
        }
        let saved_quarters = [1, 3, 4][self.pick(3)];
        Theme { steps, favourite_key, saved_quarters, has_store: false, moments_ms: Vec::new() }
    }
}
