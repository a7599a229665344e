//! The protocols for keys that a node speaks.
//!
//! A protocol is one folder. The protocol identifies the caller, turns bytes into a checked
//! [`conclave_kms::Request`], passes the request to a [`KeyService`], and encodes the result.
//! Policies, guards and the audit log are behind the trait, and so apply to every protocol.

pub mod aws;
pub mod batch;
pub mod caller;
pub mod codec;
pub mod error;
pub mod grpc;
mod issuer_keys;
pub mod recovery_time;
mod service;
mod signer;
mod web_identity;
pub mod xks;

pub use service::{ExecutedRequest, KeyService};
