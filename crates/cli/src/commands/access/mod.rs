//! The commands for access control.
//!
//! `role`, `settings`, `schedule`, `approval` and `mfa` each wrap a few calls. `simulate`, `replay`
//! and `apply` read the files with `manifest`, and leave the rest to [`conclave_analysis::access`].
//! `review` finds the statements that cannot mean what their author wrote.

pub(crate) mod apply;
pub(crate) mod approval;
mod budget;
mod exempt_keys;
mod manifest;
pub(crate) mod mfa;
pub(crate) mod policy;
mod replay;
mod residency;
pub(crate) mod review;
pub(crate) mod role;
pub(crate) mod schedule;
pub(crate) mod settings;
mod simulate;
mod step;
