//! The request executor: decide from the applied records, commit with an audit entry, respond.
//!
//! `request` handles client requests, and `system_events` handles the node's own actions. Both end
//! in `commit`, which decides again if a record has changed between the decision and the commit.

pub(crate) mod accounts;
mod clock_check;
pub(crate) mod commit;
pub(crate) mod compute_pool;
pub(crate) mod decide;
mod erasure_date;
pub(crate) mod follow_up;
pub(crate) mod outcome;
pub(crate) mod principal_queues;
pub(crate) mod rate_limit;
pub(crate) mod refresh;
mod refused_credential;
pub(crate) mod request;
pub(crate) mod restriction;
pub(crate) mod store_questions;
pub(crate) mod sweeps;
pub(crate) mod system_events;
