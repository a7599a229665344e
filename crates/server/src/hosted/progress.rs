//! The progress of re-encryption and of audit shipping, for the status and the metrics. After a
//! rotation of the domain key, which encrypts the records, the leader re-encrypts all records
//! (`reconcile::reencrypt`).

use std::collections::BTreeMap;
use std::time::Instant;

use parking_lot::{Mutex, MutexGuard};

/// The number of records under older domain keys, as last counted by this node.
#[derive(Debug, Default)]
pub(crate) struct ReencryptionProgress(Mutex<Option<StaleCount>>);

#[derive(Clone, Copy, Debug)]
struct StaleCount {
    newest: u32,
    left: u64,
}

impl ReencryptionProgress {
    /// The number of records under keys older than `newest`. `None` if this node is not
    /// re-encrypting, or is still counting.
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
        self.0.lock()
    }
}

/// The time since which this node's attempts to ship have failed, by target.
#[derive(Default)]
pub(crate) struct ShippingFailures(Mutex<BTreeMap<String, Instant>>);

impl ShippingFailures {
    pub(crate) fn lock(&self) -> MutexGuard<'_, BTreeMap<String, Instant>> {
        self.0.lock()
    }
}
