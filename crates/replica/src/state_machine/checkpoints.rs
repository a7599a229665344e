//! The digests of the state at the newest checkpoint commands, which other voters compare.
//!
//! Hashing a million records takes as long as an election timeout. So apply only queues a copy of the
//! state, and a blocking thread hashes it.

use std::collections::VecDeque;

use conclave_store::{StateCheckpoint, UnhashedCheckpoint};
use parking_lot::Mutex;
use tokio::sync::Notify;

/// About one hour of checkpoints.
const CHECKPOINTS_KEPT: usize = 64;
/// A replay of the log skips a checkpoint once it has applied one that is so much newer. No voter
/// waits for it any more, and each copy may come to take as much memory as the state.
const WAIT_MS_MAX: u64 = 10_000;

/// Both queues have the oldest checkpoint first.
#[derive(Default)]
pub(crate) struct Checkpoints {
    unhashed: Mutex<VecDeque<UnhashedCheckpoint>>,
    queued: Notify,
    hashed: Mutex<VecDeque<StateCheckpoint>>,
}

impl Checkpoints {
    pub(crate) fn list(&self) -> Vec<StateCheckpoint> {
        self.hashed.lock().iter().copied().collect()
    }

    /// Waits for the next checkpoint to hash. Only one task may call this.
    pub(crate) async fn take_unhashed(&self) -> UnhashedCheckpoint {
        loop {
            if let Some(next) = self.unhashed.lock().pop_front() {
                return next;
            }
            self.queued.notified().await;
        }
    }

    pub(crate) fn publish(&self, checkpoint: StateCheckpoint) {
        push_bounded(&mut self.hashed.lock(), checkpoint);
    }

    pub(super) fn queue(&self, checkpoint: UnhashedCheckpoint) {
        let mut unhashed = self.unhashed.lock();
        unhashed.retain(|older| checkpoint.time().0.saturating_sub(older.time().0) <= WAIT_MS_MAX);
        push_bounded(&mut unhashed, checkpoint);
        self.queued.notify_one();
    }
}

fn push_bounded<T>(queue: &mut VecDeque<T>, item: T) {
    if queue.len() == CHECKPOINTS_KEPT {
        queue.pop_front();
    }
    queue.push_back(item);
}
