//! The AWS API, with the same messages as the gRPC API.
//!
//! Requests arrive in three ways, and all end in `execute_aws_request`:
//!
//! - Over HTTP on the API listener. The client certificate identifies the caller, and signatures
//!   are not verified.
//! - Inside gRPC on the API listener, from `conclave agent`.
//! - On the SigV4 listener, with an access key or with temporary credentials from `sts.rs`.

mod agent;
mod request;
mod signed;
mod sts;

pub use agent::AgentApi;
pub use request::aws_router;
pub use signed::sigv4_router;
