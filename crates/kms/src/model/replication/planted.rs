//! Deliberate bugs, which show that the model test notices a broken invariant. Outside the unit
//! tests of this crate, [`Bug::is_active`] is the constant `false`.

/// A mistake that breaks an invariant.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Bug {
    /// Invariant 1: the merge forgets the versions of the loser.
    LoserVersionsDropped,
    /// Invariant 2: a rotation does not wait for a copy behind a suspended link.
    SuspendedCopySkipped,
    /// Invariant 3: a detached copy gets material.
    MaterialForUnlistedCopy,
    /// Invariant 3: a pin does not stop material for a listed copy.
    PinIgnored,
    /// Invariant 5: a copy that loses a merge encrypts with the winner's version at once.
    RetiredVersionUsed,
    /// Invariant 5: the primary does not make up for the rotations of the loser.
    NoRotationAfterMerge,
}

#[cfg(test)]
thread_local! {
    static ACTIVE: std::cell::Cell<Option<Bug>> = const { std::cell::Cell::new(None) };
}

impl Bug {
    #[cfg(not(test))]
    pub(crate) fn is_active(self) -> bool {
        false
    }

    #[cfg(test)]
    pub(crate) fn is_active(self) -> bool {
        ACTIVE.get() == Some(self)
    }

    /// Activates the bug on this thread.
    #[cfg(test)]
    pub(crate) fn plant(self) {
        ACTIVE.set(Some(self));
    }
}
