//! Drills: a real fault on a live cluster, for a limited time.
//!
//! 1. The *controller*, `conclave drill`, calls any node. `procedure` authorizes the call, runs the
//!    checks of `preflight`, and commits the drill to a replicated record.
//! 2. Each *target* finds its name in the record, repeats the checks, and injects the fault into
//!    itself (`target`). No message between nodes can order a fault.
//! 3. The fault lasts while all other members, the *survivors*, confirm the drill, and at most for
//!    the drill's `lease`. The healing needs neither the controller nor a quorum.
//! 4. The controller measures the effect on clients, and reports the result to `procedure`.
//!
//! A restore drill has no fault, and runs on the controller's machine. `restore` audits its region.
//!
//! The *preflight* is the safety check before the fault, the *lease* is the time limit of the
//! fault, and the *canary* is the light stream of requests with which the controller measures the
//! outage.
//!
//! - A drill fences no node, because a fenced target could not take the place of a failed survivor.
//!   Under the goal `standby`, every target is isolated, and renews the lease of its fence whenever
//!   a survivor reports a quorum. The preflight limits the fault to 20 s if a target runs another
//!   version. Passing the lease through `execve` would allow a stop, but a process would no longer
//!   always start fenced.
//! - The record names a principal only by the id of the principal's encrypted record, because the
//!   record of drills is in clear on the disk. `drill list` looks the name up.

mod lease;
mod preflight;
mod principal;
pub(crate) mod procedure;
pub(crate) mod request;
pub(crate) mod restore;
mod scope;
pub(crate) mod target;
