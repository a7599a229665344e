//! The operations on the copies of multi-region keys. `model/replication/` has the terms.
//!
//! A transaction that changes the shared state also writes a *task* for each copy that must hear
//! about the change (`save.rs`). The leader then completes each task in three transactions:
//!
//! 1. `send.rs` checks the link and the pins, audits the sending, and builds the message.
//! 2. `receive.rs`, in the other domain, merges the message and builds the answer.
//! 3. `finish.rs` merges the answer, and deletes the task unless the key has changed meanwhile.
//!
//! Every step may be lost, repeated or delayed.

mod dry_run;
mod faults;
mod finish;
mod follow_up;
mod hear;
#[cfg(test)]
mod model_tests;
mod new_replica;
mod pins;
mod receive;
mod replicate_key;
mod save;
mod send;
mod tasks;
mod update_primary_region;

pub use dry_run::check_response;
pub use faults::GIVEN_UP_TAG;
pub(crate) use faults::find_faults;
pub use follow_up::FollowUp;
pub(crate) use pins::{check_copies_covered, find_binding_rules};
pub use receive::sync_response;
pub(crate) use replicate_key::ReplicateKey;
pub(crate) use save::{check_changeable, check_not_updating, save_key, save_new_key};
pub(crate) use tasks::{announce_destruction, start_pass};
pub(crate) use update_primary_region::UpdatePrimaryRegion;
