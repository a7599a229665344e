//! The HTTP layer of the AWS API, shared by the nodes and by `conclave agent`. The crate knows no
//! KMS operation.
//!
//! A request is `POST /`. A KMS request names its operation in `X-Amz-Target`, and has a JSON body.
//! An STS request has a form as its body, and gets XML back. A handler takes these steps:
//!
//! 1. [`Exchange::new`] notes the protocol and the request id, and [`Exchange::read`] reads the body.
//! 2. [`sigv4::Signature`] authenticates the request, unless a certificate has done so.
//! 3. The handler executes the request.
//! 4. [`Exchange::respond`] builds the response.

mod error;
mod exchange;
pub mod sigv4;
pub mod sts;

pub use error::AwsError;
pub use exchange::{Exchange, REQUEST_BYTES_MAX, put_unsaved};
