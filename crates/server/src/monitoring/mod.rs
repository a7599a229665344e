//! Health checks and Prometheus metrics.

mod audit_metrics;
mod calendar;
mod families;
mod issuers;
mod links;
mod load;
mod metrics;
mod old_names;
mod placement;
pub(crate) mod probe;
mod restart_readiness;
pub(crate) mod routes;
mod standby;
