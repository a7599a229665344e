//! The outcome of a committed request, and whether the outcome holds for the client's other attempts.
//!
//! A client retries with the same request id, and the network may deliver an attempt late. So a
//! *mutation* (a request that changes records) stores its reply in an *idempotency record*, and all
//! other attempts get the stored reply. Only an unknown principal gets no such record. Its denial
//! may therefore be overturned:
//!
//! 1. The network holds back attempt A of a CreateKey by an unknown principal.
//! 2. Attempt B is denied.
//! 3. An operator creates the principal. Attempt A arrives, finds no record, and succeeds.
//!
//! The client must not report "denied" after step 2. So this denial goes out without its position
//! in the Raft log (the *revision*), and a client with an unanswered attempt then reports an
//! unknown outcome.

use conclave_api::error::{RequestError, revision_text};
use conclave_kms::{Refusal, Response};
use conclave_store::{Revision, TxnBody};

/// A request that was committed together with its audit entry.
pub(crate) struct CommittedRequest {
    pub(crate) reply: Result<Response, Refusal>,
    pub(crate) revision: Revision,
    pub(super) scope: ReplyScope,
    /// Whether the request writes a record, or is a mutation that may have found its work done.
    pub(super) is_change: bool,
}

impl CommittedRequest {
    /// The response with its revision, or the refusal.
    pub(crate) fn into_response(self, domain: &str) -> Result<(Response, Revision), RequestError> {
        match (self.reply, self.scope) {
            (Ok(response), _) => Ok((response, self.revision)),
            (Err(refusal), ReplyScope::ThisAttempt) => Err(refusal.into()),
            (Err(refusal), ReplyScope::AllAttempts) => {
                let revision = Some(revision_text(domain, self.revision));
                Err(RequestError { revision, ..refusal.into() })
            }
        }
    }
}

/// The attempts of a request that a reply speaks for.
#[derive(Clone, Copy)]
pub(super) enum ReplyScope {
    /// No other attempt can change a record.
    AllAttempts,
    /// A delayed attempt may still change a record.
    ThisAttempt,
}

impl ReplyScope {
    pub(super) fn of(txn: &TxnBody) -> Self {
        let (is_mutation, stores_reply) = (txn.idempotency_key.is_some(), !txn.response.is_empty());
        if is_mutation && !stores_reply { Self::ThisAttempt } else { Self::AllAttempts }
    }
}
