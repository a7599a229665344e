//! Using, disabling, importing, rotating and deleting keys across a cluster.

mod batches;
mod domain_key_rotation;
mod imported;
mod old_versions;
mod schedules;
