//! Keeps archived segments on the disk while a running export or backup still needs them.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use parking_lot::Mutex;

/// Readers delay a removal by at most this time in all, so that they cannot fill the disk.
const DELAY_MAX: Duration = Duration::from_secs(600);

/// The oldest entry that a reader still needs. Dropping it releases the files.
#[derive(Debug)]
pub struct ReadPosition(Arc<AtomicU64>);

impl ReadPosition {
    /// Releases the entries before `index`.
    pub fn advance_to(&self, index: u64) {
        self.0.store(index, Ordering::Relaxed);
    }
}

/// The long readers of one audit log.
#[derive(Default)]
pub(crate) struct Readers(Mutex<Registry>);

#[derive(Default)]
struct Registry {
    positions: Vec<Weak<AtomicU64>>,
    /// The first refusal since the last removal.
    delayed_since: Option<Instant>,
    is_space_short: bool,
}

impl Readers {
    pub(crate) fn register(&self, first: u64) -> ReadPosition {
        let position = Arc::new(AtomicU64::new(first));
        let positions = &mut self.0.lock().positions;
        positions.retain(|other| other.strong_count() > 0);
        positions.push(Arc::downgrade(&position));
        ReadPosition(position)
    }

    /// While space is short, no reader delays a removal.
    pub(crate) fn set_space_short(&self, is_short: bool) {
        self.0.lock().is_space_short = is_short;
    }

    /// Whether the archived entries before `end` may leave the disk.
    pub(crate) fn permit_removal(&self, end: u64, now: Instant) -> bool {
        let mut registry = self.0.lock();
        let is_needed = registry
            .positions
            .iter()
            .filter_map(Weak::upgrade)
            .any(|it| it.load(Ordering::Relaxed) < end);
        !is_needed
            || registry.is_space_short
            || now - *registry.delayed_since.get_or_insert(now) >= DELAY_MAX
    }

    /// Starts the limit afresh, once the disk has no archived segment.
    pub(crate) fn note_removal(&self) {
        self.0.lock().delayed_since = None;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_reader_delays_a_removal_only_for_a_while_and_while_there_is_space() {
        let readers = Readers::default();
        let now = Instant::now();
        let position = readers.register(5);
        assert!(readers.permit_removal(5, now) && !readers.permit_removal(6, now));
        position.advance_to(6);
        assert!(readers.permit_removal(6, now) && !readers.permit_removal(9, now));
        assert!(readers.permit_removal(9, now + DELAY_MAX));
        readers.note_removal();
        assert!(!readers.permit_removal(9, now + DELAY_MAX));
        readers.set_space_short(true);
        assert!(readers.permit_removal(9, now + DELAY_MAX));
        readers.set_space_short(false);
        drop(position);
        assert!(readers.permit_removal(9, now + DELAY_MAX));
    }
}
