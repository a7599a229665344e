//! The progress of a replica from its start until it serves.
//!
//! The replica of a sealed node does not vote, acknowledge or propose. An open node passes the two
//! checks of [`crate::startup_check`]. After the disk check, the replica votes and acknowledges.
//! After the state check, the replica also proposes txns and sends snapshots.

use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Instant;

use tokio::sync::watch;
use tonic::Status;

/// The phase of a replica's startup.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Standing {
    /// The node is sealed, and the replica does not participate in Raft.
    Silent,
    /// The replica asks the other voters whether its disk was rolled back.
    Returning,
    /// The replica participates in Raft, and waits for a majority with the same state.
    Unproven {
        /// The voters that have not reported their state.
        missing: Vec<String>,
        /// The voters with a different state.
        unlike: Vec<String>,
    },
    /// A majority of the voters has the same state.
    Proven,
}

impl std::fmt::Display for Standing {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Silent => f.write_str("not participating in Raft, because the node is sealed"),
            Self::Returning => {
                f.write_str("asking the other voters whether its disk was rolled back")
            }
            Self::Unproven { missing, unlike } => {
                f.write_str("waiting for a majority of voters to have the same state")?;
                if !missing.is_empty() {
                    write!(f, "; no response from: {}", missing.join(", "))?;
                }
                if !unlike.is_empty() {
                    write!(f, "; different state on: {}", unlike.join(", "))?;
                }
                Ok(())
            }
            Self::Proven => f.write_str("in the same state as a majority of voters"),
        }
    }
}

/// The shared [`Readiness`] of one replica, and the reason if the replica has stopped itself.
pub(crate) struct Standings {
    now: watch::Sender<Standing>,
    disk_compared: AtomicBool,
    gave_up: OnceLock<String>,
}

impl Standings {
    pub(crate) fn new(is_silent: bool) -> Self {
        let standing = if is_silent { Standing::Silent } else { Standing::Returning };
        Self {
            now: watch::Sender::new(standing),
            disk_compared: AtomicBool::new(false),
            gave_up: OnceLock::new(),
        }
    }

    /// Has no effect while the node is sealed.
    pub(crate) fn set(&self, standing: Standing) {
        self.now.send_if_modified(|now| {
            let changes = *now != standing && *now != Standing::Silent;
            if changes {
                *now = standing;
            }
            changes
        });
    }

    /// Leaves or enters [`Readiness::Sealed`]. The disk check runs only once per process.
    pub(crate) fn take_part(&self, takes_part: bool) {
        self.now.send_if_modified(|now| {
            if takes_part != (*now == Standing::Silent) {
                return false;
            }
            *now = match (takes_part, self.disk_compared.load(Ordering::SeqCst)) {
                (false, _) => Standing::Silent,
                (true, false) => Standing::Returning,
                (true, true) => Standing::Unproven { missing: Vec::new(), unlike: Vec::new() },
            };
            true
        });
    }

    /// Whether the replica may send and handle Raft messages.
    pub(crate) fn takes_part(&self) -> bool {
        *self.now.borrow() != Standing::Silent
    }

    pub(crate) async fn until_taking_part(&self) {
        // The sender lives as long as `self`.
        let _ = self.now.subscribe().wait_for(|now| *now != Standing::Silent).await;
    }

    /// Records a successful disk check. Returns false if the node was sealed meanwhile.
    pub(crate) fn disk_is_compared(&self) -> bool {
        if !self.takes_part() {
            return false;
        }
        self.disk_compared.store(true, Ordering::SeqCst);
        self.set(Standing::Unproven { missing: Vec::new(), unlike: Vec::new() });
        true
    }

    pub(crate) fn get(&self) -> Standing {
        self.now.borrow().clone()
    }

    pub(crate) fn is_proven(&self) -> bool {
        *self.now.borrow() == Standing::Proven
    }

    /// Returns false if the replica is not ready by `deadline`.
    pub(crate) async fn proven(&self, deadline: Instant) -> bool {
        if self.is_proven() {
            return true;
        }
        let mut now = self.now.subscribe();
        let proven = now.wait_for(|standing| *standing == Standing::Proven);
        matches!(tokio::time::timeout_at(deadline.into(), proven).await, Ok(Ok(_)))
    }

    /// Whether the node is open and has passed the disk check.
    pub(crate) fn may_vote(&self) -> bool {
        !matches!(*self.now.borrow(), Standing::Silent | Standing::Returning)
    }

    /// Refuses a request for a vote or an acknowledgement before the end of the disk check.
    pub(crate) fn check_returned(&self) -> Result<(), Status> {
        match self.may_vote() {
            true => Ok(()),
            false => Err(Status::unavailable(
                "this node is sealed or has not finished its rollback check; try again",
            )),
        }
    }

    /// Why the replica has stopped itself.
    pub(crate) fn gave_up(&self) -> Option<&str> {
        self.gave_up.get().map(String::as_str)
    }

    /// Keeps only the first reason.
    pub(crate) fn give_up(&self, reason: String) {
        // A second reason is a consequence of the first.
        let _ = self.gave_up.set(reason);
    }
}
