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
//!
//! A [fence](crate::fence) suspends every phase after `Sealed`. The phase goes on once the fence is
//! lifted.

use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use conclave_crypto::{Entropy, SystemEntropy};
use parking_lot::Mutex;
use tokio::sync::watch;
use tonic::Status;

use crate::fence::{BootTime, Challenge, Fence, FenceStatus, boot_time};

/// The phase of a replica's startup.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Readiness {
    /// The node is sealed, and the replica does not participate in Raft.
    Sealed,
    /// The node has the root key, but stays out of Raft, because a standby may have been promoted.
    Fenced,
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
            Self::Fenced => f.write_str("fenced until a member has a quorum or all voters answer"),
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
    /// Never [`Readiness::Fenced`], because a fence begins by the clock alone.
    current: watch::Sender<Readiness>,
    fence: Mutex<Fence>,
    disk_checked: AtomicBool,
    stop_reason: OnceLock<String>,
}

impl ReadinessTracker {
    pub(crate) fn new(is_sealed: bool, fence_timeout: Duration) -> Self {
        let mut secret = [0; 32];
        SystemEntropy.fill(&mut secret);
        let readiness = if is_sealed { Readiness::Sealed } else { Readiness::CheckingDisk };
        Self {
            current: watch::Sender::new(readiness),
            fence: Mutex::new(Fence::new(fence_timeout, secret)),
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

    /// Changes the fence, and wakes the tasks that wait for its end.
    pub(crate) fn change_fence<T>(&self, change: impl FnOnce(&mut Fence, BootTime) -> T) -> T {
        let (result, is_lifted) = self.with_fence(|fence, now| {
            let was_fenced = fence.status(now).is_some();
            let result = change(fence, now);
            (result, was_fenced && fence.status(now).is_none())
        });
        if is_lifted {
            self.current.send_modify(|_| {});
        }
        result
    }

    pub(crate) fn fence(&self) -> Option<FenceStatus> {
        self.with_fence(|fence, now| fence.status(now))
    }

    pub(crate) fn fence_challenge(&self) -> Option<Challenge> {
        self.with_fence(|fence, now| fence.challenge(now))
    }

    /// Reads the clock under the lock, so no lease is renewed after somebody has seen its end.
    fn with_fence<T>(&self, work: impl FnOnce(&mut Fence, BootTime) -> T) -> T {
        let mut fence = self.fence.lock();
        work(&mut fence, boot_time())
    }

    /// Refuses a Raft message from or to a fenced node.
    pub(crate) fn check_unfenced(&self) -> Result<(), Status> {
        match self.fence() {
            None => Ok(()),
            Some(_) => Err(Status::unavailable("this node is fenced")),
        }
    }

    /// Whether the replica may send and handle Raft messages.
    pub(crate) fn is_participating(&self) -> bool {
        self.fence().is_none() && *self.current.borrow() != Readiness::Sealed
    }

    pub(crate) async fn wait_until_participating(&self) {
        let participates =
            |phase: &Readiness| *phase != Readiness::Sealed && self.fence().is_none();
        // The sender lives as long as `self`.
        let _ = self.current.subscribe().wait_for(participates).await;
    }

    /// Records a successful disk check. Returns false if the node was sealed or fenced meanwhile.
    pub(crate) fn finish_disk_check(&self) -> bool {
        if !self.is_participating() {
            return false;
        }
        self.disk_checked.store(true, Ordering::SeqCst);
        self.set(Readiness::CheckingState { missing: Vec::new(), differing: Vec::new() });
        true
    }

    pub(crate) fn get(&self) -> Readiness {
        let phase = self.current.borrow().clone();
        if phase != Readiness::Sealed && self.fence().is_some() { Readiness::Fenced } else { phase }
    }

    pub(crate) fn is_ready(&self) -> bool {
        self.fence().is_none() && *self.current.borrow() == Readiness::Ready
    }

    /// Returns false if the replica is not ready by `deadline`.
    pub(crate) async fn wait_until_ready(&self, deadline: Instant) -> bool {
        if self.is_ready() {
            return true;
        }
        let mut current = self.current.subscribe();
        let ready = current.wait_for(|phase| *phase == Readiness::Ready && self.fence().is_none());
        matches!(tokio::time::timeout_at(deadline.into(), ready).await, Ok(Ok(_)))
    }

    /// Whether the node is open and unfenced, and has passed the disk check.
    pub(crate) fn may_vote(&self) -> bool {
        self.fence().is_none()
            && !matches!(*self.current.borrow(), Readiness::Sealed | Readiness::CheckingDisk)
    }

    /// Refuses a request for a vote or an acknowledgement before the end of the disk check.
    pub(crate) fn check_may_vote(&self) -> Result<(), Status> {
        self.check_unfenced()?;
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
