//! A dry run in another domain, outside of a decision.
//!
//! ReplicateKey and UpdatePrimaryRegion first pass all local checks. The decision then returns a
//! [`LinkQuestion`]. The server asks the other domain, stores the answer, and decides again.

use std::sync::{Arc, OnceLock};

use conclave_proto::link::{self, CheckKeyRequest, CheckKeyResponse};

use crate::model::refusal::bounds::foreign_text;
use crate::model::refusal::exception::Exception;
use crate::model::refusal::link::LinkRefusal;

/// A call to another domain that must finish before a request can be decided.
#[derive(Debug)]
pub struct LinkQuestion {
    /// The name of the link.
    pub domain: String,
    /// Has no key material. The server adds the sender.
    pub request: CheckKeyRequest,
    answer: Arc<OnceLock<Result<(), LinkRefusal>>>,
}

impl LinkQuestion {
    /// Stores the response, or the reason why there is none, for the next decision.
    pub fn answer(self, response: Result<CheckKeyResponse, String>) {
        let name = self.domain;
        let answer = match response {
            Ok(CheckKeyResponse { refusal: None }) => Ok(()),
            Ok(CheckKeyResponse { refusal: Some(refusal) }) => Err(remote_refusal(name, &refusal)),
            Err(reason) => Err(LinkRefusal::Unreachable { name, reason: foreign_text(&reason) }),
        };
        // The first answer counts.
        let _ = self.answer.set(answer);
    }
}

/// The field of a request that keeps the answer to a [`LinkQuestion`].
#[derive(Debug, Default)]
pub(crate) struct LinkAnswer(Arc<OnceLock<Result<(), LinkRefusal>>>);

impl LinkAnswer {
    pub(crate) fn get(&self) -> Option<Result<(), LinkRefusal>> {
        self.0.get().cloned()
    }

    pub(crate) fn ask(&self, domain: &str, request: CheckKeyRequest) -> Box<LinkQuestion> {
        Box::new(LinkQuestion { domain: domain.to_owned(), request, answer: Arc::clone(&self.0) })
    }
}

/// The refusal of the domain `name`, for our own caller.
pub(crate) fn remote_refusal(name: String, refusal: &link::LinkRefusal) -> LinkRefusal {
    // A client would take any other exception as a statement about our own domain.
    let exception = match Exception::try_from(refusal.exception) {
        Ok(
            exception @ (Exception::AlreadyExists
            | Exception::Disabled
            | Exception::LimitExceeded
            | Exception::MalformedPolicyDocument
            | Exception::Tag),
        ) => exception,
        _ => Exception::InvalidState,
    };
    LinkRefusal::Remote { name, exception, message: foreign_text(&refusal.message) }
}
