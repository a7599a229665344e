//! The process-wide switch of the isolation.

use std::future::poll_fn;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll, Waker};

use parking_lot::Mutex;

static IS_ISOLATED: AtomicBool = AtomicBool::new(false);
/// The tasks to wake after the healing.
static WAITING: Mutex<Vec<Waker>> = Mutex::new(Vec::new());

/// Isolates the process until the value is dropped.
#[derive(Debug)]
#[must_use]
pub struct Isolation(());

impl Isolation {
    /// Stops the traffic of all listeners and of all isolatable streams.
    pub fn begin() -> Self {
        IS_ISOLATED.store(true, Ordering::SeqCst);
        Self(())
    }
}

impl Drop for Isolation {
    fn drop(&mut self) {
        IS_ISOLATED.store(false, Ordering::SeqCst);
        let waiting = std::mem::take(&mut *WAITING.lock());
        waiting.into_iter().for_each(Waker::wake);
    }
}

/// Returns at once, unless the process is isolated.
pub async fn wait_while_isolated() {
    poll_fn(poll_connected).await;
}

pub(super) fn poll_connected(cx: &mut Context<'_>) -> Poll<()> {
    if !IS_ISOLATED.load(Ordering::Relaxed) {
        return Poll::Ready(());
    }
    let mut waiting = WAITING.lock();
    // The healing may have emptied the list in the meantime.
    if !IS_ISOLATED.load(Ordering::SeqCst) {
        return Poll::Ready(());
    }
    waiting.push(cx.waker().clone());
    Poll::Pending
}
