//! The state of a process for init, joining and new operator shares, in memory only. The
//! procedures are in `membership`.

use std::collections::BTreeSet;
use std::sync::OnceLock;
use std::sync::atomic::AtomicU64;

use parking_lot::Mutex;

use crate::node::pending::{PendingInit, PendingOperators};

/// The running changes of the membership, and the defences against their replay.
#[derive(Default)]
pub(crate) struct MembershipState {
    /// A prepared init, until the operators confirm.
    pub(crate) pending_init: Mutex<Option<PendingInit>>,
    /// New operator shares, until the operators confirm.
    pub(crate) pending_operators: Mutex<Option<PendingOperators>>,
    /// Serializes entering and abandoning a domain.
    pub(crate) domain_lock: tokio::sync::Mutex<()>,
    /// A process hosts a single domain in its life. Root keys, tasks and prepared shares of an
    /// attacker's domain would otherwise survive into the real domain.
    pub(super) bound_domain: OnceLock<[u8; 16]>,
    /// The highest Raft id that this process has had. A replayed admission must not bring an id
    /// back with an empty log.
    pub(crate) last_raft_id: AtomicU64,
    /// The highest share epoch (the number of a root key) that an admission has brought. A replayed
    /// admission must not bring an older root key back.
    pub(crate) last_admitted_epoch: AtomicU64,
    /// The names of the nodes with a running admission by join token.
    pub(crate) joining: Mutex<BTreeSet<String>>,
    /// The names in the removals that wait for the admin lock, once for each removal.
    waiting_removals: Mutex<Vec<String>>,
}

impl MembershipState {
    /// Notes a removal of `name` that waits for the admin lock, until the result is dropped.
    pub(crate) fn announce_removal<'a>(&'a self, name: &'a str) -> WaitingRemoval<'a> {
        self.waiting_removals.lock().push(name.to_owned());
        WaitingRemoval { state: self, name }
    }

    pub(crate) fn is_removal_waiting(&self, name: &str) -> bool {
        self.waiting_removals.lock().iter().any(|waiting| waiting == name)
    }
}

/// See [`MembershipState::announce_removal`].
pub(crate) struct WaitingRemoval<'a> {
    state: &'a MembershipState,
    name: &'a str,
}

impl Drop for WaitingRemoval<'_> {
    fn drop(&mut self) {
        let mut names = self.state.waiting_removals.lock();
        if let Some(index) = names.iter().position(|name| name == self.name) {
            names.swap_remove(index);
        }
    }
}
