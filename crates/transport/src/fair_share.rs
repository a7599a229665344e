//! Limits the processor time and the memory of all connections of one client together.
//!
//! The runtime treats all tasks alike, so a client with many connections would get nearly all
//! processor time, just for the parsing of its frames, headers and bodies. The client's tasks
//! therefore pay for the duration of each poll, and pause while the client is in debt. The
//! accounting is the generic cell rate algorithm (ITU-T I.371).

use std::collections::BTreeMap;
use std::pin::pin;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Weak};
use std::task::Poll;
use std::time::Duration;

use bytes::Bytes;
use parking_lot::{Mutex, MutexGuard};
use tokio::runtime::Handle;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, TryAcquireError};
use tokio::time::Instant;

/// The part of the worker threads' time for one client. The rest remains for other clients and for
/// Raft.
const CLIENT_SHARE: f64 = 0.85;
/// The part for all connections without credentials together.
const STRANGERS_SHARE: f64 = 0.1;
/// How far a client may run ahead of its share.
const BURST: Duration = Duration::from_millis(20);
/// The highest charge for one poll. A longer poll means that the process was paused.
const CHARGE_MAX: Duration = Duration::from_millis(250);
/// The limit on the requests of a client that have no response yet.
const OPEN_REQUESTS_MAX: usize = 16_384;
/// The limit on the responses that a client has not read yet.
const UNREAD_BYTES_MAX: usize = 64 << 20;
/// The approximate memory of a stream, without its data.
const STREAM_BYTES: usize = 8 << 10;

/// All listeners use the same threads, so a client has one share in the whole process.
static SHARES: Mutex<BTreeMap<String, Weak<FairShare>>> = Mutex::new(BTreeMap::new());

pub(crate) struct FairShare {
    /// The allowed thread time per second, in seconds.
    rate: f64,
    /// When the work so far is paid off.
    paid_at: Mutex<Instant>,
    /// The paused tasks, in the order of arrival.
    paused: tokio::sync::Mutex<()>,
    open_requests: Arc<Semaphore>,
    unread_bytes: AtomicUsize,
}

impl FairShare {
    /// The share of the client `name`. Connections without credentials have the empty name.
    pub(crate) fn of(name: &str) -> Arc<Self> {
        let mut shares = lock(&SHARES);
        if let Some(share) = shares.get(name).and_then(Weak::upgrade) {
            return share;
        }
        let threads = Handle::current().metrics().num_workers() as f64;
        let share = Arc::new(Self {
            rate: threads * if name.is_empty() { STRANGERS_SHARE } else { CLIENT_SHARE },
            paid_at: Mutex::new(Instant::now()),
            paused: tokio::sync::Mutex::new(()),
            open_requests: Arc::new(Semaphore::new(OPEN_REQUESTS_MAX)),
            unread_bytes: AtomicUsize::new(0),
        });
        shares.retain(|_, share| share.strong_count() > 0);
        shares.insert(name.to_owned(), Arc::downgrade(&share));
        share
    }

    /// Runs `future` within the share, if there is a share.
    ///
    /// Nested calls can deadlock, because the outer call would queue behind the inner call.
    pub(crate) async fn run<T>(share: Option<&Self>, future: impl Future<Output = T>) -> T {
        let mut future = pin!(future);
        let Some(share) = share else { return future.await };
        loop {
            let mut began = Instant::now();
            if share.resumes_at() > began {
                let _first = share.paused.lock().await;
                if share.resumes_at() > Instant::now() {
                    tokio::time::sleep_until(share.resumes_at()).await;
                }
                began = Instant::now();
            }
            let polled = futures::poll!(&mut future);
            share.charge(began);
            match polled {
                Poll::Ready(output) => return output,
                Poll::Pending => futures::pending!(),
            }
        }
    }

    fn resumes_at(&self) -> Instant {
        let paid_at = *lock(&self.paid_at);
        paid_at.checked_sub(BURST).unwrap_or(paid_at)
    }

    fn charge(&self, began: Instant) {
        let cost = began.elapsed().min(CHARGE_MAX).div_f64(self.rate);
        let mut paid_at = lock(&self.paid_at);
        *paid_at = began.max(*paid_at) + cost;
    }

    /// Counts a request as open until the permit is dropped. Fails if the client has too many.
    pub(crate) fn open_request(&self) -> Result<OwnedSemaphorePermit, TryAcquireError> {
        Arc::clone(&self.open_requests).try_acquire_owned()
    }

    /// Counts `data` as unread until the last copy of the result is dropped. Returns `None` if the
    /// client has too much unread data.
    pub(crate) fn count_unread(self: &Arc<Self>, data: Bytes) -> Option<Bytes> {
        let before = self.unread_bytes.fetch_add(data.len() + STREAM_BYTES, Ordering::Relaxed);
        let unread = UnreadData { data, share: Arc::clone(self) };
        (before < UNREAD_BYTES_MAX).then(|| Bytes::from_owner(unread))
    }
}

struct UnreadData {
    data: Bytes,
    share: Arc<FairShare>,
}

impl AsRef<[u8]> for UnreadData {
    fn as_ref(&self) -> &[u8] {
        &self.data
    }
}

impl Drop for UnreadData {
    fn drop(&mut self) {
        self.share.unread_bytes.fetch_sub(self.data.len() + STREAM_BYTES, Ordering::Relaxed);
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock()
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;

    use super::*;

    #[tokio::test]
    async fn debt_pauses_only_its_client() {
        let (busy, other) = (FairShare::of("busy"), FairShare::of("other"));
        let began = Instant::now() - Duration::from_millis(150);
        busy.charge(began);
        assert!(FairShare::run(Some(&other), async {}).now_or_never().is_some());
        // Another connection of the same client waits too.
        FairShare::run(Some(&FairShare::of("busy")), async {}).await;
        assert!(began.elapsed() + BURST >= Duration::from_millis(175));
    }

    #[tokio::test]
    async fn unread_data_is_limited_until_it_is_dropped() {
        let (share, data) = (FairShare::of("reader"), Bytes::from(vec![0; 1 << 20]));
        let unread: Vec<_> = (0..100).map_while(|_| share.count_unread(data.clone())).collect();
        assert_eq!(unread.len(), 64);
        drop(unread);
        assert_eq!(share.unread_bytes.load(Ordering::Relaxed), 0);
    }
}
