//! Whether this node can commit writes now.
//!
//! Knowing a leader is not enough: a node that is cut off remembers the last leader forever, and a
//! leader may have lost its majority. So the leader tells its followers when a majority last
//! acknowledged a heartbeat. Only availability depends on these times. No read and no write relies
//! on them.

use std::time::{Duration, Instant};

use parking_lot::Mutex;
use tokio::sync::watch;

/// Tracks the last contact with a majority of the voters, directly or through the leader.
pub(crate) struct QuorumMonitor {
    timeout: Duration,
    confirmed: Mutex<Option<Instant>>,
    has_quorum: watch::Sender<bool>,
}

impl QuorumMonitor {
    /// `timeout` must be longer than an election, so that requests wait for the next leader instead
    /// of failing.
    pub(crate) fn new(timeout: Duration) -> Self {
        Self { timeout, confirmed: Mutex::default(), has_quorum: watch::Sender::new(false) }
    }

    /// Records a contact with a majority, if there is a new contact, and decides whether the last
    /// contact is recent enough.
    pub(crate) fn update(&self, contact: Option<Instant>, now: Instant) {
        let mut confirmed = self.confirmed.lock();
        *confirmed = contact.max(*confirmed);
        let has_quorum = confirmed.is_some_and(|at| now < at + self.timeout);
        if has_quorum == self.has_quorum() {
            return;
        }
        self.has_quorum.send_replace(has_quorum);
        match has_quorum {
            true => tracing::info!("this node has a quorum"),
            false => tracing::warn!(
                "no quorum: this node refuses requests; run `conclave status` to see the missing voters"
            ),
        }
    }

    pub(crate) fn has_quorum(&self) -> bool {
        *self.has_quorum.borrow()
    }

    /// Waits until this node has no quorum.
    pub(crate) async fn lost(&self) {
        // The sender lives as long as `self`.
        let _ = self.has_quorum.subscribe().wait_for(|has_quorum| !has_quorum).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_quorum_lasts_from_the_newest_contact_until_the_timeout() {
        let monitor = QuorumMonitor::new(Duration::from_secs(2));
        let start = Instant::now();
        let at = |second| start + Duration::from_secs(second);
        for (contact, now, expected) in [
            (None, 0, false),
            (Some(1), 1, true),
            (Some(0), 2, true),
            (None, 3, false),
            (Some(2), 5, false),
            (Some(5), 6, true),
        ] {
            monitor.update(contact.map(at), at(now));
            assert_eq!(monitor.has_quorum(), expected, "at second {now}");
        }
    }
}
