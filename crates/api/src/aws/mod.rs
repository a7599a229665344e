//! The AWS API, with the same messages as the gRPC API.
//!
//! Requests arrive in three ways:
//!
//! - Over HTTP on the API listener. The client certificate identifies the caller, and signatures
//!   are not verified.
//! - Inside gRPC on the API listener, from `conclave agent`, singly or joined (`joined.rs`).
//! - On the SigV4 listener, with an access key or with temporary credentials from `sts.rs`.

mod agent;
mod joined;
mod request;
mod signed;
mod sts;

pub use agent::AgentApi;
pub use joined::{CheckedCall, JoinedCalls};
pub use request::aws_router;
pub use signed::sigv4_router;
