//! Revocation, the inventory and renewal of certificates.

mod client;
mod nodes;
mod server;
