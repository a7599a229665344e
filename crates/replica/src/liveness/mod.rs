//! Tracks this node's contact with the leader and with a majority of the voters.

mod leader_monitor;
mod quorum_monitor;
mod voter_space;

pub(crate) use self::leader_monitor::LeaderMonitor;
pub(crate) use self::quorum_monitor::QuorumMonitor;
pub(crate) use self::voter_space::VoterSpace;
