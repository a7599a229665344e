//! The node's part of the erasure of destroyed keys. `conclave_kms::erasure` has the rules and the terms.
//!
//! - `rounds`: the leader starts the rounds, names the obstacles, and commits EraseKey.
//! - `sweeper`: each member rewrites its files, and reports.
//! - `survey`: what the member finds in the files that it does not rewrite.

pub(crate) mod rounds;
mod survey;
pub(crate) mod sweeper;
