//! The progress of a replica from its start until it serves.
//!
//! A node is *sealed* while it lacks the root key, and *open* once it has the key. The phases are:
//!
//! 1. `Sealed`: the replica does not vote, acknowledge or propose.
//! 2. `CheckingDisk`: the node is open, and asks the other voters whether its disk was rolled back.
//! 3. `CheckingState`: the replica votes and acknowledges, and compares a digest of its state with
//!    the other voters.
//! 4. `Ready`: the replica also proposes transactions and sends snapshots.
//!
//! [`crate::startup_check`] runs both checks. The server can seal the node in any phase. A ready
//! replica returns to `CheckingState` if states differ and no majority agrees.

use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Instant;

use tokio::sync::watch;
use tonic::Status;

/// The phase of a replica's startup.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Readiness {
    /// The node is sealed, and the replica does not participate in Raft.
    Sealed,
    /// The replica asks the other voters whether its disk was rolled back.
    CheckingDisk,
    /// The replica participates in Raft, and waits for a majority with the same state.
    CheckingState {
        /// The voters that have not reported their state.
        missing: Vec<String>,
        /// The voters with a different state.
        differing: Vec<String>,
    },
    /// A majority of the voters has the same state.
    Ready,
}

impl std::fmt::Display for Readiness {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Sealed => f.write_str("not participating in Raft, because the node is sealed"),
            Self::CheckingDisk => {
                f.write_str("asking the other voters whether its disk was rolled back")
            }
            Self::CheckingState { missing, differing } => {
                f.write_str("waiting for a majority of voters to have the same state")?;
                if !missing.is_empty() {
                    write!(f, "; no response from: {}", missing.join(", "))?;
                }
                if !differing.is_empty() {
                    write!(f, "; different state on: {}", differing.join(", "))?;
                }
                Ok(())
            }
            Self::Ready => f.write_str("in the same state as a majority of voters"),
        }
    }
}

/// The shared [`Readiness`] of one replica, and the reason if the replica has stopped itself.
pub(crate) struct ReadinessTracker {
    current: watch::Sender<Readiness>,
    disk_checked: AtomicBool,
    stop_reason: OnceLock<String>,
}

impl ReadinessTracker {
    pub(crate) fn new(is_sealed: bool) -> Self {
        let readiness = if is_sealed { Readiness::Sealed } else { Readiness::CheckingDisk };
        Self {
            current: watch::Sender::new(readiness),
            disk_checked: AtomicBool::new(false),
            stop_reason: OnceLock::new(),
        }
    }

    /// Has no effect while the node is sealed.
    pub(crate) fn set(&self, readiness: Readiness) {
        self.current.send_if_modified(|current| {
            let changes = *current != readiness && *current != Readiness::Sealed;
            if changes {
                *current = readiness;
            }
            changes
        });
    }

    /// Leaves or enters [`Readiness::Sealed`]. The disk check runs only once per process.
    pub(crate) fn set_participating(&self, participates: bool) {
        self.current.send_if_modified(|current| {
            // The replica is in the requested mode already.
            if participates != (*current == Readiness::Sealed) {
                return false;
            }
            *current = match (participates, self.disk_checked.load(Ordering::SeqCst)) {
                (false, _) => Readiness::Sealed,
                (true, false) => Readiness::CheckingDisk,
                (true, true) => {
                    Readiness::CheckingState { missing: Vec::new(), differing: Vec::new() }
                }
            };
            true
        });
    }

    /// Whether the replica may send and handle Raft messages.
    pub(crate) fn is_participating(&self) -> bool {
        *self.current.borrow() != Readiness::Sealed
    }

    pub(crate) async fn wait_until_participating(&self) {
        // The sender lives as long as `self`.
        let _ = self.current.subscribe().wait_for(|current| *current != Readiness::Sealed).await;
    }

    /// Records a successful disk check. Returns false if the node was sealed meanwhile.
    pub(crate) fn finish_disk_check(&self) -> bool {
        if !self.is_participating() {
            return false;
        }
        self.disk_checked.store(true, Ordering::SeqCst);
        self.set(Readiness::CheckingState { missing: Vec::new(), differing: Vec::new() });
        true
    }

    pub(crate) fn get(&self) -> Readiness {
        self.current.borrow().clone()
    }

    pub(crate) fn is_ready(&self) -> bool {
        *self.current.borrow() == Readiness::Ready
    }

    /// Returns false if the replica is not ready by `deadline`.
    pub(crate) async fn wait_until_ready(&self, deadline: Instant) -> bool {
        if self.is_ready() {
            return true;
        }
        let mut current = self.current.subscribe();
        let ready = current.wait_for(|readiness| *readiness == Readiness::Ready);
        matches!(tokio::time::timeout_at(deadline.into(), ready).await, Ok(Ok(_)))
    }

    /// Whether the node is open and has passed the disk check.
    pub(crate) fn may_vote(&self) -> bool {
        !matches!(*self.current.borrow(), Readiness::Sealed | Readiness::CheckingDisk)
    }

    /// Refuses a request for a vote or an acknowledgement before the end of the disk check.
    pub(crate) fn check_may_vote(&self) -> Result<(), Status> {
        match self.may_vote() {
            true => Ok(()),
            false => Err(Status::unavailable(
                "this node is sealed or has not finished its rollback check; try again",
            )),
        }
    }

    /// Why the replica has stopped itself.
    pub(crate) fn stop_reason(&self) -> Option<&str> {
        self.stop_reason.get().map(String::as_str)
    }

    /// Keeps only the first reason.
    pub(crate) fn set_stop_reason(&self, reason: String) {
        // A second reason is a consequence of the first.
        let _ = self.stop_reason.set(reason);
    }
}
