//! Lets a distant follower commit the uses of keys a round trip before the leader does.
//!
//! The leader sends a *notice* with the last entry that lacks only this follower's disk for a
//! majority. The follower adds its own sync. `docs/design/replication.md` has the argument.

mod follower;
mod leader;
pub mod rules;

pub(crate) use self::follower::commit_early;
pub(crate) use self::leader::stream_notices;
