//! The public errors of requests to the leader.

use crate::types::RaftId;

/// No leader responded before the deadline, or this replica has stopped.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("no leader answered in time, or this node is stopping")]
pub struct Unavailable;

/// Why a membership change or a leadership transfer failed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[expect(missing_docs, reason = "the messages describe the variants and their fields")]
pub enum MembershipError {
    #[error("{0}")]
    Refused(String),
    /// A record on which the change was based has changed. The request had no effect.
    #[error("a record has changed since the membership change was planned; try again")]
    Conflict,
    #[error("this node is not the leader")]
    NotLeader(Option<RaftId>),
    /// The change may have taken effect, or may take effect later.
    #[error("the outcome of the membership change is not known ({0}); check `conclave status`")]
    OutcomeUnknown(String),
    #[error("no leader answered in time, or this node is stopping; nothing was changed")]
    Unavailable,
}

impl From<Unavailable> for MembershipError {
    fn from(_: Unavailable) -> Self {
        MembershipError::Unavailable
    }
}
