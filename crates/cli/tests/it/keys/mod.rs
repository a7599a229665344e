//! Using, disabling, importing, rotating and deleting keys across a cluster.

mod batches;
mod disable;
mod domain_key_rotation;
mod imported;
mod schedules;
