//! Health checks and Prometheus metrics.

mod metrics;
pub(crate) mod probe;
pub(crate) mod routes;
