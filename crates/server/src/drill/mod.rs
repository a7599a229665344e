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

mod lease;
mod preflight;
mod principal;
pub(crate) mod procedure;
pub(crate) mod request;
pub(crate) mod restore;
mod scope;
pub(crate) mod target;
