//! Principals, roles and certificates, and the steps that give a service access.
//!
//! The console remembers no step. The role, the approval request and the token in the cluster tell
//! how far a service has come, so any operator can resume the work.

pub(super) mod certificate;
mod credentials;
mod key_effects;
pub(super) mod listings;
pub(super) mod principal;
pub(super) mod role;
pub(super) mod service;
pub(super) mod steps;
pub(super) mod team;
pub(super) mod usable_keys;
pub(super) mod workload;
