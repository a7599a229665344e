//! Keeps the items of a batch from holding a worker thread.
//!
//! The items run in the task of their call, because the transport charges the client for the thread
//! time of that task. A single poll of the task could thus decide hundreds of items. So the items
//! share a *time slice* in each poll, and yield to the runtime when the slice is over.

use std::future::poll_fn;
use std::pin::pin;
use std::task::Poll;
use std::time::{Duration, Instant};

use parking_lot::{Mutex, MutexGuard};

/// Long enough for some dozen decisions, and shorter than a commit.
const SLICE: Duration = Duration::from_micros(500);

/// The time slice of one task.
pub(crate) struct TimeSlice {
    /// The first use in the current poll. So each poll advances at least one item.
    began: Mutex<Option<Instant>>,
}

impl TimeSlice {
    pub(crate) fn new() -> Self {
        Self { began: Mutex::new(None) }
    }

    /// Runs the future that polls all items.
    pub(crate) async fn renew_at_each_poll<T>(&self, items: impl Future<Output = T>) -> T {
        let mut items = pin!(items);
        poll_fn(|cx| {
            *self.began() = None;
            items.as_mut().poll(cx)
        })
        .await
    }

    /// Runs an item, but only while the slice lasts.
    pub(crate) async fn run<T>(&self, mut item: impl Future<Output = T> + Unpin) -> T {
        loop {
            while self.is_over() {
                tokio::task::yield_now().await;
            }
            match futures::poll!(&mut item) {
                Poll::Ready(output) => return output,
                Poll::Pending => futures::pending!(),
            }
        }
    }

    fn is_over(&self) -> bool {
        let now = Instant::now();
        now.duration_since(*self.began().get_or_insert(now)) > SLICE
    }

    fn began(&self) -> MutexGuard<'_, Option<Instant>> {
        self.began.lock()
    }
}
