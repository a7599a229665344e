//! The commands for access control.
//!
//! `role`, `settings`, `schedule`, `approval` and `mfa` each wrap a few calls. `simulate`, `replay`
//! and `apply` share these steps: `manifest` reads the files, `load` copies the cluster's
//! configuration into a `model`, and `plan` derives the changes and the model after the changes.
//! `review` finds the statements that cannot mean what their author wrote.

pub(crate) mod apply;
pub(crate) mod approval;
mod load;
mod manifest;
pub(crate) mod mfa;
mod model;
mod plan;
pub(crate) mod policy;
mod replay;
mod residency;
pub(crate) mod review;
pub(crate) mod role;
pub(crate) mod schedule;
pub(crate) mod settings;
mod simulate;
mod step;
