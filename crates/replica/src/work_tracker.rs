//! Lets a task wait for the work that began before it, without holding up newer work.

use std::sync::{Arc, Weak};
use std::time::Duration;

use parking_lot::Mutex;

const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// Knows which pieces of work are still running. A lock would not do: a writer that waits for a
/// hanging reader blocks all later readers.
#[derive(Debug, Default)]
pub struct WorkTracker(Mutex<Generations>);

/// Lives as long as one piece of work.
#[derive(Debug)]
#[must_use]
pub struct WorkTicket {
    _generation: Arc<()>,
}

#[derive(Debug, Default)]
struct Generations {
    current: Arc<()>,
    older: Vec<Weak<()>>,
}

impl WorkTracker {
    /// Marks the beginning of a piece of work.
    pub fn begin(&self) -> WorkTicket {
        WorkTicket { _generation: Arc::clone(&self.0.lock().current) }
    }

    /// Waits until all tickets from before this call are dropped.
    pub async fn wait_for_older(&self) {
        self.end_generation();
        while self.has_older() {
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    fn end_generation(&self) {
        let mut generations = self.0.lock();
        let ended = std::mem::take(&mut generations.current);
        generations.older.push(Arc::downgrade(&ended));
    }

    fn has_older(&self) -> bool {
        let older = &mut self.0.lock().older;
        older.retain(|generation| generation.strong_count() > 0);
        !older.is_empty()
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;

    use super::*;

    #[tokio::test]
    async fn only_older_work_counts_and_an_abandoned_wait_forgets_none() {
        let tracker = WorkTracker::default();
        let older = tracker.begin();
        assert!(tracker.wait_for_older().now_or_never().is_none());
        let mut waiting = Box::pin(tracker.wait_for_older());
        assert!(waiting.as_mut().now_or_never().is_none());
        let _newer = tracker.begin();
        drop(older);
        waiting.await;
    }
}
