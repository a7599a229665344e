//! A replica's counters. The server reads the atomics and exports them as metrics.

use std::sync::atomic::{AtomicU64, Ordering};

macro_rules! counters {
    ($($(#[$doc:meta])* $name:ident),* $(,)?) => {
        /// Monotonic counts since the start of the replica.
        #[derive(Debug, Default)]
        pub struct Counters { $($(#[$doc])* pub $name: Counter,)* }

        impl Counters {
            /// Every counter with its name, in a fixed order.
            pub fn each(&self) -> impl Iterator<Item = (&'static str, u64)> {
                [$((stringify!($name), self.$name.get()),)*].into_iter()
            }
        }
    };
}

counters! {
    /// Batches this node appended as leader.
    appends,
    /// Log entries applied.
    applied_entries,
    /// Applied txns with the outcome "committed".
    committed_txns,
    /// Applied txns with a conflict.
    conflicts,
    /// Applied txns whose idempotency key was used before.
    already_applied,
    /// Applied txns with a rejection.
    rejections,
    /// Snapshots written.
    snapshots_built,
    /// Snapshots received and installed.
    snapshots_installed,
    /// Times this node saw a new term.
    term_changes,
    /// Times this node became leader.
    elections_won,
    /// Batches proposed again because their outcome was unknown.
    propose_retries,
    /// Txns that ended with an unknown outcome.
    outcomes_unknown,
    /// Txns refused because the queue was full.
    overloads,
    /// Batches not appended because a majority's clocks were unknown.
    clock_refusals,
    /// Times this follower committed entries without waiting for a distant leader.
    early_commits,
}

/// A monotonic counter.
#[derive(Debug, Default)]
pub struct Counter(AtomicU64);

impl Counter {
    /// The current value.
    pub fn get(&self) -> u64 {
        self.0.load(Ordering::Relaxed)
    }

    pub(crate) fn add(&self, more: u64) {
        self.0.fetch_add(more, Ordering::Relaxed);
    }

    pub(crate) fn increment(&self) {
        self.add(1);
    }
}
