//! The TLS configurations, and their verifiers.

pub(crate) mod config;
pub(crate) mod expired;
pub(crate) mod foreign_server;
pub(crate) mod pinned;
pub(crate) mod verify;
