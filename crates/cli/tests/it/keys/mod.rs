//! Disabling, importing, rotating and deleting keys across a cluster.

mod disable;
mod domain_key_rotation;
mod imported;
mod schedules;
