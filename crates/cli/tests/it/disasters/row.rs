//! A row of the table, and its cells.

use super::site::Site;

/// Uses a piece of state. The error tells how the use has failed.
pub(super) type Probe = Box<dyn FnOnce(&mut Site) -> Result<(), String>>;

/// A kind of state.
pub(super) struct Row {
    /// Markdown for the manual.
    pub(super) label: &'static str,
    pub(super) phase: Phase,
    /// In the order of `Disaster::ALL`.
    pub(super) fates: [Fate; 5],
    /// Creates the state, and returns its probe.
    pub(super) prepare: fn(&mut Site) -> Probe,
}

/// The cluster of a row, and the moments of its preparation and of its probe.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Phase {
    /// In a domain in daily use, probed right after the disaster.
    InUse,
    /// Likewise, but prepared after the backup, or after the last write of the surviving disk.
    AfterCopy,
    /// Likewise, but probed after both domains have added their link again.
    Relinked,
    /// In a domain with HSMs and a client hold, probed right after the disaster.
    Held,
    /// Likewise, but probed after the hold, when the lost nodes are members again.
    Regrown,
    /// Likewise, but probed eight days later.
    Later,
}

/// A cell.
#[derive(Clone, Copy)]
pub(super) struct Fate {
    pub(super) survives: bool,
    /// Present if people must act.
    pub(super) remedy: Option<Remedy>,
}

#[derive(Clone, Copy)]
pub(super) struct Remedy {
    /// A command of the disaster's guide, or `doctor`, must print these words.
    pub(super) words: &'static str,
    /// Markdown for the manual.
    pub(super) advice: &'static str,
}

pub(super) const SURVIVES: Fate = Fate { survives: true, remedy: None };
pub(super) const ENDS: Fate = Fate { survives: false, remedy: None };

impl Fate {
    pub(super) const fn named(self, words: &'static str, advice: &'static str) -> Self {
        Self { remedy: Some(Remedy { words, advice }), ..self }
    }
}

impl Row {
    pub(super) fn new(
        label: &'static str,
        fates: [Fate; 5],
        prepare: fn(&mut Site) -> Probe,
    ) -> Self {
        Self { label, phase: Phase::InUse, fates, prepare }
    }

    pub(super) fn at(self, phase: Phase) -> Self {
        Self { phase, ..self }
    }
}

/// Boxes a closure, whose argument then needs no type.
pub(super) fn probe(check: impl FnOnce(&mut Site) -> Result<(), String> + 'static) -> Probe {
    Box::new(check)
}

/// Fails with the `evidence`, unless the state `holds`.
pub(super) fn require(holds: bool, evidence: impl ToString) -> Result<(), String> {
    if holds { Ok(()) } else { Err(evidence.to_string()) }
}
