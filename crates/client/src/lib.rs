//! The client library for a Conclave cluster.
//!
//! [`Client`] has a method for each call of the gRPC API. All methods share one retry loop, which
//! tries every endpoint with the *same* request id, so that the cluster applies a request only
//! once. If the outcome cannot be determined, the call returns [`ClientError::OutcomeUnknown`].
//!
//! A client that has met a recovered or promoted node never goes back to the old group.
//!
//! The client has no cache, holds no keys, and follows no redirects between domains.
//!
//! ```
//! use conclave_client::{Client, v1::EncryptRequest};
//!
//! async fn encrypt(plaintext: Vec<u8>) -> Result<Vec<u8>, Box<dyn std::error::Error>> {
//!     let client = Client::from_env()?;
//!     let request = EncryptRequest { key_id: "alias/orders".into(), plaintext, ..Default::default() };
//!     Ok(client.encrypt(request).await?.value.ciphertext_blob)
//! }
//! ```
//!
//! [`Client::from_env`] reads the variables of the command line, and [`Client::new`] takes the
//! settings as values. The crate's `examples` directory has complete programs.

mod attempt;
mod batch;
mod call;
mod certificate;
mod channel;
mod connect;
mod endpoint;
mod enrolment;
mod environment;
mod error;
mod fallback;
mod joining;
mod limits;
mod methods;
mod recovery_time;
mod reply;
mod request_id;
mod retry;
mod revision;
mod routing;
mod session;
#[doc(hidden)]
pub mod settings;
mod stream;

pub use batch::{ItemRequest, ItemResponse, ItemResult};
pub use call::{Client, ClientConfig, TIMEOUT_DEFAULT};
pub use conclave_pki::domain::{DomainId, ProofError};
pub use conclave_pki::{
    ConfigError, IdentityKind, MaterialError, TlsFiles, TlsMaterial, TrustedCas,
};
pub use conclave_proto::{CallerReason, Exception, InvalidReason, RefusalCause, v1};
pub use connect::{ConnectError, ProofStream, connect_for_proof};
pub use endpoint::{Endpoint, EndpointError};
pub use enrolment::{EnrolmentToken, TokenFileError};
pub use environment::EnvError;
pub use error::{ClientError, EndpointFailure, ServiceError};
#[doc(hidden)]
pub use joining::JoiningClient;
pub use limits::{BATCH_ITEMS_MAX, PLAINTEXT_BYTES_MAX};
pub use recovery_time::RECOVERY_HEADER;
pub use reply::Reply;
pub use request_id::{RequestId, RequestIdError};
pub use revision::{Revision, RevisionError};
pub use session::{SessionConfig, SessionCredentials};
pub use stream::ItemStream;
