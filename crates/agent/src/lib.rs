//! The protocols that `conclave agent` serves beside other software, one folder each.
//!
//! The agent has no keys and no rights of its own. Every request becomes calls to the cluster under
//! the agent's client certificate, so policies, guards and the audit log apply unchanged. File
//! permissions decide who may call the agent: of a Unix socket, or of a file with a local secret.
//! KMIP's clients prove a pinned public key instead.
//!
//! A protocol that the agent translates sees only the trait [`Cluster`], so its tests need no node.
//!
//! A start reads each file as a reload does, so an unusable one disables only what depends on it.
//! The functions named `check` return the same warnings, but open and create nothing.

pub mod aws;
mod cluster;
mod error;
mod followed_file;
pub mod kmip;
pub mod kubernetes;
mod net;
pub mod pkcs11;
mod private_file;
pub mod transit;

pub use cluster::{CallError, Cluster, EncodedCall, EncodedResult};
pub use error::SetupError;
pub use net::{ProxyVariables, ReservedPort, check_port, check_socket};
