//! How long the leader's messages to each follower may wait for later entries.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use tokio::sync::watch;
use tokio::time::{Instant, timeout_at};

use crate::types::RaftId;

/// The longest wait of a message that no caller needs.
pub(crate) const HOLD_MAX: Duration = Duration::from_millis(20);

/// The messages that a follower gets late. Each variant includes those before it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Hold {
    CommitNotices,
    Entries,
}

#[derive(Default)]
pub(crate) struct Pace {
    holds: watch::Sender<BTreeMap<RaftId, Hold>>,
    was_hurried: AtomicBool,
}

impl Pace {
    /// Ends all holds, for an entry that every node should apply at once.
    pub(crate) fn hurry(&self) {
        self.holds.send_if_modified(|holds| {
            self.was_hurried.store(true, Ordering::Relaxed);
            !std::mem::take(holds).is_empty()
        });
    }

    /// Replaces the holds, unless there was a hurry since the last call.
    pub(crate) fn set(&self, wanted: BTreeMap<RaftId, Hold>) {
        self.holds.send_if_modified(|holds| {
            let changes = !self.was_hurried.swap(false, Ordering::Relaxed) && *holds != wanted;
            if changes {
                *holds = wanted;
            }
            changes
        });
    }

    /// Waits while `follower` has this hold, for at most [`HOLD_MAX`] after `since`.
    pub(super) async fn wait(&self, follower: RaftId, hold: Hold, since: Instant) {
        let is_free = |holds: &BTreeMap<RaftId, Hold>| holds.get(&follower) < Some(&hold);
        if !is_free(&self.holds.borrow()) {
            let _ = timeout_at(since + HOLD_MAX, self.holds.subscribe().wait_for(is_free)).await;
        }
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;

    use super::*;

    #[tokio::test]
    async fn a_hurry_frees_a_waiting_message_and_outlasts_the_next_choice() {
        let pace = Pace::default();
        let choose = || pace.set(BTreeMap::from([(2, Hold::CommitNotices), (3, Hold::Entries)]));
        let wait =
            |id| pace.wait(id, Hold::Entries, Instant::now() + Duration::from_secs(60)).boxed();
        choose();
        let mut held = wait(3);
        assert_eq!([wait(2).now_or_never(), (&mut held).now_or_never()], [Some(()), None]);
        pace.hurry();
        choose();
        assert_eq!(held.now_or_never(), Some(()));
        choose();
        assert_eq!(wait(3).now_or_never(), None);
    }
}
