//! The calls between linked domains. `conclave_kms::links` has the rules, and
//! `docs/design/multi-region.md` the reasons.
//!
//! | module | job |
//! |---|---|
//! | `leader` | runs `greeter` and `synchronizer` for each link, on the leader |
//! | `greeter` | keeps a connection, sends a greeting, and reports a broken link |
//! | `synchronizer`, `schedule` | completes the tasks; chooses the next tasks |
//! | `survey` | reports the keys that violate a residency rule or have lost a copy, on the leader |
//! | `question` | the dry run of a client's request, on any node |
//! | `callee` | the side of the callee |
//! | `connect`, `dial` | the side of the caller: failover, and a single connection |
//! | `hosts` | the names that the node keeps looked up |
//! | `steps` | the lookups and commits that both sides share |

pub(crate) mod callee;
mod connect;
mod dial;
mod greeter;
pub(crate) mod hosts;
pub(crate) mod leader;
pub(crate) mod question;
mod schedule;
mod steps;
pub(crate) mod survey;
mod synchronizer;

/// The limit on a message of a proven domain, in both directions. Several times the largest state
/// of a key, and the largest greeting.
pub(crate) const MESSAGE_BYTES_MAX: usize = 1 << 20;
