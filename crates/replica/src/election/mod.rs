//! Decides when this node starts an election.
//!
//! openraft's timers are off, because openraft abandons a heartbeat when the next heartbeat is due,
//! and waits for the leader lease before each election. Two tasks replace the election timer:
//!
//! - [`timer`] starts an election when the election timeout passes without a heartbeat.
//! - [`watch_leader`] starts an election at once when the leader's process is gone.
//!
//! Both tasks begin with a pre-vote, so no new term begins while a majority still hears from the
//! leader.

mod candidate;
mod timer;
mod watch_leader;

pub(crate) use self::timer::run_election_timer;
pub(crate) use self::watch_leader::watch_leaders;
