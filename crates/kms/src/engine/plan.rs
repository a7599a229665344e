//! The results of a decision: a plan or an internal error.
//!
//! A *decision* is one call of `decide`, which runs a request against the *view*: the records that
//! this node has applied. The *keyring* holds the *domain keys*, which encrypt the records.

use conclave_audit::EntryError;
use conclave_crypto::ml_kem::EncapsulateError;
use conclave_crypto::rsa::EncryptError;
use conclave_crypto::{GenerateError, SignError};
use conclave_seal::keyring::IdempotencyRecordError;
use conclave_seal::keyring::rotation::DomainKeyError;
use conclave_store::{BodyError, ReadError, RecordId, TxnBody};

use super::response::Response;
use crate::model::records::RecordError;
use crate::model::refusal::Refusal;

/// The transaction to commit, and the reply to send afterwards.
#[derive(Debug)]
pub struct Plan {
    /// The writes, the audit entry, and the guards: conditions that the records read are unchanged.
    /// If a guard fails at the commit, decide again on a fresher view.
    pub body: TxnBody,
    /// Send the reply only after the body has committed. If the store reports that an earlier
    /// attempt of the request has committed, send the result of [`replay`](crate::replay) instead.
    pub reply: Result<Response, Refusal>,
    /// Whether the reply refuses a caller who has no valid credential. Such a caller can repeat the
    /// request at will, so the server may count the refusal instead of committing the body. The
    /// guards then prove nothing, and the view must be current.
    pub refuses_credential: bool,
    /// The 12 digits of the account of each statement that raises an alert in the audit entry.
    pub alerted_accounts: Vec<String>,
}

/// An internal error during a decision. The server logs the details and reports only an internal
/// error to the caller.
#[derive(Debug, thiserror::Error)]
#[expect(missing_docs, reason = "the messages explain the variants and fields")]
pub enum DecideError {
    /// The check after an encryption has failed.
    #[error(
        "a new ciphertext does not decrypt; check the memory and the processor of this machine"
    )]
    RoundTrip,
    /// Reading from the disk failed.
    #[error(transparent)]
    Read(#[from] ReadError),
    /// The view was not a consistent snapshot.
    #[error("record {record} vanished while it was read; try again")]
    Vanished { record: RecordId },
    /// The decision and the keyring saw different versions of a record.
    #[error("record {record} changed between two reads of the same request; try again")]
    InconsistentRead { record: RecordId },
    /// A bug: an operation has not named a key in `describe`.
    #[error("the operation has accessed the key {arn} without authorization")]
    Unauthorized { arn: String },
    /// The domain keys cannot decrypt a record. `source` names the record.
    #[error("cannot decrypt a record: {source}")]
    Decrypt {
        #[from]
        source: conclave_seal::keyring::RecordError,
    },
    /// A record was decrypted, but has invalid contents.
    #[error("record {record} is unusable: {source}")]
    Record { record: RecordId, source: RecordError },
    /// An idempotency record cannot be decrypted, or is too long to store.
    #[error(transparent)]
    IdempotencyRecord(#[from] IdempotencyRecordError),
    /// An idempotency record was decrypted, but has invalid contents.
    #[error(
        "cannot decode the idempotency record of an earlier attempt; check that all nodes run the \
         same version"
    )]
    MalformedIdempotencyRecord,
    /// The domain keys cannot be read or rotated at the moment.
    #[error(transparent)]
    DomainKeys(#[from] DomainKeyError),
    /// A new key pair failed the consistency test.
    #[error(transparent)]
    Generate(#[from] GenerateError),
    #[error(transparent)]
    Sign(#[from] SignError),
    #[error(transparent)]
    Encrypt(#[from] EncryptError),
    #[error(transparent)]
    Encapsulate(#[from] EncapsulateError),
    /// The audit entry is invalid, because of an administrative step's parameters or a wrong limit.
    #[error(transparent)]
    Entry(#[from] EntryError),
    #[error("the decision does not fit into a transaction: {0}")]
    Body(#[from] BodyError),
}
