//! The refusals of the issuing CA.

use thiserror::Error;

use crate::issue::IssueError;

/// Why the issuing CA refuses its input.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
#[expect(missing_docs, reason = "the messages explain the variants and fields")]
pub enum IssuingError {
    #[error(
        "the certificate request is not a signed PKCS #10 request in PEM of at most 8 KiB; create \
         one with `conclave pki request`"
    )]
    Request,
    #[error("the request asks for {asked}, which the present certificate does not have")]
    OtherName { asked: String },
    #[error("the request has the key of the present certificate; generate a new key")]
    SameKey,
    #[error("the chain of the CA is not 1 to 4 certificates in PEM of at most 16 KiB")]
    Chain,
    #[error(
        "the chain is in the wrong order: move the certificate of the issuing CA to the top, and \
         let the CAs above it follow"
    )]
    Order,
    #[error("the certificate of the issuing CA {0}; `conclave pki sign-ca` makes a fitting one")]
    Unfit(&'static str),
    #[error("{0}")]
    Subject(String),
    #[error("the certificate cannot be made: {0}")]
    Signing(String),
}

impl From<IssueError> for IssuingError {
    fn from(error: IssueError) -> Self {
        Self::Signing(error.to_string())
    }
}

impl From<rcgen::Error> for IssuingError {
    fn from(error: rcgen::Error) -> Self {
        Self::Signing(error.to_string())
    }
}
