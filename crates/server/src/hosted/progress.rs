//! The progress of re-encryption, for the status and the metrics.

use std::sync::{Mutex, MutexGuard, PoisonError};

/// How many records are still under older domain keys than one, as far as this node has counted.
#[derive(Debug, Default)]
pub(crate) struct ReencryptionProgress(Mutex<Option<StaleCount>>);

#[derive(Clone, Copy, Debug)]
struct StaleCount {
    newest: u32,
    left: u64,
}

impl ReencryptionProgress {
    /// How many are under older ones than `newest`. `None`: this node does not seal them again, or is
    /// still counting.
    pub(crate) fn left(&self, newest: u32) -> Option<u64> {
        self.lock().filter(|counted| counted.newest == newest).map(|counted| counted.left)
    }

    pub(crate) fn set(&self, newest: u32, left: u64) {
        *self.lock() = Some(StaleCount { newest, left });
    }

    pub(crate) fn subtract(&self, done: usize) {
        if let Some(counted) = &mut *self.lock() {
            counted.left = counted.left.saturating_sub(done as u64);
        }
    }

    pub(crate) fn clear(&self) {
        *self.lock() = None;
    }

    fn lock(&self) -> MutexGuard<'_, Option<StaleCount>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
