//! Initializing a domain, and adding, draining, restarting and removing nodes.

mod drain;
pub mod empty_nodes;
mod growing;
mod init;
mod join_token;
mod leaving;
mod members;
mod refusals;
mod regions;
mod rolling;
pub mod stalled;
