//! The client for the seal `kms`: a key in another KMS encrypts the *data key* that encrypts a
//! node's share. The KMS is an AWS KMS endpoint, or another Conclave domain, the *sealing domain*.
//!
//! A node calls its KMS a few times an hour. So [`RemoteKms`] keeps no connection and no
//! credentials: every operation begins like the first operation after a start. A check also uses no
//! address from an earlier DNS lookup. A successful check then proves that a restart would work, and
//! replaced files take effect at once.
//!
//! A key store needs its KMS for every request, so [`MacClient`] keeps its connections.
//!
//! Credentials come only from the one source in [`KmsSettings`].

mod aws;
mod conclave;
mod error;
mod files;
mod mac;
mod remote;
mod settings;
#[cfg(test)]
mod tests;

pub use aws::credentials::AwsCredentials;
pub use conclave::needed_domains;
pub use error::{CallError, KmsError};
pub use mac::MacClient;
pub use remote::RemoteKms;
pub use settings::{
    AwsSettings, ConclaveSettings, CredentialSource, KmsSettings, Provider, ServiceUrl,
};
