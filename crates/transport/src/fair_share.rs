//! Limits the processor time and the memory of all connections of one client together.
//!
//! The runtime treats all tasks alike, so a client with many connections would get nearly all
//! processor time, just for the parsing of its frames, headers and bodies. The client's tasks
//! therefore pay for the duration of each poll, and pause while the client is in debt. The
//! accounting is the generic cell rate algorithm (ITU-T I.371).
//!
//! The clients of a [`QuotaGroup`] also pay into a common share, in the same way.

use std::collections::BTreeMap;
use std::pin::pin;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Weak};
use std::task::Poll;
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;
use tokio::runtime::Handle;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, TryAcquireError};
use tokio::time::Instant;

use crate::connection::QuotaGroup;

/// The part of the worker threads' time for one client. The rest remains for other clients and for
/// Raft.
const CLIENT_SHARE: f64 = 0.85;
/// The part for a group. It exceeds a client's part, so one busy client does not pause its group.
const GROUP_SHARE: f64 = 0.9;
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
static GROUP_SHARES: Mutex<BTreeMap<QuotaGroup, Weak<FairShare>>> = Mutex::new(BTreeMap::new());

/// The share of a client, or of a group of clients.
pub(crate) struct FairShare {
    /// The allowed thread time per second, in seconds.
    rate: f64,
    debt: Mutex<Debt>,
    /// The paused tasks, in the order of arrival.
    paused: tokio::sync::Mutex<()>,
    open_requests: Arc<Semaphore>,
    unread_bytes: AtomicUsize,
    unread_bytes_max: usize,
}

struct Debt {
    /// When the work so far is paid off.
    paid_at: Instant,
    /// The client's group, whose share pays too.
    group: Option<(QuotaGroup, Arc<FairShare>)>,
}

/// Counts a request as open until the value is dropped.
pub(crate) struct OpenRequest {
    _of_client: OwnedSemaphorePermit,
    _of_group: Option<OwnedSemaphorePermit>,
}

impl FairShare {
    /// The share of the client `name`. Connections without credentials have the empty name.
    pub(crate) fn of(name: &str) -> Arc<Self> {
        let part = if name.is_empty() { STRANGERS_SHARE } else { CLIENT_SHARE };
        find_or_insert(&SHARES, name.to_owned(), || Self::new(part, 1))
    }

    /// `part` is of the worker threads' time. The memory is that of `clients` clients.
    fn new(part: f64, clients: usize) -> Self {
        Self {
            rate: Handle::current().metrics().num_workers() as f64 * part,
            debt: Mutex::new(Debt { paid_at: Instant::now(), group: None }),
            paused: tokio::sync::Mutex::new(()),
            open_requests: Arc::new(Semaphore::new(clients * OPEN_REQUESTS_MAX)),
            unread_bytes: AtomicUsize::new(0),
            unread_bytes_max: clients * UNREAD_BYTES_MAX,
        }
    }

    /// Lets the client's further work count towards `group` too.
    pub(crate) fn join(&self, group: Option<QuotaGroup>) {
        let mut debt = self.debt.lock();
        if debt.group.as_ref().map(|(joined, _)| *joined) != group {
            let new = || Self::new(GROUP_SHARE, QuotaGroup::FACTOR);
            debt.group = group.map(|group| (group, find_or_insert(&GROUP_SHARES, group, new)));
        }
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
                // Boxed to keep the future of each request small.
                Box::pin(share.pause()).await;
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

    /// Only the first paused task of a client waits for the group, so the clients take turns.
    async fn pause(&self) {
        let _first_of_client = self.paused.lock().await;
        self.sleep_until_paid().await;
        let group = self.debt.lock().group.clone();
        if let Some((_, group)) = group {
            let _first_of_group = group.paused.lock().await;
            group.sleep_until_paid().await;
        }
    }

    async fn sleep_until_paid(&self) {
        let resumes_at = self.debt.lock().resumes_at();
        if resumes_at > Instant::now() {
            tokio::time::sleep_until(resumes_at).await;
        }
    }

    /// When neither the client nor its group is in debt.
    fn resumes_at(&self) -> Instant {
        let debt = self.debt.lock();
        match &debt.group {
            Some((_, group)) => debt.resumes_at().max(group.resumes_at()),
            None => debt.resumes_at(),
        }
    }

    fn charge(&self, began: Instant) {
        let cost = began.elapsed().min(CHARGE_MAX).div_f64(self.rate);
        let mut debt = self.debt.lock();
        debt.paid_at = began.max(debt.paid_at) + cost;
        if let Some((_, group)) = &debt.group {
            group.charge(began);
        }
    }

    /// The share of the client's group, if it limits the memory.
    fn capped_group(&self) -> Option<Arc<Self>> {
        let debt = self.debt.lock();
        let (group, share) = debt.group.as_ref()?;
        group.is_capped().then(|| Arc::clone(share))
    }

    /// Fails if the client or its group has too many open requests.
    pub(crate) fn open_request(&self) -> Result<OpenRequest, TryAcquireError> {
        let acquire = |share: &Self| Arc::clone(&share.open_requests).try_acquire_owned();
        Ok(OpenRequest {
            _of_client: acquire(self)?,
            _of_group: self.capped_group().as_deref().map(acquire).transpose()?,
        })
    }

    /// Counts `data` as unread until the last copy of the result is dropped. Returns `None` if the
    /// client or its group has too much unread data.
    pub(crate) fn count_unread(self: &Arc<Self>, data: Bytes) -> Option<Bytes> {
        let before = self.unread_bytes.fetch_add(data.len() + STREAM_BYTES, Ordering::Relaxed);
        let unread = UnreadData { data, share: Arc::clone(self) };
        let counted = (before < self.unread_bytes_max).then(|| Bytes::from_owner(unread))?;
        match self.capped_group() {
            Some(group) => group.count_unread(counted),
            None => Some(counted),
        }
    }
}

impl Debt {
    fn resumes_at(&self) -> Instant {
        self.paid_at.checked_sub(BURST).unwrap_or(self.paid_at)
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

fn find_or_insert<K: Ord>(
    shares: &Mutex<BTreeMap<K, Weak<FairShare>>>,
    key: K,
    new: impl FnOnce() -> FairShare,
) -> Arc<FairShare> {
    let mut shares = shares.lock();
    if let Some(share) = shares.get(&key).and_then(Weak::upgrade) {
        return share;
    }
    let share = Arc::new(new());
    shares.retain(|_, share| share.strong_count() > 0);
    shares.insert(key, Arc::downgrade(&share));
    share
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

    fn member(name: &str, group: QuotaGroup) -> Arc<FairShare> {
        let share = FairShare::of(name);
        share.join(Some(group));
        share
    }

    #[tokio::test]
    async fn debt_pauses_the_whole_account_and_no_other() {
        let busy = member("a.busy", QuotaGroup::Account(1));
        let sibling = member("a.idle", QuotaGroup::Account(1));
        let other = member("b.idle", QuotaGroup::Account(2));
        let began = Instant::now() - Duration::from_millis(150);
        busy.charge(began);
        assert!(FairShare::run(Some(&other), async {}).now_or_never().is_some());
        FairShare::run(Some(&sibling), async {}).await;
        assert!(began.elapsed() + BURST >= Duration::from_millis(165));
    }

    #[tokio::test]
    async fn only_a_further_account_has_a_common_limit_on_unread_data() {
        let data = Bytes::from(vec![0; 1 << 20]);
        for (group, count) in [(QuotaGroup::Account(3), 128), (QuotaGroup::FirstAccount, 200)] {
            let read = |number: u32| member(&format!("{group:?}{number}"), group);
            let unread: Vec<_> =
                (0..200).map_while(|number| read(number).count_unread(data.clone())).collect();
            assert_eq!(unread.len(), count, "{group:?}");
        }
    }
}
