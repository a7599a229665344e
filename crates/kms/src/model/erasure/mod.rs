//! *Erasure*: a destroyed key leaves every file that the cluster manages, and an audit entry proves it.
//!
//! While a tombstone awaits erasure, the leader starts a *round* each day. In it, each member *sweeps*:
//! it waits for its older proposals, rewrites its Raft log, its snapshot and its cache, and *reports*
//! the oldest state in its backup repository. Backups leave only through the ordinary retention.
//!
//! A key needs two complete rounds after its destruction. A member with stale records can still propose
//! a write of the key, which conflicts but is in every log. The first round ends such proposals, and
//! the second removes them.
//!
//! These rules do no I/O. The server, the operation EraseKey and the model all call them.

mod obstacle;
mod outside;
mod sweeps;

use conclave_input::time::DAY_MS;

pub(crate) use self::obstacle::describe_kind;
pub use self::obstacle::{Obstacle, kind_name};
pub use self::outside::{Outside, SeenCopies};
pub use self::sweeps::{ROUND_GAP_MS, ROUND_INTERVAL_MS, Survey, Sweeps, precedes_round};

/// The date by which a key is erased if it is destroyed, or its domain recovered, at `start_ms`. The
/// two further days are for the next rounds.
pub fn erased_by_ms(start_ms: u64, retention_ms: u64) -> u64 {
    start_ms.saturating_add(retention_ms.max(DAY_MS)).saturating_add(2 * ROUND_INTERVAL_MS)
}
