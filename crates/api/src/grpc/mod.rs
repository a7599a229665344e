//! The gRPC API: the service for keys, and the headers and errors of all services.

mod batch;
mod error;
mod kms;
pub mod metadata;
mod plain_call;
mod session;
mod sts;

pub use kms::KmsService;
pub use session::{SessionCall, client_caller};
pub use sts::StsApi;
