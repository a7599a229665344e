//! The leader's work: writes, membership changes and periodic tasks. `forward` brings a request
//! from any node to the leader.

mod error;
mod forward;
mod membership;
mod merge;
mod pace;
mod tasks;
mod write;

pub use self::error::{MembershipError, Unavailable};

pub(crate) use self::forward::LeaderCallError;
pub(crate) use self::membership::{is_membership_stable, is_well_formed};
pub(crate) use self::tasks::{run_periodic_tasks, send_heartbeats};
