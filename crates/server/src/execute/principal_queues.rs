//! Fair queueing: each principal has its own queue in front of a shared resource.
//!
//! A rate limit counts requests, but a listing or an RSA signature costs as much as hundreds of
//! encryptions. So costly work waits for a *turn*, and a principal gets only a few turns at once.
//! A flood then lengthens only the queue of its sender, and other principals wait for at most the
//! running turns.

use std::collections::BTreeMap;
use std::sync::Arc;

use conclave_api::error::{RequestError, unavailable};
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// The queues for one kind of work.
pub(crate) struct PrincipalQueues {
    /// The kind of work in the plural, for error messages.
    work: &'static str,
    running_max: usize,
    waiting_max: usize,
    /// Contains only principals with running or waiting work.
    queues: Mutex<BTreeMap<String, Queue>>,
}

struct Queue {
    /// The number of running and waiting turns.
    len: usize,
    turns: Arc<Semaphore>,
}

/// A place in a principal's queue, released on drop.
pub(crate) struct Turn {
    queues: &'static PrincipalQueues,
    principal: String,
    count: usize,
    _running: Option<OwnedSemaphorePermit>,
}

impl PrincipalQueues {
    /// Both limits apply to each principal.
    pub(crate) const fn new(work: &'static str, running_max: usize, waiting_max: usize) -> Self {
        Self { work, running_max, waiting_max, queues: Mutex::new(BTreeMap::new()) }
    }

    /// Waits for a turn of `principal`, in the order of arrival.
    ///
    /// # Errors
    /// If the principal's queue is full.
    pub(crate) async fn take_turn(&'static self, principal: &str) -> Result<Turn, RequestError> {
        self.take_turns(principal, 1).await
    }

    /// Like [`Self::take_turn`], for work that counts as `count` turns: at least one turn, and at
    /// most all turns that may run at once.
    pub(crate) async fn take_turns(
        &'static self,
        principal: &str,
        count: usize,
    ) -> Result<Turn, RequestError> {
        let count = count.clamp(1, self.running_max);
        let turns = self.enqueue(principal, count)?;
        let mut turn =
            Turn { queues: self, principal: principal.to_owned(), count, _running: None };
        let running = turns.acquire_many_owned(u32::try_from(count).unwrap_or(u32::MAX));
        turn._running = Some(running.await.expect("the semaphore is never closed"));
        Ok(turn)
    }

    /// The number of running and waiting turns of all principals.
    pub(crate) fn total_len(&self) -> usize {
        self.queues().values().map(|queue| queue.len).sum()
    }

    fn enqueue(&self, principal: &str, count: usize) -> Result<Arc<Semaphore>, RequestError> {
        let mut queues = self.queues();
        let new = || Queue { len: 0, turns: Arc::new(Semaphore::new(self.running_max)) };
        let queue = queues.entry(principal.to_owned()).or_insert_with(new);
        if queue.len + count > self.running_max + self.waiting_max {
            return Err(unavailable(format!(
                "{principal} already has {} {} at this node; retry when some have ended",
                queue.len, self.work
            )));
        }
        queue.len += count;
        Ok(Arc::clone(&queue.turns))
    }

    fn queues(&self) -> MutexGuard<'_, BTreeMap<String, Queue>> {
        self.queues.lock()
    }
}

impl Drop for Turn {
    fn drop(&mut self) {
        let mut queues = self.queues.queues();
        if let Some(queue) = queues.get_mut(&self.principal) {
            queue.len -= self.count;
            if queue.len == 0 {
                queues.remove(&self.principal);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use futures::{FutureExt, poll};

    use super::*;

    #[tokio::test]
    async fn a_full_queue_delays_only_its_principal() {
        static QUEUES: PrincipalQueues = PrincipalQueues::new("jobs", 1, 2);
        let running = QUEUES.take_turn("a").await.unwrap();
        let [mut cancelled, mut waiting] = [(); 2].map(|()| QUEUES.take_turn("a").boxed());
        assert!(poll!(&mut cancelled).is_pending() && poll!(&mut waiting).is_pending());
        let refused = QUEUES.take_turn("a").await.err().unwrap();
        assert!(refused.message.starts_with("a already has 3 jobs"), "{refused}");
        assert!(QUEUES.take_turn("b").now_or_never().unwrap().is_ok());

        drop((cancelled, running));
        drop(waiting.await.unwrap());
        assert!(QUEUES.queues().is_empty());
    }

    #[tokio::test]
    async fn large_work_counts_as_many_turns() {
        static QUEUES: PrincipalQueues = PrincipalQueues::new("items", 4, 3);
        let running = QUEUES.take_turns("a", 3).await.unwrap();
        let mut waiting = QUEUES.take_turns("a", 2).boxed();
        assert!(poll!(&mut waiting).is_pending());
        assert!(QUEUES.take_turns("a", 3).await.is_err());
        assert!(QUEUES.take_turns("b", 4).now_or_never().unwrap().is_ok());

        drop(running);
        drop(waiting.await.unwrap());
        assert!(QUEUES.queues().is_empty());
    }
}
