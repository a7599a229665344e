//! Health checks and Prometheus metrics.

mod audit_metrics;
mod metrics;
pub(crate) mod probe;
pub(crate) mod routes;
