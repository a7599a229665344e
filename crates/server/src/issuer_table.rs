//! What a node keeps in memory about each issuer: the logins that wait for a fetch of its keys, the
//! last failure, and the tokens with an unknown key.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use tokio::sync::{Notify, watch};
use tokio::time::timeout;

/// How long a login waits for a fetch. Covers the gap between two fetches, and the slowest fetch.
pub(crate) const FETCH_WAIT_MAX: Duration = Duration::from_secs(15);

/// The state of all issuers on this node.
#[derive(Default)]
pub(crate) struct IssuerTable(Mutex<BTreeMap<String, Arc<IssuerSlot>>>);

impl IssuerTable {
    /// Only the name in an issuer's record may create a slot, which bounds the table.
    pub(crate) fn slot(&self, name: &str) -> Arc<IssuerSlot> {
        Arc::clone(self.0.lock().entry(name.to_owned()).or_default())
    }
}

/// The state of one issuer on this node.
#[derive(Default)]
pub(crate) struct IssuerSlot {
    /// The arrival of the newest login that has asked for a fetch.
    wanted: Mutex<Option<Instant>>,
    new_login: Notify,
    /// The newest finished fetch began at this time or later.
    fetched: watch::Sender<Option<Instant>>,
    /// Why this node's last fetch has failed.
    pub(crate) failure: Mutex<Option<String>>,
    pub(crate) unknown_key_tokens: AtomicU64,
    pub(crate) last_unknown_key: Mutex<Option<UnknownKey>>,
}

/// A token whose key the issuer's record lacks.
#[derive(Clone)]
pub(crate) struct UnknownKey {
    pub(crate) kid: Option<String>,
    pub(crate) seen: Instant,
}

impl IssuerSlot {
    pub(crate) fn count_unknown_key(&self, kid: Option<String>) {
        self.unknown_key_tokens.fetch_add(1, Ordering::Relaxed);
        *self.last_unknown_key.lock() = Some(UnknownKey { kid, seen: Instant::now() });
    }

    /// Waits for the end of a fetch that begins after this call, and returns its start. An earlier
    /// fetch does not count, so forged tokens cannot use up the fetch that a real token needs.
    pub(crate) async fn await_fetch(&self) -> Option<Instant> {
        let arrived = {
            let mut wanted = self.wanted.lock();
            *wanted.insert(Instant::now())
        };
        self.new_login.notify_one();
        let mut fetched = self.fetched.subscribe();
        let began = timeout(FETCH_WAIT_MAX, fetched.wait_for(|began| *began >= Some(arrived)));
        *began.await.ok()?.ok()?
    }

    /// Whether a login is waiting for a further fetch.
    pub(crate) fn is_wanted(&self) -> bool {
        let wanted = *self.wanted.lock();
        wanted > *self.fetched.borrow() && wanted.is_some_and(|at| at.elapsed() < FETCH_WAIT_MAX)
    }

    /// Sleeps for `pause`, or until a login arrives.
    pub(crate) async fn sleep_until_login(&self, pause: Duration) {
        let _ = timeout(pause, self.new_login.notified()).await;
    }

    /// Releases the logins that arrived before `began`, whether the fetch has worked or not.
    pub(crate) fn finish_fetch(&self, began: Instant) {
        self.fetched.send_modify(|newest| *newest = (*newest).max(Some(began)));
    }
}

#[cfg(test)]
mod tests {
    use std::pin::pin;

    use futures::poll;

    use super::*;

    #[tokio::test]
    async fn logins_share_the_first_fetch_that_begins_after_their_arrival() {
        let slot = IssuerSlot::default();
        let earlier = Instant::now();
        tokio::time::sleep(Duration::from_millis(1)).await;
        assert!(!slot.is_wanted());
        let mut first = pin!(slot.await_fetch());
        let mut second = pin!(slot.await_fetch());
        assert!(poll!(&mut first).is_pending() && poll!(&mut second).is_pending());

        slot.finish_fetch(earlier);
        assert!(poll!(&mut first).is_pending() && slot.is_wanted());

        let later = Instant::now();
        slot.finish_fetch(later);
        assert_eq!([first.await, second.await], [Some(later); 2]);
        assert!(!slot.is_wanted());
    }
}
