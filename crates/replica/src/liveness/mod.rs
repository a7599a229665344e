//! Tracks this node's contact with the leader and with a majority of the voters.

mod leader_monitor;
mod quorum_monitor;

pub(crate) use self::leader_monitor::LeaderMonitor;
pub(crate) use self::quorum_monitor::QuorumMonitor;
